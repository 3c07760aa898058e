"""Tests for the head's chunk writer: placement, the write quorum and retries."""

import random
from itertools import count
from unittest.mock import AsyncMock, MagicMock

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from filegrid.errors import Cancelled, IntegrityError, NoSpace, Unavailable
from filegrid.head.servers.chunk_writer import MAX_ATTEMPTS, ChunkWriter
from filegrid.head.servers.placement import Candidate
from filegrid.head.state.redundancy_scheme import Replicated
from filegrid.model import unique_id
from filegrid.protocol.wire.chunk_pb2 import ChunkOrigin, Written

LENGTH = 100
DIGEST = b"d" * 32


def stored_by(names, digest=DIGEST):
    return Written(length=LENGTH, digest=digest, stored=names)


def unreachable(names):
    raise Unavailable("no route", names[0])


def corrupted(names):
    return stored_by(names, b"x" * 32)


def only_first(names):
    written = stored_by(names[:1])
    for name in names[1:]:
        written.failures.add(server=name)
    return written


class Writing(SynchronousTestCase):
    def write(self, *answers, servers=6, free_bytes=10**6):
        """Write a chunk with three replicas; each attempt gets the next of `answers`."""
        runtime, fleet = MagicMock(random=random.Random(1)), MagicMock()
        fleet.roster.__getitem__.return_value.address = "host:1"
        fleet.capacity.candidates.return_value = [
            Candidate(name=f"chunk-{n}", rack="", capacity_bytes=10**6, free_bytes=free_bytes)
            for n in range(servers)
        ]
        numbers = count(1)
        session = AsyncMock(new_id=lambda: unique_id(1, next(numbers)))
        writer = ChunkWriter(runtime, fleet, None, min_replicas=2, new_session=None)
        self.ids, self.pipelines = [], []

        async def send(first, request):
            names = [hop.server for hop in (first, *request.next)]
            self.ids.append(request.chunk_id)
            self.pipelines.append(names)
            return answers[len(self.ids) - 1](names), DIGEST

        work = writer.write(session, Replicated(3), ChunkOrigin(), LENGTH, send)
        return Deferred.fromCoroutine(work)

    def test_quorum_is_enough(self):
        chunk = self.successResultOf(self.write(lambda names: stored_by(names[:2])))
        self.assertEqual(([chunk.id], chunk.length, chunk.digest), (self.ids, LENGTH, DIGEST))

    def test_retry_has_new_id_and_avoids_first_server(self):
        for failure in (unreachable, corrupted):
            chunk = self.successResultOf(self.write(failure, stored_by))
            self.assertEqual([one == chunk.id for one in self.ids], [False, True])
            self.assertNotIn(self.pipelines[0][0], self.pipelines[1])

    def test_retry_avoids_servers_that_did_not_store(self):
        self.successResultOf(self.write(only_first, stored_by, servers=4))
        self.assertEqual(set(self.pipelines[0][1:]) & set(self.pipelines[1]), set())

    def test_failed_servers_are_a_last_resort(self):
        self.successResultOf(self.write(unreachable, stored_by, servers=2))
        self.assertCountEqual(*self.pipelines)

    def test_gives_up(self):
        self.failureResultOf(self.write(*[corrupted] * MAX_ATTEMPTS), IntegrityError)
        self.failureResultOf(self.write(*[only_first] * MAX_ATTEMPTS), Unavailable)

    def test_cancellation_is_not_retried(self):
        def cancelled(names):
            raise Cancelled("the term has ended")

        self.failureResultOf(self.write(cancelled, stored_by), Cancelled)

    def test_cannot_be_placed(self):
        self.failureResultOf(self.write(servers=1), Unavailable)
        self.failureResultOf(self.write(free_bytes=0), NoSpace)

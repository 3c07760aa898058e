"""Handle clients' reports of chunk servers that failed a request."""

from __future__ import annotations

from twisted.logger import Logger

from filegrid.errors import Busy
from filegrid.head.api.caller import describe_caller
from filegrid.head.servers.fleet import Fleet
from filegrid.head.servers.reachability import ReachabilityMonitor
from filegrid.model import CLIENTS, ChunkId
from filegrid.net.rpc.calls import Caller, answers
from filegrid.protocol.wire import chunk_pb2, frame_pb2, head_pb2

MAX_REPORTS = 64
"""The maximum number of reports investigated at once. Clients resend rejected reports."""

MAX_REASON = 200
"""A report's reason is truncated to this many characters. The client's log has the full text."""

VERIFY_SECONDS = 60.0

_log = Logger()


class FailureReportHandlers:
    """Investigates, on the leader, clients' reports that a chunk server failed a request."""

    def __init__(self, fleet: Fleet, reach: ReachabilityMonitor) -> None:
        self._roster = fleet.roster
        self._locations = fleet.locations
        self._redundancy = fleet.redundancy
        self._reach = reach
        self._running: set[tuple[bytes, str]] = set()

    @answers(CLIENTS, head_pb2.Complain)
    async def _complain(self, caller: Caller, request: head_pb2.Complain) -> frame_pb2.Done:
        """Handle a client's report that a chunk server failed a request, by checking whether that
        server is reachable (see reachability.py).

        If the client reports corrupt data, also ask the server to verify its replica.
        """
        reason = request.reason[:MAX_REASON]
        self._reach.heard(request.server, describe_caller(caller), reason, via=request.via)
        if request.kind != head_pb2.Complain.KIND_DAMAGED:
            return frame_pb2.Done()
        chunk_id, name = ChunkId(request.chunk_id), request.server
        is_known = name in self._locations.reporters(chunk_id)
        if not is_known or (chunk_id, name) in self._running:
            return frame_pb2.Done()
        if len(self._running) >= MAX_REPORTS:
            raise Busy(
                f"the leader is already investigating {MAX_REPORTS} failure reports",
                retry_after_seconds=1,
            )
        server = self._roster[name]
        if server.link is None:
            return frame_pb2.Done()
        _log.warn(
            "{client} reported a bad replica of chunk {chunk} on {server}: {reason}",
            client=caller.peer,
            chunk=chunk_id.hex(),
            server=name,
            reason=reason,
        )
        self._running.add((chunk_id, name))
        try:
            inspection = await server.link.call(
                chunk_pb2.InspectChunks(chunk_ids=[chunk_id], verify=True),
                chunk_pb2.Inspection,
                timeout_seconds=VERIFY_SECONDS,
            )
        finally:
            self._running.discard((chunk_id, name))
        if inspection.replicas[0].state == head_pb2.REPLICA_STATE_MISSING:
            self._locations.remove(name, [chunk_id])
            self._redundancy.touch([chunk_id])
        return frame_pb2.Done()

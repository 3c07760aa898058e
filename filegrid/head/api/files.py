"""Handle clients' requests for sessions, namespace changes, listings and the grid's status."""

from __future__ import annotations

import heapq
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import asdict
from itertools import chain

from google.protobuf.message import Message

from filegrid.config.settings import GridSettings
from filegrid.errors import Busy, GridError, InvalidRequest, from_fault, to_fault
from filegrid.head.api.caller import asker_of, require_session
from filegrid.head.api.frame_limit import truncate_to_frame
from filegrid.head.api.manifests import MAX_PLACED, ManifestHandlers
from filegrid.head.healing.garbage_collector import GarbageCollector
from filegrid.head.inline.flusher import InlineFlusher
from filegrid.head.servers.fleet import Fleet
from filegrid.head.state.authorized_view import AuthorizedView
from filegrid.head.state.namespace import Namespace
from filegrid.head.state.sessions import SESSION_LEASE_MS
from filegrid.head.state.trash import TrashEntry
from filegrid.levels import Level
from filegrid.model import CLIENTS, HEADS, OPERATORS, digests_of
from filegrid.net.rpc.calls import Caller, answers
from filegrid.protocol.wire import access_pb2, frame_pb2, head_pb2, values_pb2
from filegrid.protocol.wire import journal_pb2 as journal
from filegrid.runtime import Runtime

MAX_LISTED = 1000
"""The maximum number of files and folders per listing page. With 255-byte names, a page still fits
in a network frame.
"""

MAX_CHANGES = 64
"""The maximum number of changes per call: a quarter of one group commit."""

MAX_STATS = 256
"""The maximum number of paths per stat call, which takes the head a few milliseconds."""

MAX_LISTED_WITH_CHUNKS = 100
"""The maximum number of files and folders per listing page that includes replica locations, which
takes the head several milliseconds.
"""

_WITH_ATTRIBUTES = (values_pb2.Publish, values_pb2.MakeFolder)
"""The changes whose file attributes are dropped, rather than rejected, until every head supports
attributes.
"""


class FileHandlers:
    """Handles clients' file and session requests.

    :param propose: commits and applies commands, and returns the outcome of each.
    :param status: returns the status of the grid.
    :param level: returns the feature level of the log.
    """

    def __init__(
        self,
        runtime: Runtime,
        settings: GridSettings,
        *,
        namespace: Namespace,
        fleet: Fleet,
        collector: GarbageCollector,
        propose: Callable[[Sequence[journal.Entry]], Awaitable[list[journal.Outcome | GridError]]],
        status: Callable[[], head_pb2.Status],
        manifests: ManifestHandlers,
        flusher: InlineFlusher,
        level: Callable[[], int],
    ) -> None:
        self._runtime = runtime
        self._settings = settings
        self._view = namespace
        self._roster = fleet.roster
        self._redundancy = fleet.redundancy
        self._collector = collector
        self._propose = propose
        self._status = status
        self._manifests = manifests
        self._flusher = flusher
        self._level = level

    # Changes. Each is a log command, answered once it is committed and applied.

    @answers(
        CLIENTS,
        values_pb2.CloseSession,
        values_pb2.MakeFolder,
        values_pb2.SetAttributes,
        values_pb2.StageChunks,
        values_pb2.Publish,
        values_pb2.CopyFile,
        values_pb2.Rename,
        values_pb2.Remove,
        values_pb2.RestoreTrash,
        values_pb2.SetGrant,
        access_pb2.AddShare,
        access_pb2.RemoveShare,
    )
    async def _change(self, caller: Caller, request: Message) -> Message:
        if not caller.call.HasField("once"):
            raise InvalidRequest("a change needs a session and a sequence number")
        outcome = await self._command(caller, request)
        if outcome.WhichOneof("result") == "node":
            return outcome.node
        return frame_pb2.Done()

    @answers(OPERATORS, values_pb2.EmptyTrash, values_pb2.SetPolicy)
    async def _change_as_operator(self, caller: Caller, request: Message) -> Message:
        return await self._change(caller, request)

    @answers(CLIENTS, values_pb2.OpenSession)
    async def _open_session(self, caller: Caller, request: Message) -> head_pb2.SessionOpened:
        outcome = await self._command(caller, request)
        return head_pb2.SessionOpened(
            session=outcome.session,
            lease_seconds=SESSION_LEASE_MS // 1000,
            chunk_bytes=self._settings.chunk_bytes,
            replication=self._settings.replication,
            min_replicas=self._settings.min_replicas,
            heads=self._roster.heads,
            log_level=self._level(),
            inline_bytes=self._flusher.inline_bytes,
        )

    @answers(CLIENTS, head_pb2.KeepSession)
    async def _keep_session(self, caller: Caller, request: head_pb2.KeepSession) -> frame_pb2.Done:
        require_session(self._view, caller, request.session)
        keep = journal.KeepSessions(sessions=[request.session], ended_below=[request.ended_below])
        await self._command(caller, keep)
        return frame_pb2.Done(
            heads=self._roster.heads,
            log_level=self._level(),
            inline_bytes=self._flusher.inline_bytes,
        )

    @answers(CLIENTS, head_pb2.ChangeMany)
    async def _change_many(self, caller: Caller, request: head_pb2.ChangeMany) -> head_pb2.Changed:
        """Make a batch of changes. Each succeeds or fails independently."""
        if len(request.changes) > MAX_CHANGES:
            raise InvalidRequest(f"a batch may contain at most {MAX_CHANGES} changes")
        entries: list[journal.Entry] = []
        refused: dict[int, GridError] = {}
        template = self._command_template(caller)
        for index, one in enumerate(request.changes):
            kind = one.WhichOneof("change")
            if kind is None or not one.HasField("once"):
                raise InvalidRequest("a change needs a session and a sequence number")
            try:
                entries.append(
                    self._to_entry(template, getattr(one, kind), one.once, among_many=True)
                )
            except GridError as error:
                refused[index] = error
        answer = head_pb2.Changed()
        made = iter(await self._propose(entries))
        for index in range(len(request.changes)):
            outcome = refused.get(index) or next(made)
            result_entry = answer.outcomes.add()
            if isinstance(outcome, GridError):
                result_entry.fault.CopyFrom(to_fault(outcome))
                continue
            result = outcome.WhichOneof("result")
            if result == "node":
                result_entry.node.CopyFrom(outcome.node)
            elif result == "fault":
                result_entry.fault.CopyFrom(outcome.fault)
        return answer

    async def _command(self, caller: Caller, change: Message) -> journal.Outcome:
        once = caller.call.once if caller.call.HasField("once") else None
        (outcome,) = await self._propose(
            [self._to_entry(self._command_template(caller), change, once)]
        )
        if isinstance(outcome, GridError):
            # avoids a reference cycle, as in the commit pipeline
            raise outcome.with_traceback(None)
        if outcome.WhichOneof("result") == "fault":
            raise from_fault(outcome.fault)
        return outcome

    def _command_template(self, caller: Caller) -> journal.Command:
        """Return a log command with the fields that all changes in one request share: the caller's
        identity, the trash retention time and the default replication.
        """
        command = journal.Command(
            client=caller.peer.name,
            trash_ms=self._settings.trash_seconds * 1000,
            replication=self._settings.replication,
        )
        if self._level() >= Level.RIGHTS:
            command.asked_by.CopyFrom(asker_of(caller))
        return command

    def _to_entry(
        self,
        template: journal.Command,
        change: Message,
        once: values_pb2.Once | None,
        *,
        among_many: bool = False,
    ) -> journal.Entry:
        """Build the replicated log entry for a client's namespace change.

        :param template: the fields that all changes in the request share.
        :param once: the session and sequence number by which a retry is recognized.
        :param among_many: whether the change is part of a batch; passed to :func:`digests_of`.
        """
        entry = journal.Entry()
        command = entry.command
        command.CopyFrom(template)
        if once is not None:
            command.once.CopyFrom(once)
        field = getattr(command, _CHANGE_FIELD[change.DESCRIPTOR.full_name])
        field.CopyFrom(change)
        field.SetInParent()
        if isinstance(field, values_pb2.Publish):
            self._admit(field, once, among_many)
        elif isinstance(field, values_pb2.CopyFile) and self._flusher.is_full:
            self._admit_copy(field, template.asked_by, once)
        if isinstance(field, _WITH_ATTRIBUTES) and self._level() < Level.ATTRIBUTES:
            field.ClearField("attributes")  # the client can see this in the response
        return entry

    def _admit(
        self, publish: values_pb2.Publish, once: values_pb2.Once | None, among_many: bool
    ) -> None:
        """Check the size and digest of a new file's inline data (small contents sent to the heads
        with the metadata), if any. No head checks the data once it is in the replicated log.

        :raises Busy: if the heads cannot accept inline data now.
        """
        data = publish.data
        if not data:
            publish.data_digest = b""
            return
        if len(data) != publish.size:
            raise InvalidRequest(
                "the length of the inline data does not match the file size", publish.path
            )
        publish.data_digest, digest = digests_of(data, among_many=among_many)
        if digest != publish.digest:
            raise InvalidRequest("the inline data does not match its digest", publish.path)
        try:
            publish.most_replicas = self._flusher.admit(len(data))
        except Busy:
            if once is None or not self._view.is_answered(once):
                raise
            # This is a retry: the data was accepted earlier, and only the response was lost.
            publish.data = publish.data_digest = b""

    def _admit_copy(
        self, copy: values_pb2.CopyFile, asker: journal.Asker, once: values_pb2.Once | None
    ) -> None:
        """Raise Busy if the source of a copy has inline data (small contents held by the heads)
        that must first be flushed to the chunk servers.
        """
        if not copy.sources or (once is not None and self._view.is_answered(once)):
            return
        try:  # only the last source can be small enough to be inline
            node = self._view.seen_by(asker).opened(copy.sources[-1].path)
        except GridError:
            return  # applying the command will report the error
        self._flusher.flush_before_copy(node.content_id)

    # Reads, limited to what the caller is authorized to see.

    def _seen_by(self, caller: Caller) -> AuthorizedView:
        return self._view.seen_by(asker_of(caller))

    @answers(CLIENTS, head_pb2.Stat)
    async def _stat(self, caller: Caller, request: head_pb2.Stat) -> values_pb2.Node:
        return self._seen_by(caller).stat(request.path)

    @answers(CLIENTS, head_pb2.StatMany)
    async def _stat_many(self, caller: Caller, request: head_pb2.StatMany) -> head_pb2.Stats:
        if len(request.paths) > MAX_STATS:
            raise InvalidRequest(f"a stat request may contain at most {MAX_STATS} paths")
        answer = head_pb2.Stats()
        for one in self._seen_by(caller).stat_many(request.paths):
            if isinstance(one, GridError):
                answer.found.add(fault=to_fault(one))
            else:
                answer.found.add().node.CopyFrom(one)
        return answer

    @answers(CLIENTS, head_pb2.List)
    async def _list(self, caller: Caller, request: head_pb2.List) -> head_pb2.Listing:
        max_listed = MAX_LISTED_WITH_CHUNKS if request.with_chunks else MAX_LISTED
        limit = min(request.limit or max_listed, max_listed)
        seen = self._seen_by(caller)
        with self._view.moment():  # one snapshot, so that listed files still have their chunks
            answer = seen.list_folder(
                request.path, request.after, limit, with_totals=request.with_totals
            )
            if request.with_chunks:
                self._manifests.add_pages(caller, seen, request, answer)
        return answer

    @answers(CLIENTS, head_pb2.ListTrash)
    async def _list_trash(
        self, caller: Caller, request: head_pb2.ListTrash
    ) -> head_pb2.TrashListing:
        limit = min(request.limit or MAX_LISTED, MAX_LISTED)
        seen, after, found = self._seen_by(caller), request.after, list[TrashEntry]()
        while True:
            page, more = seen.list_trash(after, limit + 1)
            found += page
            if more is None or len(found) > limit:
                break
            after = more
            await self._runtime.sleep(0)  # many entries may be hidden from the caller
        now_ms = self._view.registers().log_time_ms
        answer = head_pb2.TrashListing(more=len(found) > limit)
        for one in found[:limit]:
            answer.entries.add(
                trash_id=one.id,
                path=one.path,
                kind=values_pb2.NODE_KIND_FOLDER if one.is_folder else values_pb2.NODE_KIND_FILE,
                files=one.files,
                bytes=one.bytes,
                removed_ms=one.removed_ms,
                left_ms=one.due_ms - now_ms,
            )
        answer.more |= truncate_to_frame(answer.entries)
        return answer

    @answers(CLIENTS, head_pb2.ListPolicies)
    async def _list_policies(
        self, caller: Caller, request: head_pb2.ListPolicies
    ) -> head_pb2.Policies:
        limit = min(request.limit or MAX_LISTED, MAX_LISTED)
        found = self._seen_by(caller).list_policies(request.after, limit + 1)
        answer = head_pb2.Policies(more=len(found) > limit, applying=self._view.policies_to_apply())
        for one in found[:limit]:
            values = {
                name: value for name, value in asdict(one.policy).items() if value is not None
            }
            answer.policies.add(
                folder=one.folder,
                path=one.path,
                used_bytes=one.bytes,
                used_files=one.files,
                **values,
            )
        answer.more |= truncate_to_frame(answer.policies)
        return answer

    @answers(CLIENTS | HEADS, head_pb2.GetStatus)
    async def _get_status(self, caller: Caller, request: head_pb2.GetStatus) -> head_pb2.Status:
        status = self._status()
        if request.with_removed:
            status.removed.CopyFrom(self._collector.removed())
        return status

    @answers(CLIENTS, head_pb2.ListDeficits)
    async def _list_deficits(
        self, caller: Caller, request: head_pb2.ListDeficits
    ) -> head_pb2.Deficits:
        self._redundancy.evaluate(include_new=True)
        limit = min(request.limit or MAX_PLACED, MAX_PLACED)
        deficits, together = self._redundancy.deficits, self._redundancy.together
        known = chain(deficits, together if request.in_one_rack else ())
        later = (one for one in known if one > request.after)
        ids = heapq.nsmallest(limit + 1, later)  # there may be a million
        answer = head_pb2.Deficits(
            more=len(ids) > limit,
            locations_incomplete=not (self._roster.complete and self._redundancy.settled),
        )
        now = self._runtime.clock.seconds()
        for chunk_id in ids[:limit]:
            deficit = deficits.find(chunk_id) or together[chunk_id]
            record = deficit.record
            answer.deficits.add(
                chunk=record.chunk.to_wire(),
                path=self._view.path_of(record.content_id),
                index=record.chunk_index,
                wanted=record.scheme.replicas,
                replicas=self._manifests.replicas(record.chunk),
                waiting_ms=round((now - deficit.since) * 1000),
                in_one_rack=deficit.to_other_rack,
            )
        answer.more |= truncate_to_frame(answer.deficits)
        return answer


_CHANGE_FIELD = {
    field.message_type.full_name: field.name
    for field in journal.Command.DESCRIPTOR.oneofs_by_name["change"].fields
    if field.message_type is not None
}

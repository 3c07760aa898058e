"""Handle administrative requests: head membership, backups, repair, rebalancing and draining."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable

from google.protobuf.message import Message

from filegrid.config.settings import NAME_ALLOWED, NAME_PATTERN
from filegrid.errors import InvalidRequest, from_fault
from filegrid.head.api.caller import asker_of
from filegrid.head.healing.healing import Healing
from filegrid.head.recovery.backups import Backups
from filegrid.head.servers.fleet import Fleet
from filegrid.levels import Level
from filegrid.model import CLIENTS, OPERATORS, Address
from filegrid.net.rpc.calls import Caller, answers
from filegrid.protocol.wire import backup_pb2, frame_pb2, values_pb2
from filegrid.protocol.wire import head_pb2 as wire
from filegrid.protocol.wire import journal_pb2 as journal


class OperatorHandlers:
    """Handles administrative requests, all of which are idempotent."""

    def __init__(
        self,
        *,
        fleet: Fleet,
        healing: Healing,
        backups: Backups,
        propose: Callable[[journal.Command], Awaitable[journal.Outcome]],
        address_of: Callable[[str], str],
        level: Callable[[], int],
    ) -> None:
        self._registry = fleet.registry
        self._roster = fleet.roster
        self._drain = healing.drain
        self._balance = healing.balance
        self._forecasts = healing.forecasts
        self._redundancy = fleet.redundancy
        self._collector = healing.collector
        self._propose = propose
        self._address_of = address_of
        self._level = level
        self._backups = backups

    @answers(OPERATORS, values_pb2.AddHead)
    async def _add_head(self, caller: Caller, request: values_pb2.AddHead) -> frame_pb2.Done:
        """Add a head. It becomes a voter once it is reachable and has caught up."""
        if not re.fullmatch(NAME_PATTERN, request.name):
            raise InvalidRequest(f"a head must have {NAME_ALLOWED}", request.name)
        requested = str(Address.parse(request.address))
        # Prefer the known address: two spellings would create two links that replace each other.
        address = self._address_of(request.name) or requested
        change = values_pb2.AddHead(name=request.name, address=address)
        return await self._change(caller, journal.Command(add_head=change))

    @answers(OPERATORS, values_pb2.RemoveHead)
    async def _remove_head(self, caller: Caller, request: values_pb2.RemoveHead) -> frame_pb2.Done:
        """Remove a head. It loses its vote as soon as the others have a quorum without it."""
        return await self._change(caller, journal.Command(remove_head=request))

    @answers(OPERATORS, backup_pb2.BeginBackup)
    async def _begin_backup(
        self, caller: Caller, request: backup_pb2.BeginBackup
    ) -> backup_pb2.BackupBegun:
        return await self._backups.begin(caller, request)

    @answers(OPERATORS, backup_pb2.ReadBackup)
    async def _read_backup(
        self, caller: Caller, request: backup_pb2.ReadBackup
    ) -> backup_pb2.BackupPiece:
        return await self._backups.read(caller, request)

    async def _change(self, caller: Caller, command: journal.Command) -> frame_pb2.Done:
        outcome = await self._propose(self._attributed(caller, command))
        if outcome.WhichOneof("result") == "fault":
            raise from_fault(outcome.fault)
        return frame_pb2.Done()

    def _attributed(self, caller: Caller, command: journal.Command) -> journal.Command:
        """Record in a log command which user requested it, if every head's release supports that
        field.
        """
        if self._level() >= Level.RIGHTS:
            command.asked_by.CopyFrom(asker_of(caller))
        return command

    @answers(OPERATORS, backup_pb2.DiscardUnknown)
    async def _discard_unknown(
        self, caller: Caller, request: backup_pb2.DiscardUnknown
    ) -> backup_pb2.UnknownChunks:
        """Allow garbage collection of chunks that no file refers to, but that were kept in case the
        metadata is wrong: those from before a restore from backup (R12), and those that appeared in
        unusually large numbers at once (R14).
        """
        count = len(self._redundancy.unknown) + self._collector.held_back
        if not request.dry_run:
            self._collector.release_held_back()
            command = journal.Command(discard_unknown=request)
            await self._propose(self._attributed(caller, command))
        return backup_pb2.UnknownChunks(count=count)

    @answers(CLIENTS, wire.WhatIf)
    async def _what_if(self, caller: Caller, request: wire.WhatIf) -> wire.Forecast:
        return await self._forecasts.make(request.targets, request.after)

    @answers(OPERATORS, wire.RepairNow)
    async def _repair_now(self, caller: Caller, request: Message) -> frame_pb2.Done:
        self._roster.stop_waiting()
        return frame_pb2.Done()

    @answers(OPERATORS, wire.StartBalance)
    async def _start_balance(self, caller: Caller, request: Message) -> frame_pb2.Done:
        self._balance.start()
        return frame_pb2.Done()

    @answers(OPERATORS, wire.Drain)
    async def _drain_servers(self, caller: Caller, request: wire.Drain) -> wire.DrainReports:
        names = self._registry.select(request.targets)
        if not request.dry_run:
            command = self._attributed(caller, journal.Command())
            await self._drain.order(names, command, undo=request.undo)
        answer = wire.DrainReports()
        for name, left in zip(names, await self._drain.left(names), strict=True):
            answer.servers.add(
                server=name,
                state=self._drain.state(name),
                chunks_left=left.chunks,
                bytes_left=left.bytes,
                open_uploads=left.uploads,
                blockers=left.blockers,
            )
        return answer

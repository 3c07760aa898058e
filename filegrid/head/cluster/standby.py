"""The standby role: follow the leader's log, forward status requests, and claim leadership."""

from __future__ import annotations

from collections.abc import Callable

from google.protobuf.message import Message
from twisted.logger import Logger

from filegrid.config.settings import Settings
from filegrid.election.events import Claim
from filegrid.election.preference import Preference, losses
from filegrid.errors import GridError, NotLeader
from filegrid.head.cluster.verdicts import HealthVerdicts
from filegrid.head.disk_space import DiskSpace
from filegrid.head.log.head_log import HeadLog
from filegrid.head.log.rollback import DiskProgress, RollbackDetector
from filegrid.head.log.state_transfer import StateReceiver
from filegrid.head.state.membership import CAUGHT_UP_ENTRIES
from filegrid.head.state.namespace import Namespace
from filegrid.model import HEADS, Identity, Role
from filegrid.net.election_driver import ElectionDriver, peer_member
from filegrid.net.rpc.calls import Caller, answers
from filegrid.net.tasks import shielded
from filegrid.protocol.wire import head_pb2
from filegrid.protocol.wire import replication_pb2 as wire
from filegrid.runtime import Runtime
from filegrid.storage.data_folder import DataFolder

FORWARD_SECONDS = 5.0

_log = Logger()


class Standby:
    """The standby role of a head. It exists for the life of the process, even while the head
    leads.
    """

    def __init__(
        self,
        runtime: Runtime,
        settings: Settings,
        identity: Identity,
        *,
        folder: DataFolder,
        log: HeadLog,
        election_driver: ElectionDriver,
        verdicts: HealthVerdicts,
        namespace: Namespace,
        rollback: RollbackDetector,
        disk_space: DiskSpace,
        certificate_expires_ms: Callable[[], int],
    ) -> None:
        self._runtime = runtime
        self._settings = settings
        self._identity = identity
        self._log = log
        self._election = election_driver
        self._verdicts = verdicts
        self._namespace = namespace
        self._rollback = rollback
        self._disk_space = disk_space
        self._certificate_expires_ms = certificate_expires_ms
        self._receiver = StateReceiver(runtime, folder, log, namespace)
        self._preference = Preference()

    # Requests from the leader.

    @answers(HEADS, wire.AppendEntries)
    async def append_entries(self, caller: Caller, request: wire.AppendEntries) -> wire.Appended:
        sender = peer_member(caller.link)
        self._rollback.record_progress(
            caller.link, DiskProgress(log_index=request.held_index, epoch=request.epoch)
        )
        # Losing the link cancels its calls, but a write in progress must complete.
        answer = await shielded(
            self._log.follow(
                request, lambda: self._election.accepts_entries_from(sender, request.epoch)
            )
        )
        if answer.accepted:
            await self._receiver.drop()
        answer.lacks_room = self._disk_space.is_short
        answer.certificate_expires_ms = self._certificate_expires_ms()
        return answer

    @answers(HEADS, wire.InstallState)
    async def install_state(self, caller: Caller, request: wire.InstallState) -> wire.Appended:
        sender = peer_member(caller.link)
        return await shielded(
            self._receiver.take(
                request, lambda: self._election.accepts_entries_from(sender, request.epoch)
            )
        )

    # Requests from clients.

    def refusal(self) -> NotLeader:
        """Return the NotLeader error with which a standby head redirects a client to the leader's
        address.
        """
        leader = self._election.leader
        where = f"; the leader is {leader.name}" if leader is not None else ""
        return NotLeader(
            f"this head is not the leader{where}",
            self._identity.name,
            leader=self._election.leader_address,
        )

    async def get_status(self, caller: Caller, request: Message) -> Message:
        """Return the leader's status if it is reachable, or else this head's own view."""
        leader = self._election.leader
        link = self._election.link_to(leader) if leader is not None else None
        if link is not None and caller.peer.role is not Role.HEAD:
            try:
                return await link.call(request, head_pb2.Status, timeout_seconds=FORWARD_SECONDS)
            except GridError as error:
                _log.info("could not get the status from the leader: {error}", error=error)
        return self._leaderless_status()

    def _leaderless_status(self) -> head_pb2.Status:
        registers, counts = self._namespace.registers(), self._namespace.counts()
        here = [(self._election.me, self._settings.address), *self._election.linked()]
        away = {voter.name for voter in self._log.voters} - {member.name for member, _ in here}
        return head_pb2.Status(
            grid_id=self._identity.grid_id,
            epoch=registers.applied_epoch,
            condition="red",
            because=[
                "there is no leader, so no changes are possible and the state of the data is "
                "unknown"
            ],
            heads=[
                head_pb2.HeadStatus(
                    name=member.name,
                    address=str(address),
                    role="standby",
                    log_index=self._log.last_index if member == self._election.me else 0,
                )
                for member, address in here
            ]
            + [
                head_pb2.HeadStatus(
                    name=name, address=self._election.last_address_of(name), role="down"
                )
                for name in sorted(away)
            ],
            health=self._verdicts.members(),
            verdicts=self._verdicts.verdicts,
            chunks=head_pb2.ChunkCounts(total=counts.chunks),
            files=counts.files,
            bytes=counts.bytes,
            rights=head_pb2.RightsStatus(grants=self._namespace.grants()),
            warnings=[
                "there is no leader: no changes are possible, and the counts may be out of date"
            ],
        )

    # Periodic work.

    def claim(self) -> None:
        """Request leadership if this head has a higher election priority than the leader, and has
        been caught up with the log for long enough.
        """
        if not self._settings.election.priority:
            return
        leader, log = self._election.leader, self._log
        follows = leader not in (None, self._election.me)
        lag = log.commit_index - log.applied_index  # by the leader's last reported commit index
        if self._preference.asks(
            steady=follows and lag <= CAUGHT_UP_ENTRIES,
            lost=self._recent_losses,
            now=self._runtime.clock.seconds(),
        ):
            self._election.handle(Claim())

    def _recent_losses(self) -> int:
        """Return how often this head has recently lost leadership, according to the log."""
        elections = self._namespace.elections()
        return losses(elections, self._identity.name, self._runtime.wall_seconds())

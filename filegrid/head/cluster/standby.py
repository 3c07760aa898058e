"""What a head does while it does not lead: follow, answer for the leader, and ask to lead."""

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
from filegrid.head.log.rollback import Facts, RollbackDetector
from filegrid.head.log.state_transfer import StateReceiver
from filegrid.head.state.membership import CAUGHT_UP_ENTRIES
from filegrid.head.state.namespace import Namespace
from filegrid.model import HEADS, Identity, Role
from filegrid.net.election_driver import Council, incarnate
from filegrid.net.rpc.calls import Caller, answers
from filegrid.net.tasks import shielded
from filegrid.protocol.wire import head_pb2
from filegrid.protocol.wire import replication_pb2 as wire
from filegrid.runtime import Runtime
from filegrid.storage.data_folder import DataFolder

FORWARD_SECONDS = 5.0

_log = Logger()


class Standby:
    """There is one as long as the head runs, also while it leads itself."""

    def __init__(
        self,
        runtime: Runtime,
        settings: Settings,
        identity: Identity,
        *,
        folder: DataFolder,
        log: HeadLog,
        council: Council,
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
        self._council = council
        self._verdicts = verdicts
        self._namespace = namespace
        self._rollback = rollback
        self._disk_space = disk_space
        self._certificate_expires_ms = certificate_expires_ms
        self._receiver = StateReceiver(runtime, folder, log, namespace)
        self._preference = Preference()

    # What the leader sends.

    @answers(HEADS, wire.AppendEntries)
    async def append_entries(self, caller: Caller, request: wire.AppendEntries) -> wire.Appended:
        sender = incarnate(caller.link)
        self._rollback.hear(caller.link, Facts(log_index=request.held_index, epoch=request.epoch))
        # A link that is lost takes its calls back; what is being written goes on all the same.
        answer = await shielded(
            self._log.follow(request, lambda: self._council.obeys(sender, request.epoch))
        )
        if answer.accepted:
            await self._receiver.drop()
        answer.lacks_room = self._disk_space.is_short
        answer.certificate_expires_ms = self._certificate_expires_ms()
        return answer

    @answers(HEADS, wire.InstallState)
    async def install_state(self, caller: Caller, request: wire.InstallState) -> wire.Appended:
        sender = incarnate(caller.link)
        return await shielded(
            self._receiver.take(request, lambda: self._council.obeys(sender, request.epoch))
        )

    # What others ask.

    def refusal(self) -> NotLeader:
        """Of what only a leader answers; it says who leads."""
        leader = self._council.leader
        where = f"; {leader.name} does" if leader is not None else ""
        return NotLeader(
            f"this head does not lead{where}",
            self._identity.name,
            leader=self._council.leader_address,
        )

    async def get_status(self, caller: Caller, request: Message) -> Message:
        """The leader's word, where it can be reached; else what is known here."""
        leader = self._council.leader
        link = self._council.link_to(leader) if leader is not None else None
        if link is not None and caller.peer.role is not Role.HEAD:
            try:
                return await link.call(request, head_pb2.Status, timeout_seconds=FORWARD_SECONDS)
            except GridError as error:
                _log.info("the leader did not tell the status: {error}", error=error)
        return self._leaderless_status()

    def _leaderless_status(self) -> head_pb2.Status:
        registers, counts = self._namespace.registers(), self._namespace.counts()
        here = [(self._council.me, self._settings.address), *self._council.linked()]
        away = {voter.name for voter in self._log.voters} - {member.name for member, _ in here}
        return head_pb2.Status(
            grid_id=self._identity.grid_id,
            epoch=registers.applied_epoch,
            condition="red",
            because=["no head leads: nothing can be changed, and what is there is not known"],
            heads=[
                head_pb2.HeadStatus(
                    name=member.name,
                    address=str(address),
                    role="standby",
                    log_index=self._log.last_index if member == self._council.me else 0,
                )
                for member, address in here
            ]
            + [
                head_pb2.HeadStatus(
                    name=name, address=self._council.last_address_of(name), role="down"
                )
                for name in sorted(away)
            ],
            health=self._verdicts.members(),
            verdicts=self._verdicts.verdicts,
            chunks=head_pb2.ChunkCounts(total=counts.chunks),
            files=counts.files,
            bytes=counts.bytes,
            rights=head_pb2.RightsStatus(grants=self._namespace.grants()),
            warnings=["no head leads: nothing can be changed, and counts are not kept"],
        )

    # By itself.

    def claim(self) -> None:
        """Ask for the lead, where this head is preferred and has been ready for long enough."""
        if not self._settings.election.priority:
            return
        leader, log = self._council.leader, self._log
        follows = leader not in (None, self._council.me)
        lacks = log.commit_index - log.applied_index  # as far as the leader has told
        if self._preference.asks(
            steady=follows and lacks <= CAUGHT_UP_ENTRIES,
            lost=self._lost,
            now=self._runtime.clock.seconds(),
        ):
            self._council.handle(Claim())

    def _lost(self) -> int:
        """How often this head lost the lead of late, as the log has noted it."""
        elections = self._namespace.elections()
        return losses(elections, self._identity.name, self._runtime.wall_seconds())

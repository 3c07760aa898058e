"""The leader's side of log replication during one epoch."""

from __future__ import annotations

from collections.abc import Callable

from filegrid.head.cluster.followers import Followers
from filegrid.head.context import HeadContext
from filegrid.head.log.commit_pipeline import CommitPipeline
from filegrid.head.log.replication import LogReplicator
from filegrid.model import Epoch
from filegrid.net.tasks import Tasks


class Term:
    """Commits changes to the log and replicates them to the other heads, for one term as leader.

    :param require_leadership: raises NotLeader once this head is no longer the leader.
    :ivar tasks: the tasks that start the term and commit its bookkeeping entries.
    """

    def __init__(
        self, head: HeadContext, epoch: Epoch, require_leadership: Callable[[], None]
    ) -> None:
        self.epoch = epoch
        self.tasks = Tasks("leading", head.guard.ends)
        self._head = head
        self.pipeline: CommitPipeline = CommitPipeline(
            head.runtime,
            head.log,
            epoch=epoch,
            node=head.identity.name,
            lacks_room=lambda: self.other_heads.lack_space,
            check=lambda command: self.upgrade.check(command),
        )
        self.upgrade = head.upgrade_type(
            head.log, head.election_driver, head.namespace, propose=self.pipeline.propose
        )
        self.replicator = LogReplicator(
            head.runtime,
            head.log,
            me=head.election_driver.me,
            epoch=epoch,
            first_index=head.log.last_index + 1,
            link_to=self.upgrade.link_to,
            install=head.install,
            rollback=head.rollback,
        )
        self.other_heads = Followers(
            head.runtime,
            head.namespace,
            head.fleet.roster,
            address=head.settings.address,
            certificate_expires_ms=head.certificate_expires_ms,
            election_driver=head.election_driver,
            log=head.log,
            pipeline=self.pipeline,
            replicator=self.replicator,
            upgrade=self.upgrade,
            disk_space=head.disk_space,
            require_leadership=require_leadership,
        )

    def log_time_ms(self) -> int:
        """Return the current log time: the replicated clock that log entries carry, in
        milliseconds.
        """
        return self.pipeline.log_time_ms

    def has_space_for_inline(self) -> bool:
        """Return whether the heads' disks and the log have enough free space for inline data."""
        head = self._head
        others_have_space = self.replicator.others_have_space
        return head.disk_space.has_ample_space and others_have_space and not head.log.is_filling

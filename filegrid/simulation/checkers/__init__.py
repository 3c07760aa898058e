"""Invariant checkers for the simulator, one for each module."""

from __future__ import annotations

from filegrid.simulation.checkers.access_control import AccessControlChecker
from filegrid.simulation.checkers.acknowledged_writes import AcknowledgedWritesChecker
from filegrid.simulation.checkers.change_feed import ChangeFeedChecker
from filegrid.simulation.checkers.full_redundancy import FullRedundancyChecker
from filegrid.simulation.checkers.isolated_leader import IsolatedLeaderChecker
from filegrid.simulation.checkers.leader_liveness import LeaderLivenessChecker
from filegrid.simulation.checkers.linearizable import LinearizableChecker
from filegrid.simulation.checkers.log_order import LogOrderChecker
from filegrid.simulation.checkers.membership_steps import MembershipStepsChecker
from filegrid.simulation.checkers.monotonic_epochs import MonotonicEpochsChecker
from filegrid.simulation.checkers.no_needless_repair import NoNeedlessRepairChecker
from filegrid.simulation.checkers.partial_partition import PartialPartitionChecker
from filegrid.simulation.checkers.power_loss import PowerLossChecker
from filegrid.simulation.checkers.replica_durability import ReplicaDurabilityChecker
from filegrid.simulation.checkers.resource_exhaustion import ResourceExhaustionChecker
from filegrid.simulation.checkers.resource_leaks import ResourceLeaksChecker
from filegrid.simulation.checkers.restorable import RestorableChecker
from filegrid.simulation.checkers.safe_pruning import SafePruningChecker
from filegrid.simulation.checkers.single_leader import SingleLeaderChecker
from filegrid.simulation.checkers.stable_leadership import StableLeadershipChecker
from filegrid.simulation.checkers.stalled_server import StalledServerChecker
from filegrid.simulation.checkers.state_agreement import StateAgreementChecker
from filegrid.simulation.checkers.ticket_enforcement import TicketEnforcementChecker
from filegrid.simulation.checkers.unhandled_errors import UnhandledErrorsChecker

CHECKERS = (
    *(
        SingleLeaderChecker,
        LeaderLivenessChecker,
        MembershipStepsChecker,
        MonotonicEpochsChecker,
        ResourceExhaustionChecker,
        ReplicaDurabilityChecker,
        SafePruningChecker,
        UnhandledErrorsChecker,
        AcknowledgedWritesChecker,
        AccessControlChecker,
    ),
    *(
        TicketEnforcementChecker,
        LinearizableChecker,
        LogOrderChecker,
        ChangeFeedChecker,
        ResourceLeaksChecker,
        StateAgreementChecker,
        FullRedundancyChecker,
        NoNeedlessRepairChecker,
        RestorableChecker,
    ),
)
"""The checkers, in the order of their final checks. `ResourceLeaksChecker` closes the clients."""

DRILLS = {
    "Undisturbed": StableLeadershipChecker,
    "Heard": IsolatedLeaderChecker,
    "Apart": PartialPartitionChecker,
    "Prompt": StalledServerChecker,
    "Resumed": PowerLossChecker,
}
"""The drills: checkers that inject a fault of their own after the grid has recovered. A drill takes
as long as the fault phase of a short run, so each run has only one.
"""

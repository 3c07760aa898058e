"""Invariant checkers for the simulator, one for each module."""

from __future__ import annotations

from filegrid.simulation.checkers.access_control import Guarded
from filegrid.simulation.checkers.acknowledged_writes import Acknowledged
from filegrid.simulation.checkers.change_feed import Told
from filegrid.simulation.checkers.full_redundancy import Redundant
from filegrid.simulation.checkers.isolated_leader import Heard
from filegrid.simulation.checkers.leader_liveness import Led
from filegrid.simulation.checkers.linearizable import Linearizable
from filegrid.simulation.checkers.log_order import LogOrder
from filegrid.simulation.checkers.membership_steps import OneByOne
from filegrid.simulation.checkers.monotonic_epochs import Epochs
from filegrid.simulation.checkers.no_needless_repair import Thrift
from filegrid.simulation.checkers.partial_partition import Apart
from filegrid.simulation.checkers.power_loss import Resumed
from filegrid.simulation.checkers.replica_durability import Kept
from filegrid.simulation.checkers.resource_exhaustion import Enduring
from filegrid.simulation.checkers.resource_leaks import Bounded
from filegrid.simulation.checkers.restorable import Restorable
from filegrid.simulation.checkers.safe_pruning import ReadBack
from filegrid.simulation.checkers.single_leader import OneLeader
from filegrid.simulation.checkers.stable_leadership import Undisturbed
from filegrid.simulation.checkers.stalled_server import Prompt
from filegrid.simulation.checkers.state_agreement import Alike
from filegrid.simulation.checkers.ticket_enforcement import Ticketed
from filegrid.simulation.checkers.unhandled_errors import Quiet

CHECKERS = (
    *(OneLeader, Led, OneByOne, Epochs, Enduring, Kept, ReadBack, Quiet, Acknowledged, Guarded),
    *(Ticketed, Linearizable, LogOrder, Told, Bounded, Alike, Redundant, Thrift, Restorable),
)
"""The checkers, in the order of their final checks. `ResourceLeaksChecker` closes the clients."""

DRILLS = {
    "Undisturbed": Undisturbed,
    "Heard": Heard,
    "Apart": Apart,
    "Prompt": Prompt,
    "Resumed": Resumed,
}
"""Checkers that inject a fault of their own into the recovered grid. A drill takes as long as the
fault phase of a short run, so each run has only one.
"""

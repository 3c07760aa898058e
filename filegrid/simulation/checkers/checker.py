"""What a checker is."""

from __future__ import annotations

from typing import TYPE_CHECKING, ClassVar

from filegrid.simulation.violation import Broken

if TYPE_CHECKING:
    from collections.abc import Sequence

    from filegrid.head.service import Head
    from filegrid.simulation.participants import Participants
    from filegrid.simulation.world import World


class Checker:
    """Watches one promise over a whole run.

    Each method raises :class:`Broken` where it is not kept. None may change what happens next.
    """

    promise: ClassVar[str]

    def __init__(self, world: World, participants: Participants) -> None:
        self.world = world
        self.participants = participants

    def look(self, leading: Sequence[Head]) -> None:
        """After every event: it must be quick.

        :param leading: the heads that serve at this instant; there must not be two.
        """

    def probe(self) -> None:
        """Every few simulated seconds, in the storm and in the calm."""

    async def finish(self) -> None:
        """In the end, when all is mended and the clients rest."""

    def close(self) -> None:
        """The run is over, in whatever way."""

    def broken(self, detail: str) -> Broken:
        return Broken(self.promise, detail)

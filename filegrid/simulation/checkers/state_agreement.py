"""Check that the databases of all heads are identical."""

from __future__ import annotations

from filegrid.simulation.checkers.checker import Checker


class StateAgreementChecker(Checker):
    """Invariant: heads that have applied the same log have the same state (R9)."""

    promise = "all heads reach the same state from the same log"

    async def finish(self) -> None:
        await self.world.wait_until("the heads have not applied the same log", self._caught_up)
        heads = self.world.running_heads()
        dumps = [list(head._namespace.reads.iterdump()) for head in heads]
        for number, dump in enumerate(dumps):
            if dump != dumps[0]:
                differ = sorted(set(dump) ^ set(dumps[0]))
                raise self.broken(
                    f"the databases of head 1 and head {number + 1} differ: {differ[:6]}"
                )

    def _caught_up(self) -> bool:
        heads = self.world.running_heads()
        return len({(one._log.last_index, one._log.applied_index) for one in heads}) == 1

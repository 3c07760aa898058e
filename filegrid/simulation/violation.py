"""The exception for invariant violations, and the invariants that simulated clients check."""

from __future__ import annotations

DURABILITY_INVARIANT = "acknowledged changes are never lost"
INTEGRITY_INVARIANT = "every byte read belongs to one version that was written"
ERRORS_INVARIANT = "a correct request fails only if the grid cannot serve it"
AVAILABILITY_INVARIANT = (
    "while a majority of the heads is healthy, clients see a pause and no error"
)
POLICY_INVARIANT = "quotas, policies and the trash apply to everything in a folder"

PERMISSIONS_INVARIANT = "clients can do exactly what their permissions allow"


class InvariantViolation(AssertionError):
    """A simulation run violated an invariant.

    :ivar promise: the invariant that was violated.
    :ivar detail: a description of the violation.
    """

    def __init__(self, promise: str, detail: str) -> None:
        super().__init__(f"{promise}: {detail}")
        self.promise = promise
        self.detail = detail

"""Call the heads on behalf of an access key, as a gateway does."""

from __future__ import annotations

from filegrid.client.rpc.change_batches import ChangeBatcher
from filegrid.client.rpc.session import Session
from filegrid.client.rpc.session_state import OpenedSession


class KeySession(Session):
    """A lightweight view of a client's session and connections for the requests of one key.

    :param access_key: the key whose permissions apply to these requests.
    """

    def __init__(self, shared: Session, access_key: str) -> None:
        self.runtime = shared.runtime
        self.timeout_seconds = shared.timeout_seconds
        self._shared = shared
        self._heads = shared._heads
        self._batcher = ChangeBatcher(shared.runtime, access_key)
        self._acting_for = access_key

    async def close(self) -> None:
        """Fail this key's pending changes, and leave the shared session and connections open."""
        await self._batcher.close()

    async def opened(self) -> OpenedSession:
        return await self._shared.opened()

    async def renewed_level(self) -> int:
        return await self._shared.renewed_level()

    def forget(self, session: OpenedSession) -> None:
        self._shared.forget(session)

    def give_up(self, session: OpenedSession, content_id: bytes) -> None:
        self._shared.give_up(session, content_id)

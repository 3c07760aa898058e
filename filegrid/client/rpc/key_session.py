"""Asking the heads for somebody with a key, as a gateway does."""

from __future__ import annotations

from filegrid.client.rpc.change_batches import Bundles
from filegrid.client.rpc.session import Session
from filegrid.client.rpc.session_state import OpenedSession


class KeySession(Session):
    """The links and the session of a client, for requests of one key; it costs next to nothing.

    :param access_key: whose rights hold for what is asked here.
    """

    def __init__(self, shared: Session, access_key: str) -> None:
        self.runtime = shared.runtime
        self.timeout_seconds = shared.timeout_seconds
        self._shared = shared
        self._heads = shared._heads
        self._bundles = Bundles(shared.runtime, access_key)
        self._acting_for = access_key

    async def close(self) -> None:
        """The session and the links stay."""
        await self._bundles.close()

    async def opened(self) -> OpenedSession:
        return await self._shared.opened()

    async def renewed_level(self) -> int:
        return await self._shared.renewed_level()

    def forget(self, session: OpenedSession) -> None:
        self._shared.forget(session)

    def give_up(self, session: OpenedSession, content_id: bytes) -> None:
        self._shared.give_up(session, content_id)

"""What operators do with the machines: empty chunk servers, and let another head lead.

Nothing is decided here: the heads refuse what somebody may not do.
"""

from __future__ import annotations

from collections.abc import Mapping

from filegrid.gateway.files import ClientFor
from filegrid.gateway.page.json_api import asked, asked_texts, flag_in, text_in, told
from filegrid.http.messages import Answer, Handler, Request


class Operating:
    """:param client_for: the grid as whoever sent a request may use it."""

    def __init__(self, client_for: ClientFor) -> None:
        self._client_for = client_for
        self.handlers: Mapping[tuple[str, str], Handler] = {
            ("POST", "drain"): self._drain,
            ("POST", "lead"): self._lead,
        }

    async def _drain(self, request: Request) -> Answer:
        """``undo`` ends it, and ``ask`` only says what it would do."""
        client = await self._client_for(request)
        found = await asked(request, "target", "undo", "ask")
        undo, dry_run = flag_in(found, "undo"), flag_in(found, "ask")
        servers = await client.drain(text_in(found, "target"), undo=undo, dry_run=dry_run)
        return told({"servers": servers})

    async def _lead(self, request: Request) -> Answer:
        client = await self._client_for(request)
        (head,) = await asked_texts(request, "head")
        await client.hand_over(head)
        return Answer(status=204)

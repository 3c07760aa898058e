"""The web page's API for operators: drain chunk servers and transfer leadership.

This module checks no permissions; the heads do.
"""

from __future__ import annotations

from collections.abc import Mapping

from filegrid.gateway.files import ClientFor
from filegrid.gateway.page.json_api import flag_in, json_response, read_json, read_strings, text_in
from filegrid.http.messages import Answer, Handler, Request


class OperatorApi:
    """The request handlers for operator actions.

    :param client_for: returns a client that acts for the sender of a request.
    """

    def __init__(self, client_for: ClientFor) -> None:
        self._client_for = client_for
        self.handlers: Mapping[tuple[str, str], Handler] = {
            ("POST", "drain"): self._drain,
            ("POST", "lead"): self._lead,
        }

    async def _drain(self, request: Request) -> Answer:
        """Drain a server or rack. ``undo`` cancels the drain, and ``ask`` makes it a dry run."""
        client = await self._client_for(request)
        found = await read_json(request, "target", "undo", "ask")
        undo, dry_run = flag_in(found, "undo"), flag_in(found, "ask")
        servers = await client.drain(text_in(found, "target"), undo=undo, dry_run=dry_run)
        return json_response({"servers": servers})

    async def _lead(self, request: Request) -> Answer:
        client = await self._client_for(request)
        (head,) = await read_strings(request, "head")
        await client.hand_over(head)
        return Answer(status=204)

"""Route and authenticate the requests of the web page, which is served at ``/``.

The API below ``/page/`` is private to the page and may change in any release. Programs use
``/files/``.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing
from dataclasses import replace

from filegrid.client import GridClient
from filegrid.errors import GridError, NotPermitted, Unavailable
from filegrid.gateway import options
from filegrid.gateway.files import TOP, FilesApi
from filegrid.gateway.latencies import Latencies
from filegrid.gateway.page.access import AccessApi
from filegrid.gateway.page.assets import load_assets
from filegrid.gateway.page.folders import FoldersApi
from filegrid.gateway.page.json_api import SAME_ORIGIN, json_response, read_strings
from filegrid.gateway.page.operations import OperatorApi
from filegrid.gateway.page.sessions import User, Users
from filegrid.gateway.page.status_cache import StatusCache
from filegrid.gateway.page.uploads import UploadsApi
from filegrid.gateway.status_request import StatusPoller
from filegrid.http.messages import Answer, Handler, HttpError, Request
from filegrid.net.pki.authority import Authority

CHECK_SECONDS = 60.0
"""The interval at which the session of an open event stream is validated again."""

_WITH_PATH = frozenset({"list", "about"})


class PageRouter:
    """The request router of the web page.

    :param client: the client that reads the event log for all users.
    :param poller: fetches the grid's status for all users.
    :param latencies: the gateway's request metrics, if the page runs in a gateway.
    :param authority: see :class:`.access.AccessApi`, also for `gateway`.
    """

    def __init__(
        self,
        client: GridClient,
        users: Users,
        poller: StatusPoller,
        latencies: Latencies | None = None,
        authority: Authority | None = None,
        gateway: str = "",
    ) -> None:
        self._users = users
        self._poller = poller
        self._clock = client.runtime.clock
        self._files = FilesApi(users.client_for)
        self._assets = load_assets()
        self.status_cache = StatusCache(client, poller, latencies)
        self._handlers: Mapping[tuple[str, str], Handler] = {
            ("GET", "session"): self._get_session,
            ("POST", "session"): self._log_in,
            ("DELETE", "session"): self._log_out,
            ("GET", "live"): self._follow,
            **FoldersApi(users.client_for).handlers,
            **UploadsApi(users.client_for).handlers,
            **AccessApi(users, authority, gateway).handlers,
            **OperatorApi(users.client_for).handlers,
        }

    async def answer(self, request: Request) -> Answer:
        """Handle a request for a static file or for the page's API.

        :raises HttpError, GridError: if the request fails.
        """
        name = request.path.removeprefix(b"/page").removeprefix(b"/").decode("latin-1")
        if name in self._assets or not name:
            return self._assets[name or "index.html"].answer(request)
        _require_same_origin(request)
        first, _, rest = name.partition("/")
        if first == "files":
            inner = replace(request, target=TOP + request.target.removeprefix(b"/page/files"))
            answer = await self._files.answer(inner)
            headers = [*answer.headers, *SAME_ORIGIN, ("Cache-Control", "no-cache")]
            return replace(answer, headers=headers)
        handler = self._handlers.get((request.method, first))
        if handler is None or (rest and first not in _WITH_PATH):
            raise HttpError(404, "not found; the web page is at / and files are below /files/")
        if first != "list":  # "list" parses its own parameters
            options.parameters(request)
        if request.method != "GET":
            options.check_write(request.headers)
            options.reject_conditions(
                request.headers, *options.CONDITIONS, reason="conditions apply only to /files"
            )
        return await handler(request)

    # Sessions

    async def _get_session(self, request: Request) -> Answer:
        user = await self._users.user(request)
        return json_response({**user._asdict(), "grants": await self._grants_of(user, request)})

    async def _grants_of(self, user: User, request: Request) -> list[dict[str, str]] | None:
        """Return the user's grants, or None if the user has full access.

        The page only uses them to choose which buttons to show. The heads enforce them.

        :raises Unavailable: if there is no leader.
        """
        if user.is_operator:
            return None
        client = await self._users.client_for(request)
        status = await self._poller.status()
        if status is None or status["leader"] is None:  # only the leader knows the grants
            raise Unavailable("the grid has no leader and cannot accept changes")
        if status["rights"]["open"]:
            return None
        try:
            own = [one for one in await client.grants() if one.who in (user.name, "*")]
        except NotPermitted:  # the user may not even see the root folder
            return []
        return [{"path": one.path, "level": one.level} for one in own]

    async def _log_in(self, request: Request) -> Answer:
        access_key, secret_key = await read_strings(request, "access_key", "secret_key")
        cookie = await self._users.begin(access_key, secret_key)
        return Answer(status=204, headers=[("Set-Cookie", cookie)])

    async def _log_out(self, request: Request) -> Answer:
        return Answer(status=204, headers=[("Set-Cookie", self._users.end())])

    # Live status

    async def _follow(self, request: Request) -> Answer:
        reads_all = await self._reads_all(await self._users.user(request), request)
        frames = self.status_cache.frames(with_events=reads_all)
        headers = [
            ("Content-Type", "text/event-stream"),
            ("Cache-Control", "no-store"),
            *SAME_ORIGIN,
        ]
        return Answer(headers=headers, body=self._while_authorized(request, frames, reads_all))

    async def _reads_all(self, user: User, request: Request) -> bool:
        """Return whether the user may read every file. The event log requires this, as it names
        files.
        """
        grants = await self._grants_of(user, request)
        return grants is None or any(one["path"] == "/" for one in grants)

    async def _while_authorized(
        self, request: Request, frames: AsyncGenerator[bytes, None], reads_all: bool
    ) -> AsyncGenerator[bytes, None]:
        """Forward server-sent events to the browser for as long as the session is valid and the
        user may see them.
        """
        check_at = self._clock.seconds() + CHECK_SECONDS
        async with aclosing(frames):
            async for frame in frames:
                if self._clock.seconds() >= check_at and await self._poller.has_leader():
                    try:
                        user = await self._users.user(request)
                        if reads_all and not await self._reads_all(user, request):
                            return  # the page reconnects, and then gets no events
                    except (HttpError, NotPermitted):
                        yield b"event: ended\ndata:\n\n"
                        return
                    except GridError:
                        pass  # the session cannot be checked now, so keep it
                    check_at = self._clock.seconds() + CHECK_SECONDS
                yield frame


def _require_same_origin(request: Request) -> None:
    """Reject cross-site requests, to which browsers also attach cookies and certificates (CSRF).

    :raises HttpError: 403 if the request comes from another site. Requests without origin headers
        pass, because they do not come from browsers.
    """
    site = request.headers.get("sec-fetch-site")
    if site is not None:
        is_own = site in ("same-origin", "none")  # none: the user typed the URL
    else:
        origin = request.headers.get("origin")
        is_own = origin is None or origin.partition("://")[2] == request.headers.get("host")
    if not is_own:
        raise HttpError(403, "cross-site requests are not allowed; open the web page directly")

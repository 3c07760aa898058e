"""The page for people, at ``/``: who is let in, and who answers what it asks.

What the page asks is below ``/page/`` and for the page alone: it may change with every release.
Programs use ``/files/``.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Mapping
from contextlib import aclosing
from dataclasses import replace

from filegrid.client import GridClient
from filegrid.errors import GridError, NotPermitted, Unavailable
from filegrid.gateway import options
from filegrid.gateway.files import TOP, Files
from filegrid.gateway.latencies import Latencies
from filegrid.gateway.page.access import Access
from filegrid.gateway.page.assets import read_parts
from filegrid.gateway.page.folders import Folders
from filegrid.gateway.page.json_api import OWN, asked_texts, told
from filegrid.gateway.page.operations import Operating
from filegrid.gateway.page.sessions import User, Users
from filegrid.gateway.page.status_cache import Lookout
from filegrid.gateway.page.uploads import Pieces
from filegrid.gateway.status_request import Glance
from filegrid.http.messages import Answer, Handler, HttpError, Request
from filegrid.net.pki.authority import Authority

CHECK_SECONDS = 60.0
"""Between two looks whether the session of a page that stays open is still good."""

_WITH_PATH = frozenset({"list", "about"})


class Page:
    """:param client: asks what came to pass, and `glance` how the grid is, for all.
    :param latencies: of the gateway, where there is one.
    :param authority: and `gateway`: as :class:`.access.Access` has them.
    """

    def __init__(
        self,
        client: GridClient,
        users: Users,
        glance: Glance,
        latencies: Latencies | None = None,
        authority: Authority | None = None,
        gateway: str = "",
    ) -> None:
        self._users = users
        self._glance = glance
        self._clock = client.runtime.clock
        self._files = Files(users.client_for)
        self._parts = read_parts()
        self.lookout = Lookout(client, glance, latencies)
        self._asked: Mapping[tuple[str, str], Handler] = {
            ("GET", "session"): self._say_user,
            ("POST", "session"): self._log_in,
            ("DELETE", "session"): self._log_out,
            ("GET", "live"): self._follow,
            **Folders(users.client_for).handlers,
            **Pieces(users.client_for).handlers,
            **Access(users, authority, gateway).handlers,
            **Operating(users.client_for).handlers,
        }

    async def answer(self, request: Request) -> Answer:
        """:raises HttpError, GridError: why it is not done."""
        name = request.path.removeprefix(b"/page").removeprefix(b"/").decode("latin-1")
        if name in self._parts or not name:
            return self._parts[name or "index.html"].answer(request)
        _need_own_page(request)
        first, _, rest = name.partition("/")
        if first == "files":
            inner = replace(request, target=TOP + request.target.removeprefix(b"/page/files"))
            answer = await self._files.answer(inner)
            headers = [*answer.headers, *OWN, ("Cache-Control", "no-cache")]
            return replace(answer, headers=headers)
        handler = self._asked.get((request.method, first))
        if handler is None or (rest and first not in _WITH_PATH):
            raise HttpError(404, "nothing is here; the page is at /, files are below /files/")
        if first != "list":  # which reads its own parameters
            options.parameters(request)
        if request.method != "GET":
            options.check_write(request.headers)
            options.reject_conditions(
                request.headers, *options.CONDITIONS, reason="conditions apply only to /files"
            )
        return await handler(request)

    # Who it is

    async def _say_user(self, request: Request) -> Answer:
        user = await self._users.user(request)
        return told({**user._asdict(), "grants": await self._grants_of(user, request)})

    async def _grants_of(self, user: User, request: Request) -> list[dict[str, str]] | None:
        """What he may do where; None where that is all everywhere. The page shows its buttons by
        that, and the heads decide.

        :raises Unavailable: while no head leads.
        """
        if user.is_operator:
            return None
        client = await self._users.client_for(request)
        status = await self._glance.status()
        if status is None or status["leader"] is None:  # and nobody knows what is granted
            raise Unavailable("no head leads, so nothing can be changed")
        if status["rights"]["open"]:
            return None
        try:
            own = [one for one in await client.grants() if one.who in (user.name, "*")]
        except NotPermitted:  # he may know of no folder, not even the topmost
            return []
        return [{"path": one.path, "level": one.level} for one in own]

    async def _log_in(self, request: Request) -> Answer:
        access_key, secret_key = await asked_texts(request, "access_key", "secret_key")
        cookie = await self._users.begin(access_key, secret_key)
        return Answer(status=204, headers=[("Set-Cookie", cookie)])

    async def _log_out(self, request: Request) -> Answer:
        return Answer(status=204, headers=[("Set-Cookie", self._users.end())])

    # How the grid is, for as long as the page is open

    async def _follow(self, request: Request) -> Answer:
        reads_all = await self._reads_all(await self._users.user(request), request)
        frames = self.lookout.frames(with_events=reads_all)
        headers = [("Content-Type", "text/event-stream"), ("Cache-Control", "no-store"), *OWN]
        return Answer(headers=headers, body=self._while_known(request, frames, reads_all))

    async def _reads_all(self, user: User, request: Request) -> bool:
        """Events tell of everybody's files, and are for those who may read all of them."""
        grants = await self._grants_of(user, request)
        return grants is None or any(one["path"] == "/" for one in grants)

    async def _while_known(
        self, request: Request, frames: AsyncGenerator[bytes, None], reads_all: bool
    ) -> AsyncGenerator[bytes, None]:
        """For as long as the session is good, and he may know what he is told."""
        check_at = self._clock.seconds() + CHECK_SECONDS
        async with aclosing(frames):
            async for frame in frames:
                if self._clock.seconds() >= check_at and await self._glance.has_leader():
                    try:
                        user = await self._users.user(request)
                        if reads_all and not await self._reads_all(user, request):
                            return  # the page asks again by itself, and is told less
                    except (HttpError, NotPermitted):
                        yield b"event: ended\ndata:\n\n"
                        return
                    except GridError:
                        pass  # nobody can say that he is not known
                    check_at = self._clock.seconds() + CHECK_SECONDS
                yield frame


def _need_own_page(request: Request) -> None:
    """Browsers add cookies and certificates to what other sites make them ask, too.

    :raises HttpError: 403 where this comes from another site. Programs other than browsers say
        nothing of it, and add nothing on their own.
    """
    site = request.headers.get("sec-fetch-site")
    if site is not None:
        is_own = site in ("same-origin", "none")  # none: he typed the address himself
    else:
        origin = request.headers.get("origin")
        is_own = origin is None or origin.partition("://")[2] == request.headers.get("host")
    if not is_own:
        raise HttpError(403, "another site asked for this; open the page itself")

"""The asynchronous client API: grid operations as coroutines on the Twisted reactor."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from copy import copy
from dataclasses import replace
from datetime import datetime
from typing import TYPE_CHECKING, Any

from filegrid.client.admin.accounts import Accounts
from filegrid.client.core.awake_clock import AwakeClock
from filegrid.client.core.tracing import traced
from filegrid.client.file_client import FileClient
from filegrid.client.file_client import Mode as Mode
from filegrid.client.rpc.key_session import KeySession
from filegrid.client.rpc.session import CLOSE_SECONDS, Session
from filegrid.client.servers.backoff import ServerBackoff
from filegrid.client.servers.context import ClientContext
from filegrid.client.servers.digest_cache import DigestCache
from filegrid.client.servers.proximity import Proximity
from filegrid.client.servers.short_circuit import ShortCircuit
from filegrid.config.client import find_client_config, load_client
from filegrid.config.known_heads import KnownHeads
from filegrid.errors import GridError, InvalidRequest, WrongGrid
from filegrid.model import Address, Identity
from filegrid.net.certificate_renewal import Renewal, renews_itself
from filegrid.net.pki.credentials import Credentials
from filegrid.net.reactor import end_runtime, make_runtime
from filegrid.net.rpc.dial import CONNECT_SECONDS, DataPool
from filegrid.protocol.hello import hello_of
from filegrid.protocol.wire.joining_pb2 import Renew, Renewed
from filegrid.runtime import Runtime

if TYPE_CHECKING:
    from filegrid.client.sync.transfer import Synced

TIMEOUT_SECONDS = 30.0


@traced
class GridClient(FileClient):
    """An asynchronous client of a grid; get one from :meth:`connect`.

    Paths are absolute grid paths, given as strings or :mod:`pathlib` objects. An operation that
    makes no progress for `timeout_seconds` raises :class:`~filegrid.errors.Unavailable`, or
    :class:`~filegrid.errors.OutcomeUnknown` if a change may have been applied. Every operation can
    be cancelled.

    :ivar accounts: the operations on certificates and access keys, for operators.
    :ivar identity: the identity in this client's certificate.
    """

    def __init__(
        self,
        runtime: Runtime,
        identity: Identity,
        heads: Sequence[Address],
        *,
        timeout_seconds: float = TIMEOUT_SECONDS,
        rack: str = "",
    ) -> None:
        self.identity = identity
        self._clock = AwakeClock(runtime.clock)
        self._clock.start()
        elapsed_seconds = runtime.clock.seconds
        runtime = replace(runtime, clock=self._clock)
        connect_seconds = min(CONNECT_SECONDS, timeout_seconds)
        pool = DataPool(runtime, lambda: hello_of(identity), connect_seconds)
        digests = DigestCache()
        self.context = ClientContext(
            runtime=runtime,
            session=Session(runtime, identity, heads, timeout_seconds, elapsed_seconds),
            pool=pool,
            digests=digests,
            proximity=Proximity(runtime.clock, rack),
            short_circuit=ShortCircuit(runtime, pool, digests),
            unreadable=ServerBackoff(runtime.clock),
            unwritable=ServerBackoff(runtime.clock),
        )
        self.accounts = Accounts(self.context.session)
        self.certificate_expires_at: datetime | None = None
        self._owns_runtime = False
        self._renewal: Renewal | None = None
        self.context.session.start()

    @property
    def access(self) -> ClientContext:
        """The earlier name of :attr:`context`."""
        return self.context

    def limit_spool(self, max_bytes: int) -> None:
        """Limit the unsent data of all streamed uploads to `max_bytes` of memory.

        Their temporary files are then limited to half of the free temporary space.
        """
        self.context.spool.bound(max_bytes)

    async def renew_certificate(self, request: Renew) -> Renewed:
        """Ask the heads for a new certificate, for a service that manages its own credentials."""
        return await self.context.session.call(request, Renewed)

    @classmethod
    async def connect(
        cls,
        reactor: Any,
        config: str | os.PathLike[str] | None = None,
        *,
        timeout_seconds: float | None = None,
    ) -> GridClient:
        """Connect to a grid and return an asynchronous client.

        For example::

            client = await GridClient.connect(reactor, "grid.toml")
            try:
                print(await client.read_bytes("/lab/note.txt"))
            finally:
                await client.close()

        :param reactor: the Twisted reactor to run on.
        :param config: the path of the configuration file; None searches the same places as the
            `filegrid` command.
        :param timeout_seconds: how long each operation waits without progress. None uses the
            configured value, which defaults to 30.
        :raises NoSuchPath: if no configuration file is found.
        :raises NotPermitted: if the configured credentials cannot be used.
        :raises WrongGrid: if the configuration and the certificate belong to different grids.
        """
        if timeout_seconds is not None and timeout_seconds <= 0:
            raise InvalidRequest("timeout_seconds must be greater than 0", f"{timeout_seconds:g}")
        file = find_client_config(os.fspath(config) if config is not None else None, os.environ)
        settings = load_client(file)
        credentials = Credentials(settings.tls.certificate, settings.tls.authority)
        if settings.grid.id != credentials.identity.grid_id:
            raise WrongGrid(
                f"the configuration is for grid {settings.grid.id}, but the certificate is for "
                f"grid {credentials.identity.grid_id}",
                str(file),
                advice="use a configuration and a certificate of the same grid",
            )
        known_heads = KnownHeads.beside(file, settings.grid.id)
        runtime = replace(make_runtime(reactor, credentials), known_heads=known_heads)
        client = cls(
            runtime,
            credentials.identity,
            settings.grid.heads,
            timeout_seconds=(
                settings.client.timeout_seconds if timeout_seconds is None else timeout_seconds
            ),
            rack=settings.client.rack,
        )
        client._owns_runtime = True
        client.certificate_expires_at = credentials.expires_at
        if renews_itself(credentials, runtime.clock.seconds()):
            client._renewal = Renewal(
                runtime, credentials, lambda request: client.context.session.call(request, Renewed)
            )
            client._renewal.start()
        return client

    def acting_for(self, access_key: str) -> GridClient:
        """Return a client that has the permissions of an access key.

        Gateways use this, because their own certificate gives no access to files. The new client
        shares this one's connections and session, so it is cheap to create. Closing it fails only
        its own operations.

        :param access_key: the id of the access key.
        """
        client = copy(self)
        client.context = self.context.acting_for(access_key)
        client.accounts = Accounts(client.context.session)
        return client

    async def close(self) -> None:
        """Close the session and the connections. Operations in flight fail.

        No timer or connection is left on the reactor.
        """
        if isinstance(self.context.session, KeySession):
            await self.context.close_queues()
            await self.context.session.close()
            return
        if self._renewal is not None:
            await self._renewal.stop(CLOSE_SECONDS)
        await self.context.close()
        self._clock.stop()
        if self._owns_runtime:
            self._owns_runtime = False
            await end_runtime(self.context.runtime)

    async def sync(
        self,
        source: str | os.PathLike[str],
        target: str | os.PathLike[str],
        *,
        delete: bool = False,
        dry_run: bool = False,
        checksum: bool = False,
        exclude: Sequence[str] = (),
        update: bool = False,
        backup_dir: str | os.PathLike[str] | None = None,
        max_delete: int | None = None,
        failed: Callable[[GridError], None] | None = None,
    ) -> Synced:
        """Synchronize the folder `target` with the folder `source`, transferring only what differs.

        One folder is local; the other is in the grid and is written as ``grid:/path``. Permissions,
        modification times, symbolic links and hard links are preserved. For example::

            await client.sync("photos", "grid:/backup/photos", exclude=["*.tmp"])

        :param source: the folder to read.
        :param target: the folder to update.
        :param delete: delete entries that `source` does not have, but only if all of `source` could
            be read.
        :param dry_run: change nothing, and count what would be done.
        :param checksum: compare digests even if size and modification time match.
        :param exclude: rsync-style patterns of paths to skip.
        :param update: skip files that are newer in `target`.
        :param backup_dir: keep replaced and deleted files in this folder, on the same side as
            `target`. A relative path starts at `target`.
        :param max_delete: delete at most this many files, links and folders; more is a failure.
        :param failed: called with the error of each file that could not be transferred, while the
            others continue. If it is None, the first such error is raised at the end.
        :returns: a :class:`Synced` summary of what was done.
        """
        from filegrid.client.sync.run import sync_all  # most commands do not need it

        return await sync_all(
            self,
            source,
            target,
            failed,
            delete=delete,
            dry_run=dry_run,
            checksum=checksum,
            exclude=exclude,
            update=update,
            backup_dir=backup_dir,
            max_delete=max_delete,
        )

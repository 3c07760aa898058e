"""Value types shared by all components: ids, digests, chunks, addresses and identities."""

from __future__ import annotations

import ipaddress
import re
import struct
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, IntEnum
from typing import NamedTuple, NewType

from blake3 import blake3

from filegrid.errors import InvalidRequest, NotPermitted
from filegrid.paths import MAX_FOUND_PATH_BYTES as MAX_FOUND_PATH_BYTES
from filegrid.paths import MAX_NAME_BYTES as MAX_NAME_BYTES
from filegrid.paths import MAX_PATH_BYTES as MAX_PATH_BYTES
from filegrid.paths import join_path as join_path
from filegrid.paths import split_path as split_path
from filegrid.protocol.wire import values_pb2 as wire

ChunkId = NewType("ChunkId", bytes)
"""A 16-byte chunk id: the creating session's id and a number unique in it, both big-endian."""

ContentId = NewType("ContentId", bytes)
"""The id of one version of a file's contents. It has the form of a chunk id, and uses the same
counter.
"""

SessionId = NewType("SessionId", int)
Digest = NewType("Digest", bytes)
Epoch = NewType("Epoch", int)

BLOCK_BYTES = 64 * 1024
"""The size that one block digest covers, and therefore the smallest verified read."""

MAX_INLINE_BYTES = 32 * 1024
"""The maximum size of an inline file. It is below the minimum chunk size."""

MAX_NARROW_BYTES = 16 * 1024
"""The largest input that :func:`hash_into` splits into 1 KiB pieces to avoid AVX-512. Hashing this
much takes about 40 µs.
"""

_NARROW_BYTES = 1024

DIGEST_BYTES = 32
CHUNK_ID_BYTES = 16
DEFAULT_CHUNK_BYTES = 64 * 1024 * 1024

MAX_CHUNK_BYTES = 4 * 1024**3
"""The maximum chunk size. Repair copies whole chunks, and a larger one would take minutes."""


MAX_REPLICATION = 16
"""The maximum number of replicas. More would add no safety, and every write waits for all."""

CRITICAL_FACTOR = 4
"""How much faster chunks with only one replica left are re-replicated than other chunks."""

_MIN_BARE_PORT = 1024
"""The lowest port that is accepted after an IPv6 address without brackets."""

_ID = struct.Struct(">QQ")


def unique_id(session: SessionId, number: int) -> bytes:
    """Build a 16-byte chunk id or content id (the id of one version of a file's contents) from a
    client session's id and a sequence number that is unique in that session.
    """
    return _ID.pack(session, number)


def session_of(unique: bytes) -> SessionId:
    """Return the id of the client session that created a chunk id or content id."""
    return SessionId(_ID.unpack(unique)[0])


def number_of(unique: bytes) -> int:
    """Return the second half of a chunk id or content id: the sequence number that distinguishes it
    from the other ids that the same client session created.
    """
    number: int = _ID.unpack(unique)[1]
    return number


class ChunkLayout(Enum):
    """The form in which a chunk of a file is stored: whole on chunk servers, in several pieces on
    chunk servers, or inline with the metadata.
    """

    STORED = "stored"
    """On chunk servers, under the chunk's own id."""
    INLINE = "inline"
    """At the heads, as inline data (:mod:`filegrid.head.inline`)."""
    EXTENTS = "extents"
    """On chunk servers, as a sequence of extents that are stored chunks themselves."""


class Chunk(NamedTuple):
    """An immutable sequence of bytes, described by its id, length and digest."""

    id: ChunkId
    length: int
    digest: Digest
    parts: tuple[Extent, ...] = ()
    """The extents of a file chunk that is stored in pieces. Such a chunk has no id (see decision
    0002 in docs/decisions). A chunk with neither an id nor extents is inline data.
    """

    @property
    def layout(self) -> ChunkLayout:
        """How this chunk is stored: whole, in pieces (extents), or inline with the metadata. Only a
        chunk that is stored whole has an id.
        """
        if self.id:
            return ChunkLayout.STORED
        return ChunkLayout.EXTENTS if self.parts else ChunkLayout.INLINE

    @property
    def stored(self) -> tuple[Chunk, ...]:
        """The chunks on chunk servers that hold this chunk's data: the chunk itself, the pieces
        (extents) that it consists of, or none if the data is inline with the metadata.
        """
        match self.layout:
            case ChunkLayout.STORED:
                return (self,)
            case ChunkLayout.EXTENTS:
                return tuple(part.chunk for part in self.parts)
            case ChunkLayout.INLINE:
                return ()

    def to_wire(self) -> wire.ChunkRef:
        return wire.ChunkRef(id=self.id, length=self.length, digest=self.digest)

    @classmethod
    def from_wire(cls, ref: wire.ChunkRef) -> Chunk:
        """Decode a chunk reference.

        :raises InvalidRequest: if the id or the digest has the wrong length.
        """
        chunk_id, digest = ref.id, ref.digest
        if len(chunk_id) != CHUNK_ID_BYTES or len(digest) != DIGEST_BYTES:
            raise InvalidRequest("the chunk reference has a malformed id or digest", chunk_id.hex())
        return cls(ChunkId(chunk_id), ref.length, Digest(digest))


class Extent(NamedTuple):
    """One piece of a file's chunk that is stored in pieces, as after an append. The piece is itself
    a chunk on chunk servers, with its own id.

    :ivar start: the offset in the file's chunk, a multiple of 64 KiB. The extent is valid up to the
        start of the next one. The first extent may start before the file's chunk does.
    """

    start: int
    chunk: Chunk


def extent_ends(starts: Sequence[int], length: int) -> list[int]:
    """Return the end offset of each piece (extent) of a chunk of `length` bytes, given their start
    offsets. Each ends where the next starts.
    """
    return [*starts, length][1:]


def digest_over(digests: Iterable[bytes]) -> Digest:
    """Combine block digests into a chunk digest, or chunk digests into a file digest."""
    joined = b"".join(digests)
    return Digest(blake3(joined).digest()) if joined else _EMPTY_DIGEST


_EMPTY_DIGEST = Digest(blake3(b"").digest())  # also the digest of an empty file
_EMPTY_BLOCK_DIGEST = digest_over([_EMPTY_DIGEST])


def digest_of(data: bytes | memoryview) -> Digest:
    """Return the chunk digest of data that fits in one 64 KiB block."""
    return digests_of(data)[0]


def digests_of(data: bytes | memoryview, *, among_many: bool = False) -> tuple[Digest, Digest]:
    """Return the chunk digest and the file digest of data that fits in one 64 KiB block. The first
    is the hash of the block's hash, and the second is the hash of the first.

    :param among_many: whether the caller hashes many inputs in a row, which makes AVX-512
        instructions worthwhile: see :func:`hash_into`.
    """
    if not data:
        return _EMPTY_BLOCK_DIGEST, _EMPTY_DIGEST  # an empty file has no chunk
    hasher = blake3()  # reused: creating a hasher takes longer than hashing a digest
    if among_many:
        hasher.update(data)
    else:
        hash_into(hasher, data)
    block = hasher.digest()
    hasher.reset()
    chunk = hasher.update(block).digest()
    hasher.reset()
    return Digest(chunk), Digest(hasher.update(chunk).digest())


def hash_into(hasher: blake3, data: bytes | memoryview) -> None:
    """Add data to a hasher, avoiding AVX-512 for small inputs.

    BLAKE3 uses the widest available instructions for inputs above 1 KiB. After AVX-512
    instructions, many processors run 20% slower for almost a millisecond, which costs more than it
    saves.
    """
    if len(data) > MAX_NARROW_BYTES:
        hasher.update(data)
        return
    view = memoryview(data)
    for start in range(0, len(view), _NARROW_BYTES):
        hasher.update(view[start : start + _NARROW_BYTES])


def blocks_in(length: int) -> int:
    """Return the number of 64 KiB blocks in a chunk of `length` bytes, counting a partial last
    block.
    """
    return -(-length // BLOCK_BYTES)


UPLOADS = ".s3-uploads"
"""The name of the folders that hold multipart uploads, each in a subfolder of its own."""
INITIATOR = "s3:initiator"
"""The metadata key, on a multipart upload's folder, under which the head records the user who
started the upload.
"""

MAX_METADATA_BYTES = 8 * 1024
"""The maximum total size of a file's metadata keys and values. A listing carries 1,000 files."""

MAX_TYPE_BYTES = 255

_CONTROLS = frozenset(map(chr, (*range(32), *range(127, 160))))


def check_metadata(content_type: str, metadata: Mapping[str, str], path: str) -> None:
    """Check that a content type and user metadata can be stored and sent as HTTP headers.

    :param path: the file's path, for the error message.
    :raises InvalidRequest: if they cannot.
    """
    texts = [content_type, *metadata, *metadata.values()]
    try:
        size = sum(len(text.encode()) for text in texts[1:])
        type_bytes = len(content_type.encode())
    except UnicodeEncodeError:
        raise InvalidRequest("metadata and content types must be valid UTF-8", path) from None
    if type_bytes > MAX_TYPE_BYTES:
        raise InvalidRequest(f"the content type is longer than {MAX_TYPE_BYTES} bytes", path)
    if size > MAX_METADATA_BYTES:
        raise InvalidRequest(
            f"the metadata is too large ({size} bytes; the limit is {MAX_METADATA_BYTES})", path
        )
    if "" in metadata:
        raise InvalidRequest("a metadata key must not be empty", path)
    if any(not _CONTROLS.isdisjoint(text) for text in texts):
        raise InvalidRequest("metadata and content types must not contain control characters", path)


MAX_RECOVERY_ATTRIBUTES_BYTES = 1024
"""The maximum size of the file attributes that are recorded in a file's first chunk for disaster
recovery. They share 8 KiB with the file's path.
"""


def recovery_attributes(attributes: wire.Attributes) -> wire.Attributes:
    """Return the file attributes to record in a file's first chunk, from which they are recovered
    if all heads are lost. User metadata is dropped if they are too large.
    """
    recorded = wire.Attributes()
    recorded.CopyFrom(attributes)
    if recorded.ByteSize() > MAX_RECOVERY_ATTRIBUTES_BYTES:
        recorded.ClearField("metadata")
    return recorded


@dataclass(frozen=True, slots=True)
class Address:
    """The host and port of a node."""

    host: str
    port: int

    @classmethod
    def parse(cls, text: str) -> Address:
        """Parse ``host:port`` or ``[v6]:port``.

        :raises InvalidRequest: if the text has neither form.
        """
        host, colon, port = text.rpartition(":")
        if ":" in host and not host.startswith("["):
            _check_unbracketed_ipv6(text, host, port)
        host = host.removeprefix("[").removesuffix("]")
        if not colon or not host or not port.isascii() or not port.isdigit() or int(port) > 65535:
            raise InvalidRequest("expected an address of the form HOST:PORT", text or "''")
        return cls(host, int(port))

    def is_same(self, other: Address) -> bool:
        """Return whether two addresses match without a DNS lookup. All loopback hosts count as the
        same host.
        """
        return self.port == other.port and _canonical_host(self.host) == _canonical_host(other.host)

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def _check_unbracketed_ipv6(text: str, host: str, port: str) -> None:
    """Check an IPv6 address without brackets, whose last group could be mistaken for a port.

    It is accepted if the host is a complete IPv6 address and the port is at least 1024.

    :raises InvalidRequest: if the text is ambiguous.
    """
    try:
        ipaddress.IPv6Address(host)
        clear = int(port) >= _MIN_BARE_PORT
    except ValueError:
        clear = False
    if not clear:
        raise InvalidRequest(
            "expected an address of the form HOST:PORT",
            text,
            advice=f"write an IPv6 address as [{text}]:PORT",
        )


def _canonical_host(host: str) -> str:
    return "localhost" if host == "::1" or host.startswith("127.") else host.lower()


@dataclass(frozen=True, slots=True)
class Peer:
    """The name and address of a configured node."""

    name: str
    address: Address

    @classmethod
    def parse(cls, text: str) -> Peer:
        """Parse ``name=host:port``.

        :raises InvalidRequest: if the text does not have this form.
        """
        name, equals, address = text.partition("=")
        if not equals or not name:
            raise InvalidRequest("expected a peer of the form NAME=HOST:PORT", text or "''")
        return cls(name, Address.parse(address))

    def __str__(self) -> str:
        return f"{self.name}={self.address}"


class Role(str, Enum):
    """The role in a certificate, which determines the requests that its holder may make."""

    HEAD = "head"
    CHUNK = "chunk"
    HEALTH = "health"
    CLIENT = "client"
    OPERATOR = "operator"
    GATEWAY = "gateway"
    """A client that acts only on behalf of users who present an access key."""
    INVITED = "invited"
    """The holder of an invitation, who may request one certificate of another role."""


HOLDERS = frozenset(Role) - {Role.INVITED}
"""The roles of permanent members of a grid."""
HEADS = frozenset({Role.HEAD})
CHUNK_SERVERS = frozenset({Role.CHUNK})
HEALTH_NODES = frozenset({Role.HEALTH})
CLIENTS = frozenset({Role.CLIENT, Role.OPERATOR, Role.GATEWAY})
GATEWAYS = frozenset({Role.GATEWAY})
USERS = CLIENTS - GATEWAYS
"""The roles of people and programs, as opposed to services."""
OPERATORS = frozenset({Role.OPERATOR, Role.HEAD})
"""The roles that may make operator requests. Heads are included because they forward them."""


class Right(IntEnum):
    """A permission on a folder and everything below it. Each includes the lower ones. The values
    are those of wire.Right.
    """

    NONE = wire.RIGHT_NONE
    READ = wire.RIGHT_READ
    ADD = wire.RIGHT_ADD
    """Create files and folders, but not replace, append to, move or remove existing ones."""
    CHANGE = wire.RIGHT_CHANGE
    MANAGE = wire.RIGHT_MANAGE
    """Grant permissions to others."""

    def __str__(self) -> str:
        return self.name.lower()


GRID_ID = re.compile(r"[a-z0-9-]{1,64}")
_NODE_NAME = re.compile(r"[A-Za-z0-9._-]{1,64}")
_HOLDER = re.compile(
    rf"filegrid://(?P<grid>{GRID_ID.pattern})"
    rf"/(?P<role>{'|'.join(role.value for role in Role)})/(?P<name>{_NODE_NAME.pattern})"
)


def is_node_name(name: str) -> bool:
    """Return whether `name` is a valid node name. Node names are used as file and folder names."""
    return _NODE_NAME.fullmatch(name) is not None and name not in (".", "..")


@dataclass(frozen=True, slots=True)
class Identity:
    """The identity that a certificate asserts.

    :ivar valid_from: the start of the certificate's validity, in seconds since 1970. It
        distinguishes old certificates from new ones and is ignored in comparisons.
    """

    grid_id: str
    role: Role
    name: str
    valid_from: int = field(default=0, compare=False)

    @classmethod
    def from_uris(cls, uris: Sequence[str], valid_from: int) -> Identity:
        """Build an identity from the URIs in a certificate.

        :raises NotPermitted: unless the URIs name exactly one role in a grid.
        """
        if len(uris) != 1:
            raise NotPermitted(
                f"the certificate names {len(uris)} grid roles; exactly one is required"
            )
        found = _HOLDER.fullmatch(uris[0])
        if found is None or not is_node_name(found["name"]):
            raise NotPermitted("the certificate does not name a valid grid role", uris[0])
        return cls(found["grid"], Role(found["role"]), found["name"], valid_from)

    def __str__(self) -> str:
        return f"{self.role.value} {self.name}"


def rack_distance(rack: str, other: str) -> int:
    """Return the distance between two rack paths such as ``dc1/r2``: the number of steps up to
    their common ancestor, or 0 if they are equal.
    """
    one, two = rack.split("/"), other.split("/")
    shared = 0
    for here, there in zip(one, two, strict=False):
        if here != there:
            break
        shared += 1
    return max(len(one), len(two)) - shared

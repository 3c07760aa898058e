"""The values that everybody speaks of: ids, digests, paths, addresses, identities."""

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
"""16 bytes: the session that made it and a number unique within the session, both big-endian."""

ContentId = NewType("ContentId", bytes)
"""Names one version of a file's contents; of the form, and from the numbers, of chunk ids."""

SessionId = NewType("SessionId", int)
Digest = NewType("Digest", bytes)
Epoch = NewType("Epoch", int)

BLOCK_BYTES = 64 * 1024
"""What one block digest covers, and so the least that a verified read touches."""

MAX_INLINE_BYTES = 32 * 1024
"""Of contents that may come with their names: shorter than any chunk that another one follows."""

MAX_NARROW_BYTES = 16 * 1024
"""Hashed in small pieces, which takes some 40 microseconds; of more it would take too long."""

_NARROW_BYTES = 1024

DIGEST_BYTES = 32
CHUNK_ID_BYTES = 16
DEFAULT_CHUNK_BYTES = 64 * 1024 * 1024

MAX_CHUNK_BYTES = 4 * 1024**3
"""A repair copies whole chunks: above this one copy takes minutes on a common network."""


MAX_REPLICATION = 16
"""More copies than this protect from nothing that these do not, and every write waits for all."""

CRITICAL_FACTOR = 4
"""How much faster chunks on their last replica are made anew than others."""

_MIN_BARE_PORT = 1024
"""Behind an IPv6 address without brackets."""

_ID = struct.Struct(">QQ")


def unique_id(session: SessionId, number: int) -> bytes:
    """The id of the chunk or content that `session` made with `number`."""
    return _ID.pack(session, number)


def session_of(unique: bytes) -> SessionId:
    """The session that made this chunk or content id."""
    return SessionId(_ID.unpack(unique)[0])


def number_of(unique: bytes) -> int:
    """With which number its session made this chunk or content id."""
    number: int = _ID.unpack(unique)[1]
    return number


class ChunkLayout(Enum):
    """The form in which a chunk of a file is stored."""

    STORED = "stored"
    """On chunk servers, under the chunk's own id."""
    INLINE = "inline"
    """At the heads, as inline data (:mod:`filegrid.head.inline`)."""
    EXTENTS = "extents"
    """On chunk servers, as a sequence of extents that are stored chunks themselves."""


class Chunk(NamedTuple):
    """A sealed run of bytes: what it is called, how long it is, what it must hash to."""

    id: ChunkId
    length: int
    digest: Digest
    parts: tuple[Part, ...] = ()
    """Of a chunk of a file that is stored in several; it has no id then. See
    docs/decisions/0002-a-chunk-may-be-made-of-parts.md. One without either is with its name at the
    heads: :mod:`filegrid.head.state.inline`."""

    @property
    def layout(self) -> ChunkLayout:
        """The chunk's layout. Only a stored chunk has an id."""
        if self.id:
            return ChunkLayout.STORED
        return ChunkLayout.EXTENTS if self.parts else ChunkLayout.INLINE

    @property
    def stored(self) -> tuple[Chunk, ...]:
        """What lies on chunk servers: itself, or its parts; nothing while the heads have it."""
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
        """:raises InvalidRequest: where the id or the digest has not its length."""
        chunk_id, digest = ref.id, ref.digest
        if len(chunk_id) != CHUNK_ID_BYTES or len(digest) != DIGEST_BYTES:
            raise InvalidRequest("a chunk reference with a malformed id or digest", chunk_id.hex())
        return cls(ChunkId(chunk_id), ref.length, Digest(digest))


class Part(NamedTuple):
    """A stored chunk that has some of the bytes of a file's chunk.

    :ivar start: where it begins there, a multiple of 64 KiB. It counts up to where the next part
        begins. The first may begin before the file's chunk does.
    """

    start: int
    chunk: Chunk


def part_ends(starts: Sequence[int], length: int) -> list[int]:
    """Up to where each part of a chunk of `length` bytes counts."""
    return [*starts, length][1:]


def digest_over(digests: Iterable[bytes]) -> Digest:
    """BLAKE3 over digests: of a chunk from its blocks', of a file from its chunks'."""
    joined = b"".join(digests)
    return Digest(blake3(joined).digest()) if joined else _OF_NOTHING


_OF_NOTHING = Digest(blake3(b"").digest())  # as of each empty file
_OF_EMPTY_BLOCK = digest_over([_OF_NOTHING])


def digest_of(data: bytes | memoryview) -> Digest:
    """Of a chunk that is no longer than a block."""
    return digests_of(data)[0]


def digests_of(data: bytes | memoryview, *, among_many: bool = False) -> tuple[Digest, Digest]:
    """Of a chunk that is no longer than a block, and of the file that has these bytes alone.

    :param among_many: whether others are hashed right before or after it. Together they are not
        little: see :func:`hash_into`.
    """
    if not data:
        return _OF_EMPTY_BLOCK, _OF_NOTHING  # an empty file has no chunk
    hasher = blake3()  # one for all three: to make it takes longer than to hash a digest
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
    """Add to what is hashed, and leave the processor as quick as it was where that is little.

    BLAKE3 hashes more than 1 KiB at once with the widest instructions there are. After AVX-512 many
    processors are slower by a fifth for most of a millisecond, which costs more than it saved.
    """
    if len(data) > MAX_NARROW_BYTES:
        hasher.update(data)
        return
    view = memoryview(data)
    for start in range(0, len(view), _NARROW_BYTES):
        hasher.update(view[start : start + _NARROW_BYTES])


def blocks_in(length: int) -> int:
    """How many blocks a chunk of `length` bytes has; the last may be short."""
    return -(-length // BLOCK_BYTES)


UPLOADS = ".s3-uploads"
"""The name of the folders that hold multipart uploads, each in a subfolder of its own."""
INITIATOR = "s3:initiator"
"""The metadata entry of such a subfolder in which the head records who created it."""

MAX_METADATA_BYTES = 8 * 1024
"""Of names and values together: a listing has those of a thousand files."""

MAX_TYPE_BYTES = 255

_CONTROLS = frozenset(map(chr, (*range(32), *range(127, 160))))


def check_metadata(content_type: str, metadata: Mapping[str, str], path: str) -> None:
    """What the owner of a file says of it can be kept, and travel in the headers of HTTP.

    :param path: of the file.
    :raises InvalidRequest: where it cannot.
    """
    texts = [content_type, *metadata, *metadata.values()]
    try:
        size = sum(len(text.encode()) for text in texts[1:])
        type_bytes = len(content_type.encode())
    except UnicodeEncodeError:
        raise InvalidRequest("metadata and content types are valid UTF-8", path) from None
    if type_bytes > MAX_TYPE_BYTES:
        raise InvalidRequest(f"a content type has at most {MAX_TYPE_BYTES} bytes", path)
    if size > MAX_METADATA_BYTES:
        raise InvalidRequest(f"metadata has at most {MAX_METADATA_BYTES} bytes, not {size}", path)
    if "" in metadata:
        raise InvalidRequest("metadata without a name", path)
    if any(not _CONTROLS.isdisjoint(text) for text in texts):
        raise InvalidRequest("metadata and content types have no control characters", path)


MAX_TOLD_BYTES = 1024
"""Of what a file's first chunk says of its attributes: it has a path to name, too, in 8 KiB."""


def told_of(attributes: wire.Attributes) -> wire.Attributes:
    """What a rebuild without any head is to find again."""
    told = wire.Attributes()
    told.CopyFrom(attributes)
    if told.ByteSize() > MAX_TOLD_BYTES:
        told.ClearField("metadata")
    return told


@dataclass(frozen=True, slots=True)
class Address:
    """Where a node listens."""

    host: str
    port: int

    @classmethod
    def parse(cls, text: str) -> Address:
        """From ``host:port`` or ``[v6]:port``.

        :raises InvalidRequest: where it is neither.
        """
        host, colon, port = text.rpartition(":")
        if ":" in host and not host.startswith("["):
            _check_bare(text, host, port)
        host = host.removeprefix("[").removesuffix("]")
        if not colon or not host or not port.isascii() or not port.isdigit() or int(port) > 65535:
            raise InvalidRequest("an address is HOST:PORT", text or "''")
        return cls(host, int(port))

    def is_same(self, other: Address) -> bool:
        """Whether both are one, as far as their spelling tells: localhost is 127.0.0.1."""
        return self.port == other.port and _spelled(self.host) == _spelled(other.host)

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


def _check_bare(text: str, host: str, port: str) -> None:
    """Of an IPv6 address without brackets its end may be meant, and not a port.

    One that is followed by a port which no address ends with, or hardly one, is taken as it is.

    :raises InvalidRequest: where that is not clear.
    """
    try:
        ipaddress.IPv6Address(host)
        clear = int(port) >= _MIN_BARE_PORT
    except ValueError:
        clear = False
    if not clear:
        raise InvalidRequest(
            "an address is HOST:PORT", text, advice=f"write an IPv6 address as [{text}]:PORT"
        )


def _spelled(host: str) -> str:
    return "localhost" if host == "::1" or host.startswith("127.") else host.lower()


@dataclass(frozen=True, slots=True)
class Peer:
    """A node that is known by its name before it is met."""

    name: str
    address: Address

    @classmethod
    def parse(cls, text: str) -> Peer:
        """From ``name=host:port``.

        :raises InvalidRequest: where it is not of this form.
        """
        name, equals, address = text.partition("=")
        if not equals or not name:
            raise InvalidRequest("a peer is NAME=HOST:PORT", text or "''")
        return cls(name, Address.parse(address))

    def __str__(self) -> str:
        return f"{self.name}={self.address}"


class Role(str, Enum):
    """What a certificate opens."""

    HEAD = "head"
    CHUNK = "chunk"
    HEALTH = "health"
    CLIENT = "client"
    OPERATOR = "operator"
    GATEWAY = "gateway"
    """A client that does everything for others, each with a key."""
    INVITED = "invited"
    """Who may ask for a certificate of another role, once."""


HOLDERS = frozenset(Role) - {Role.INVITED}
"""Who may belong to a grid for long."""
HEADS = frozenset({Role.HEAD})
CHUNK_SERVERS = frozenset({Role.CHUNK})
HEALTH_NODES = frozenset({Role.HEALTH})
CLIENTS = frozenset({Role.CLIENT, Role.OPERATOR, Role.GATEWAY})
GATEWAYS = frozenset({Role.GATEWAY})
USERS = CLIENTS - GATEWAYS
"""People and programs: they run no service."""
OPERATORS = frozenset({Role.OPERATOR, Role.HEAD})
"""Heads pass on what operators ask."""


class Right(IntEnum):
    """What somebody may do in a folder and all below it; each includes those before it. Values of
    wire.Right."""

    NONE = wire.RIGHT_NONE
    READ = wire.RIGHT_READ
    ADD = wire.RIGHT_ADD
    """New files and folders; nothing that is there is replaced, appended to, moved or removed."""
    CHANGE = wire.RIGHT_CHANGE
    MANAGE = wire.RIGHT_MANAGE
    """Grant all this to others."""

    def __str__(self) -> str:
        return self.name.lower()


GRID_ID = re.compile(r"[a-z0-9-]{1,64}")
_NODE_NAME = re.compile(r"[A-Za-z0-9._-]{1,64}")
_HOLDER = re.compile(
    rf"filegrid://(?P<grid>{GRID_ID.pattern})"
    rf"/(?P<role>{'|'.join(role.value for role in Role)})/(?P<name>{_NODE_NAME.pattern})"
)


def is_node_name(name: str) -> bool:
    """Names become names of files and folders."""
    return _NODE_NAME.fullmatch(name) is not None and name not in (".", "..")


@dataclass(frozen=True, slots=True)
class Identity:
    """Who a certificate says that its holder is.

    :ivar valid_from: seconds since 1970 from which on the certificate is valid; it tells old ones
        from new ones, and belongs to nobody's identity.
    """

    grid_id: str
    role: Role
    name: str
    valid_from: int = field(default=0, compare=False)

    @classmethod
    def named_by(cls, uris: Sequence[str], valid_from: int) -> Identity:
        """Of the URIs in a certificate.

        :raises NotPermitted: where they name no role in a grid, or more than one.
        """
        if len(uris) != 1:
            raise NotPermitted(f"the certificate names {len(uris)} roles in a grid, not one")
        found = _HOLDER.fullmatch(uris[0])
        if found is None or not is_node_name(found["name"]):
            raise NotPermitted("the certificate names no role in a grid", uris[0])
        return cls(found["grid"], Role(found["role"]), found["name"], valid_from)

    def __str__(self) -> str:
        return f"{self.role.value} {self.name}"


def steps_between(rack: str, other: str) -> int:
    """How many levels two racks have to go up until they meet: 0 where they are the same."""
    one, two = rack.split("/"), other.split("/")
    shared = 0
    for here, there in zip(one, two, strict=False):
        if here != there:
            break
        shared += 1
    return max(len(one), len(two)) - shared

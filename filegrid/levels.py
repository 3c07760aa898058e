"""Feature levels of the replicated log, which let heads of different releases run side by side.

The replicated log has a feature level (the *log level* of the manual), which is stored in the
metadata database and starts at 1. The leader raises it automatically with a ``RaiseLevel`` command
once every voting or joining head has announced in its HELLO that it supports the next level
(:mod:`filegrid.head.log.upgrade`). Until then, a request that needs the higher level fails with an
error that names the head to upgrade.

To add a command, or a field to an existing command:

1. Add a level to :class:`Level` with a line on what it allows, and add its release to `RELEASES`.
   Features may share a level that has not been released yet.
2. List the new message fields in `FIELDS`; a test fails if one is missing. The commit pipeline then
   rejects the command while the log level is too low. Heads also ignore fields above the level when
   they apply entries, because a client may send such fields to a leader that does not know them.
3. If there is a fallback, check the level first: ``log.level >= Level.X`` at the leader
   (:class:`filegrid.head.log.head_log.HeadLog`), or the level in the registers where commands are
   applied.
4. Never change the meaning of a field or add a value to an enum of the log. Add a field instead.
5. Store new data in a new table: see :mod:`filegrid.head.state.schema`.
"""

from __future__ import annotations

from enum import IntEnum
from functools import cache
from typing import TypeVar

from google.protobuf.descriptor import Descriptor, FieldDescriptor
from google.protobuf.message import Message

from filegrid.errors import UnsupportedVersion
from filegrid.protocol.wire import frame_pb2
from filegrid.protocol.wire import journal_pb2 as journal


class Level(IntEnum):
    """A feature level of the replicated log. Each level includes the features of the lower ones."""

    FIRST = 1
    """The commands of the first release."""
    RAISED = 2
    """The metadata database records its feature level, so that a release that does not support that
    level refuses to open the database.
    """
    PARTS = 3
    """Chunks made of extents, which make appends cheap."""
    ATTRIBUTES = 4
    """File and folder attributes: mode bits, times, links, content types and metadata."""
    RIGHTS = 5
    """Permissions and the audit log, copies that share chunks, in-place edits, and conditional
    changes.
    """
    INLINE = 6
    """Inline data: small files are committed with their metadata and flushed to chunk servers
    later.
    """
    MULTIPART = 7
    """Multipart uploads that belong to the user who started them, and are completed in one step."""


LATEST = max(Level)
"""The highest feature level of the replicated log that this release supports."""

RELEASES = {
    Level.FIRST: "0.1.0",
    Level.RAISED: "0.2.0",
    Level.PARTS: "0.2.0",
    Level.ATTRIBUTES: "0.2.0",
    Level.RIGHTS: "0.2.0",
    Level.INLINE: "0.2.0",
    Level.MULTIPART: "0.3.0",
}
"""The first release that supports each feature level."""

FIELDS = {
    "Command.raise_level": Level.FIRST,  # written only when every head supports it
    "Command.make_whole": Level.PARTS,
    "Publish.kept_bytes": Level.PARTS,
    "Publish.added": Level.PARTS,
    "Publish.whole_digest": Level.PARTS,
    "Publish.continues": Level.PARTS,
    "Command.set_attributes": Level.ATTRIBUTES,
    "MakeFolder.attributes": Level.ATTRIBUTES,
    "Publish.attributes": Level.ATTRIBUTES,
    "Command.asked_by": Level.RIGHTS,
    "Command.delegate": Level.RIGHTS,
    "Command.invite": Level.RIGHTS,
    "Command.join": Level.RIGHTS,
    "Command.copy_file": Level.RIGHTS,
    "Publish.if_version": Level.RIGHTS,
    "Publish.changed": Level.RIGHTS,
    "Publish.passing": Level.RIGHTS,
    "Rename.if_version": Level.RIGHTS,
    "Rename.if_target_version": Level.RIGHTS,
    "Remove.if_version": Level.RIGHTS,
    "Remove.if_no_file": Level.RIGHTS,
    "Remove.if_plain": Level.RIGHTS,
    "Command.set_grant": Level.RIGHTS,
    "Command.revoke": Level.RIGHTS,
    "Command.begin_ticket_period": Level.RIGHTS,
    "Command.add_key": Level.RIGHTS,
    "Command.remove_key": Level.RIGHTS,
    "Command.note_keys": Level.RIGHTS,
    "Command.add_share": Level.RIGHTS,
    "Command.remove_share": Level.RIGHTS,
    "Publish.data": Level.INLINE,
    "Publish.most_replicas": Level.INLINE,
    "Publish.data_digest": Level.INLINE,
    "Command.settle": Level.INLINE,
    "Publish.completes": Level.MULTIPART,
    "CopyFile.completes": Level.MULTIPART,
}
"""The feature level required by each log command field that was added after the first release."""

_PACKAGE = "filegrid.wire."

AnyMessage = TypeVar("AnyMessage", bound=Message)


def required_level(message: Message) -> Level:
    """Return the lowest feature level at which the replicated log may contain `message`."""
    return max(_levels(message), default=Level.FIRST)


def strip_to_level(message: AnyMessage, level: int) -> AnyMessage:
    """Return a copy of `message` without the fields that need a feature level above `level`. A
    message without such fields is returned as it is.
    """
    if level >= LATEST or required_level(message) <= level:
        return message
    earlier = type(message)()
    earlier.CopyFrom(message)
    _clear(earlier, level)
    return earlier


def check_entry_supported(entry: journal.Entry) -> None:
    """Check that this release can apply a log entry.

    :raises UnsupportedVersion: if the entry needs a newer release. Skipping the entry would make
        this head's metadata diverge from that of the other heads.
    """
    command = entry.command
    kind = command.WhichOneof("change")
    if kind is None:
        raise UnsupportedVersion(
            f"log entry {entry.index} has a command that this release does not support",
            advice="install the release that the other heads run",
        )
    if kind == "raise_level":
        check_level_supported(command.raise_level.level, command.raise_level.release)


def check_level_supported(level: int, release: str) -> None:
    """Check that this release supports a feature level of the replicated log.

    :param release: the first release that supports the level.
    :raises UnsupportedVersion: if this release does not.
    """
    if level > LATEST:
        raise UnsupportedVersion(
            f"the grid's log is at level {level}, but this release supports only up to level "
            f"{LATEST}",
            advice=f"install release {release} or later",
        )


def release_of(hello: frame_pb2.Hello | None) -> str:
    """Return the FileGrid release that a node announced in its HELLO (the first message on a
    connection), or an empty string if the node is not connected.
    """
    return (hello.release or RELEASES[Level.FIRST]) if hello is not None else ""


def supported_level(hello: frame_pb2.Hello | None) -> int:
    """Return the highest feature level of the replicated log that a head supports, according to its
    HELLO (the first message on a connection). The first release announces none, and supports level
    1.
    """
    return hello.log_level if hello is not None and hello.log_level else Level.FIRST


def _levels(message: Message) -> list[Level]:
    found: list[Level] = []
    if _has_gated_fields(message.DESCRIPTOR):
        for field, value in message.ListFields():
            found.append(_level_of(field))
            if field.message_type is not None:
                for part in value if field.is_repeated else [value]:
                    found += _levels(part)
    return found


def _clear(message: Message, level: int) -> None:
    for field, value in message.ListFields():
        if _level_of(field) > level:
            message.ClearField(field.name)
        elif field.message_type is not None and _has_gated_fields(field.message_type):
            for part in value if field.is_repeated else [value]:
                _clear(part, level)


def _level_of(field: FieldDescriptor) -> Level:
    return FIELDS.get(field.full_name.removeprefix(_PACKAGE), Level.FIRST)


@cache
def _has_gated_fields(kind: Descriptor) -> bool:
    """Return whether a message type has fields, at any depth, that need more than the first feature
    level.
    """
    return any(
        _level_of(field) > Level.FIRST
        or (field.message_type is not None and _has_gated_fields(field.message_type))
        for field in kind.fields
    )

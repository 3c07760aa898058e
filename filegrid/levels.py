"""What the heads' log may carry, level by level, so that releases can run side by side.

The log has a level, kept in the state: 1 at first. A leader raises it by itself, by a command of
its own (``RaiseLevel``), once every head that votes or is joining has told in its HELLO that it
knows the next one (:mod:`filegrid.head.log.upgrade`). What belongs to a later level is not written
before, and whoever asks for it is told which head it waits for.

To add a command, or a field to one that is there:

1. Add a level to :class:`Level`, with one line on what it allows, and its release to `RELEASES`. A
   level that no release has yet may be shared.
2. Name the new fields of the messages in `FIELDS`; a test fails where one is missing. That is all:
   the ledger refuses the command as long as the log's level is too low, and heads that apply
   entries leave out fields above it, as a client may send them to a leader that does not know them.
3. Where there is something else to do meanwhile, ask first: ``log.level >= Level.IT`` at the leader
   (:class:`filegrid.head.log.head_log.HeadLog`), ``registers.now.level`` where commands are
   applied.
4. An old field never gets a new meaning, nor an enum of the log a new value: add a field.
5. What has to be kept goes into a table of its own: `_LATER_TABLES` in
   :mod:`filegrid.head.state.schema`.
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
    """Each allows all that those before it do, and:"""

    FIRST = 1
    """What the first release writes."""
    RAISED = 2
    """States that name their level, so that no release that does not know it reads them."""
    PARTS = 3
    """Chunks of files that are made of parts: cheap appends."""
    ATTRIBUTES = 4
    """What owners say of files and folders: permissions, times, links, types, metadata."""
    RIGHTS = 5
    """Who may do what, and who did it; copies that share chunks, changes in the middle of files,
    and conditions."""
    INLINE = 6
    """Short contents that come with their names, and settle on chunk servers later."""
    MULTIPART = 7
    """Multipart uploads that belong to their initiator, and are completed in one step."""


LATEST = max(Level)
"""What this release knows."""

RELEASES = {
    Level.FIRST: "0.1.0",
    Level.RAISED: "0.2.0",
    Level.PARTS: "0.2.0",
    Level.ATTRIBUTES: "0.2.0",
    Level.RIGHTS: "0.2.0",
    Level.INLINE: "0.2.0",
    Level.MULTIPART: "0.3.0",
}
"""The first release that knows each."""

FIELDS = {
    "Command.raise_level": Level.FIRST,  # only written when all know it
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
"""The level of each field that commands of the log have got since the first release."""

_PACKAGE = "filegrid.wire."

AnyMessage = TypeVar("AnyMessage", bound=Message)


def needed(message: Message) -> Level:
    """The lowest level at which the log may carry this."""
    return max(_levels(message), default=Level.FIRST)


def as_of(message: AnyMessage, level: int) -> AnyMessage:
    """The same without the fields of later levels; the message itself where it has none."""
    if level >= LATEST or needed(message) <= level:
        return message
    earlier = type(message)()
    earlier.CopyFrom(message)
    _clear(earlier, level)
    return earlier


def need_known(entry: journal.Entry) -> None:
    """See that this release can apply an entry.

    :raises UnsupportedVersion: where only a later one can: to go on as if it had been applied would
        make the state another than everybody else's.
    """
    command = entry.command
    kind = command.WhichOneof("change")
    if kind is None:
        raise UnsupportedVersion(
            f"entry {entry.index} of the log is of a kind that this release does not know",
            advice="install the release that the other heads run",
        )
    if kind == "raise_level":
        need_level(command.raise_level.level, command.raise_level.release)


def need_level(level: int, release: str) -> None:
    """See that this release knows a level.

    :param release: the first that does.
    :raises UnsupportedVersion: where it does not.
    """
    if level > LATEST:
        raise UnsupportedVersion(
            f"the grid's log has level {level}, and this release knows {LATEST}",
            advice=f"install release {release} or a later one",
        )


def release_of(hello: frame_pb2.Hello | None) -> str:
    """What a node runs; empty where no link to it is up."""
    return (hello.release or RELEASES[Level.FIRST]) if hello is not None else ""


def known_by(hello: frame_pb2.Hello | None) -> int:
    """The latest level that a head knows; the first release says nothing of it."""
    return hello.log_level if hello is not None and hello.log_level else Level.FIRST


def _levels(message: Message) -> list[Level]:
    found: list[Level] = []
    if _has_later(message.DESCRIPTOR):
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
        elif field.message_type is not None and _has_later(field.message_type):
            for part in value if field.is_repeated else [value]:
                _clear(part, level)


def _level_of(field: FieldDescriptor) -> Level:
    return FIELDS.get(field.full_name.removeprefix(_PACKAGE), Level.FIRST)


@cache
def _has_later(kind: Descriptor) -> bool:
    """Whether such a message may have fields of later levels, at any depth."""
    return any(
        _level_of(field) > Level.FIRST
        or (field.message_type is not None and _has_later(field.message_type))
        for field in kind.fields
    )

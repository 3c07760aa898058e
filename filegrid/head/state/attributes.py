"""Validate and serialize the attributes of files and folders."""

from __future__ import annotations

from google.protobuf.unknown_fields import UnknownFieldSet

from filegrid.errors import InvalidRequest
from filegrid.head.state.nodes import NodeRow
from filegrid.model import MAX_PATH_BYTES, check_metadata
from filegrid.protocol.wire.values_pb2 import Attributes, Publish, SetAttributes

MAX_MODE = 0o777
"""The highest allowed mode. Setuid and setgid bits would be unsafe in a downloaded file."""

MD5_BYTES = 16


def checked(attributes: Attributes, path: str) -> bytes:
    """Validate attributes and serialize them identically on every head.

    :raises InvalidRequest: if an attribute is invalid.
    """
    stored = attributes.SerializeToString(deterministic=True)
    if not stored:
        return b""  # most files have no attributes
    if attributes.mode > MAX_MODE:
        raise InvalidRequest(f"the file mode must not exceed 0{MAX_MODE:o}", path)
    link, content_type, metadata = attributes.link, attributes.content_type, attributes.metadata
    if len(link) > MAX_PATH_BYTES or b"\0" in link:
        raise InvalidRequest(
            f"a link target must be at most {MAX_PATH_BYTES} bytes, without NUL", path
        )
    if content_type or metadata:
        check_metadata(content_type, metadata, path)
    if len(attributes.md5) not in (0, MD5_BYTES):
        raise InvalidRequest(f"an MD5 digest must be {MD5_BYTES} bytes long", path)
    # Heads of later releases also drop fields that the feature level does not include.
    if UnknownFieldSet(attributes):
        kept = Attributes.FromString(stored)
        kept.DiscardUnknownFields()
        stored = kept.SerializeToString(deterministic=True)
    return stored


def of_version(change: Publish, old: NodeRow | None) -> bytes | None:
    """Return the serialized attributes of a new file version.

    A replacement inherits the old mode unless the writer sets one. A version based on the old one
    also inherits its content type and metadata.

    :param old: the version being replaced.
    """
    if not change.HasField("attributes") and (old is None or old.attributes is None):
        return None
    given = change.attributes
    if given.link and change.size:
        raise InvalidRequest("a symbolic link cannot have contents", change.path)
    if old is None or old.attributes is None or given.link:
        return checked(given, change.path) or None
    before = Attributes.FromString(old.attributes)
    new = Attributes()
    if before.HasField("mode"):
        new.mode = before.mode
    if change.base_version:
        new.content_type = before.content_type
        new.metadata.MergeFrom(before.metadata)
    new.MergeFrom(given)
    return checked(new, change.path) or None


def changed(change: SetAttributes, old: NodeRow) -> bytes:
    """Return the serialized attributes that a SetAttributes command gives to a node.

    :raises InvalidRequest: if the command would add, change or remove a link target.
    """
    if change.attributes.link != Attributes.FromString(old.attributes or b"").link:
        raise InvalidRequest(
            "setting attributes cannot add, change or remove a link target",
            change.path,
            advice="replace the file instead",
        )
    return checked(change.attributes, change.path)

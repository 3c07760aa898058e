"""Build the attributes that the grid stores with a file: mode, times, type and metadata."""

from __future__ import annotations

import os
from collections.abc import Mapping

from filegrid.client.core.paths import AnyPath, path_text
from filegrid.client.stat import Stat
from filegrid.errors import InvalidRequest
from filegrid.model import check_metadata
from filegrid.protocol.wire.values_pb2 import Attributes

PERMISSION_BITS = 0o777
"""The mode bits that are stored. Higher bits, such as setuid, are unsafe on downloaded files."""

MAX_NS = 2**63
"""The latest timestamp that the protocol can carry (the year 2262), in nanoseconds since 1970. File
systems allow later ones.
"""

ATTRIBUTES_NOT_STORED = (
    "permissions and times were not stored because not all heads support them yet"
)


def local_attributes(info: os.stat_result, link: bytes = b"") -> Attributes:
    """Return the attributes of a local file.

    :param link: the target, if the file is a symbolic link. Links have no permission bits.
    """
    attributes = Attributes(link=link)
    if not link:
        attributes.mode = info.st_mode & PERMISSION_BITS
    if -MAX_NS <= info.st_mtime_ns < MAX_NS:
        attributes.modified_ns = info.st_mtime_ns
    return attributes


def merged_with_local(info: os.stat_result, attributes: Attributes | None) -> Attributes:
    """Return the mode and time of a local file, overlaid with `attributes`."""
    merged = local_attributes(info)
    if attributes is not None:
        merged.MergeFrom(attributes)
    return merged


def updated(
    stat: Stat,
    mode: int | None,
    modified_ns: int | None,
    changed_ns: int | None,
    content_type: str | None,
    metadata: Mapping[str, str] | None,
) -> Attributes:
    """Return the attributes of `stat`, with each value that is not None replaced.

    :raises InvalidRequest: if a number does not fit its field.
    """
    attributes = stat.attributes()
    try:
        attributes.MergeFrom(Attributes(mode=mode, modified_ns=modified_ns, changed_ns=changed_ns))
    except ValueError:
        raise InvalidRequest("the mode or a time is out of range", stat.path) from None
    if content_type is not None:
        attributes.content_type = content_type
    if metadata is not None:
        attributes.ClearField("metadata")
        attributes.metadata.update(metadata)
    return attributes


def metadata_attributes(
    path: AnyPath, content_type: str | None, metadata: Mapping[str, str] | None
) -> Attributes | None:
    """Return attributes with a content type and metadata, or None if both are None.

    :raises InvalidRequest: if the heads would reject them, so that no data is sent in vain.
    """
    if content_type is None and metadata is None:
        return None
    check_metadata(content_type or "", metadata or {}, path_text(path))
    return Attributes(content_type=content_type or "", metadata=metadata)

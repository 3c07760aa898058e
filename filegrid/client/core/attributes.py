"""What this machine knows of a file beside its bytes, as the grid keeps it."""

from __future__ import annotations

import os
from collections.abc import Mapping

from filegrid.client.core.paths import AnyPath, text_of
from filegrid.client.stat import Stat
from filegrid.errors import InvalidRequest
from filegrid.model import check_metadata
from filegrid.protocol.wire.values_pb2 import Attributes

PERMISSION_BITS = 0o777
"""Those above them would let a file run as its owner, wherever it is downloaded."""

MAX_NS = 2**63
"""The wire ends here, in the year 2262; file systems go on."""

NOT_KEPT = "permissions and times are not kept before all heads run a release that knows them"


def of_local(info: os.stat_result, link: bytes = b"") -> Attributes:
    """:param link: where it leads, if it is one: those have no permissions of their own."""
    attributes = Attributes(link=link)
    if not link:
        attributes.mode = info.st_mode & PERMISSION_BITS
    if -MAX_NS <= info.st_mtime_ns < MAX_NS:
        attributes.modified_ns = info.st_mtime_ns
    return attributes


def merged_with_local(info: os.stat_result, attributes: Attributes | None) -> Attributes:
    """Return the mode and time of a local file, overlaid with `attributes`."""
    merged = of_local(info)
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


def of_words(
    path: AnyPath, content_type: str | None, metadata: Mapping[str, str] | None
) -> Attributes | None:
    """What is said of a file in words; None where both are None.

    :raises InvalidRequest: where the heads would refuse it, before any byte is sent.
    """
    if content_type is None and metadata is None:
        return None
    check_metadata(content_type or "", metadata or {}, text_of(path))
    return Attributes(content_type=content_type or "", metadata=metadata)

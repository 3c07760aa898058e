"""The rules that a head applies to the folders of multipart uploads.

A gateway stores the parts of an upload as ordinary files in `.s3-uploads/ID`. Two exceptions make
them behave as temporary data:

- The head records who created the folder. That initiator may replace its parts and remove it with
  only the `add` permission, as neither destroys a stored file.
- The command that creates the finished file can remove the folder in the same step, so a quota is
  checked against the net change.
"""

from __future__ import annotations

from collections.abc import Sequence

from filegrid.head.state.tree import FolderTree
from filegrid.model import INITIATOR, UPLOADS
from filegrid.protocol.wire.journal_pb2 import Asker
from filegrid.protocol.wire.values_pb2 import Attributes


def is_upload(names: Sequence[str]) -> bool:
    """Return whether a path is the folder that holds the parts of a multipart upload."""
    return len(names) > 1 and names[-2] == UPLOADS


def with_initiator(attributes: Attributes, asker: Asker) -> Attributes:
    """Return a copy of a multipart upload folder's attributes that records who started the
    upload.
    """
    named = Attributes()
    named.CopyFrom(attributes)
    named.metadata[INITIATOR] = asker.name
    return named


def is_own(tree: FolderTree, names: Sequence[str], asker: Asker) -> bool:
    """Return whether a path is the folder, or a part, of an upload that `asker` initiated."""
    upload = names if is_upload(names) else names[:-1]
    if not is_upload(upload) or not tree.has(upload):
        return False
    folder = tree.need(upload)
    initiator = Attributes.FromString(folder.attributes or b"").metadata.get(INITIATOR)
    return folder.is_folder and initiator == asker.name

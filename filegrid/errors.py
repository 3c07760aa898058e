"""The exceptions that FileGrid raises, all derived from :class:`GridError`.

An error states what happened, to which path or node, and what to do next. Its class determines the
error code on the wire, whether a retry can succeed, who is at fault, and the exit code of the
command. A class that has a built-in counterpart also derives from it, so ``except
FileNotFoundError`` catches :class:`NoSuchPath`.
"""

from __future__ import annotations

import errno
from copy import copy
from enum import Enum
from typing import TYPE_CHECKING, Any, ClassVar

if TYPE_CHECKING:
    from filegrid.protocol.wire import values_pb2 as wire

__all__ = [
    "AlreadyExists",
    "Blame",
    "Busy",
    "Cancelled",
    "ContentCollected",
    "DeadlineExceeded",
    "DiskFailed",
    "DuplicateName",
    "FolderNotEmpty",
    "FrameTooLarge",
    "GridError",
    "HistoryGone",
    "IntegrityError",
    "InternalError",
    "InvalidPath",
    "InvalidRequest",
    "IsAFolder",
    "MalformedFrame",
    "NoSpace",
    "NoSuchChunk",
    "NoSuchPath",
    "NotAFolder",
    "NotLeader",
    "NotPermitted",
    "OutcomeUnknown",
    "OutdatedDisk",
    "Retry",
    "SourceChanged",
    "StaleEpoch",
    "TicketRefused",
    "Unavailable",
    "UnknownRequest",
    "UnsupportedVersion",
    "VersionConflict",
    "WrongGrid",
    "from_fault",
    "one_line",
    "to_fault",
]


class Retry(Enum):
    """Whether, and where, a failed request can succeed if it is retried."""

    NO = "no"
    LATER = "later"
    ELSEWHERE = "elsewhere"  # at another head or another chunk server


class Blame(Enum):
    """The party whose fault an error is, and which therefore has to fix it."""

    CALLER = "caller"
    GRID = "grid"
    PEER = "peer"


class GridError(Exception):
    """The base class of all FileGrid errors.

    :param what: a short description of the failure, without the subject.
    :param subject: the path, chunk or node that the error concerns.
    :param advice: how to fix the problem.
    :param retry_after_seconds: for a transient error, how long to wait before retrying.
    """

    code: ClassVar[Any] = 1
    """The error code on the wire: the value of the ErrorCode with the same name as the class."""
    blame: ClassVar[Blame] = Blame.GRID
    retry: ClassVar[Retry] = Retry.NO
    exit_code: ClassVar[int] = 1

    def __init__(
        self,
        what: str,
        subject: str = "",
        *,
        advice: str = "",
        retry_after_seconds: float = 0.0,
    ) -> None:
        super().__init__(what)
        self.what = what
        self.advice = advice
        self.retry_after_seconds = retry_after_seconds
        self._set_subject(subject)

    def about(self, subject: str) -> GridError:
        """Return a copy of this error with a different subject, such as one path of a failed
        batch.
        """
        error = copy(self)
        error._set_subject(subject)
        return error

    def _set_subject(self, subject: str) -> None:
        self.subject = subject
        if isinstance(self, OSError):
            _set_os_error_fields(self, subject, self.what)

    def __str__(self) -> str:
        text = f"{self.subject}: {self.what}" if self.subject else self.what
        return f"{text}; {self.advice}" if self.advice else text


def _set_os_error_fields(error: OSError, subject: str, what: str) -> None:
    """Set the standard OSError attributes for callers that catch the built-in exception."""
    error.filename, error.strerror = subject or None, what


class InternalError(GridError):
    """A node hit a bug. The traceback is in that node's log."""


class InvalidRequest(GridError, ValueError):
    """The request or one of its arguments is invalid, whatever the state of the grid."""

    code = 2
    blame = Blame.CALLER
    exit_code = 2


class InvalidPath(InvalidRequest):
    """The path is not a valid grid path. See :func:`filegrid.paths.split_path` for the rules."""

    code = 3


class NoSuchPath(GridError, FileNotFoundError):
    """The file or folder does not exist."""

    errno = errno.ENOENT
    code = 4
    blame = Blame.CALLER
    exit_code = 3


TO_REPLACE = "choose another path, or replace it (--force, overwrite=True)"
"""The advice to give when a path exists and could be overwritten."""


class AlreadyExists(GridError, FileExistsError):
    """The path already exists, and the caller did not ask to overwrite it."""

    errno = errno.EEXIST
    code = 5
    blame = Blame.CALLER
    exit_code = 4


class NotAFolder(GridError, NotADirectoryError):
    """The operation requires a folder, but the path is a file."""

    errno = errno.ENOTDIR
    code = 6
    blame = Blame.CALLER


class IsAFolder(GridError, IsADirectoryError):
    """The operation requires a file, but the path is a folder."""

    errno = errno.EISDIR
    code = 7
    blame = Blame.CALLER


class FolderNotEmpty(GridError, OSError):
    """The folder is not empty, and the caller did not ask for recursive removal."""

    errno = errno.ENOTEMPTY
    code = 8
    blame = Blame.CALLER


class VersionConflict(GridError):
    """Another client changed the file first. Nothing was applied."""

    code = 9
    blame = Blame.CALLER


class SourceChanged(GridError):
    """The local file changed during the upload. Nothing was published."""

    code = 27
    blame = Blame.CALLER


class NotPermitted(GridError, PermissionError):
    """Permission denied: the certificate or key does not allow this operation."""

    errno = errno.EACCES
    code = 17
    blame = Blame.CALLER
    exit_code = 7


class TicketRefused(NotPermitted):
    """A chunk server rejected the access ticket, or none was sent. A head may issue a new one."""

    code = 100


class Unavailable(GridError, ConnectionError):
    """The grid, or a node that the operation needs, is unreachable or cannot serve requests now."""

    code = 10
    retry = Retry.LATER
    exit_code = 5


class Busy(Unavailable):
    """The node is overloaded. Retry after `retry_after_seconds`."""

    code = 11


class NotLeader(Unavailable):
    """A request that only the leader can answer was sent to another head.

    :param leader: the leader's address, if it is known.
    """

    code = 12
    retry = Retry.ELSEWHERE

    def __init__(self, what: str, subject: str = "", *, leader: str = "", advice: str = "") -> None:
        super().__init__(what, subject, advice=advice)
        self.leader = leader


class DeadlineExceeded(Unavailable, TimeoutError):
    """The operation timed out. Nothing was changed."""

    errno = errno.ETIMEDOUT
    code = 14
    exit_code = 5


class OutcomeUnknown(GridError):
    """A change was sent but no reply arrived, so it may or may not have been applied."""

    code = 19
    exit_code = 9


class HistoryGone(GridError):
    """The requested changes are no longer in the change history. List the folder again.

    :param latest: the number of the latest change. Start watching from it, then list the folder.
    """

    code = 90
    blame = Blame.CALLER

    def __init__(self, what: str, subject: str = "", *, latest: int = 0, advice: str = "") -> None:
        super().__init__(what, subject, advice=advice)
        self.latest = latest


class NotInline(GridError):
    """The heads declined to store a small file's data with its metadata (inline). The client must
    write the data to the chunk servers instead.
    """

    code = 220


class Cancelled(GridError):
    """The caller cancelled the request."""

    code = 15
    blame = Blame.CALLER


class IntegrityError(GridError):
    """Data does not match its digest. The corrupt data was not returned to the caller."""

    code = 16
    retry = Retry.ELSEWHERE
    exit_code = 6


class NoSuchChunk(GridError):
    """This chunk server does not hold the chunk."""

    code = 25
    retry = Retry.ELSEWHERE


class ContentCollected(GridError):
    """The file version was permanently deleted after it was opened."""

    code = 20
    exit_code = 3


class NoSpace(GridError, OSError):
    """A server, or the whole grid, is out of free space."""

    errno = errno.ENOSPC
    code = 18
    retry = Retry.ELSEWHERE
    exit_code = 8


class DiskFailed(GridError, OSError):
    """A disk operation failed. Any data that was being written was discarded."""

    errno = errno.EIO
    code = 26
    retry = Retry.ELSEWHERE


class StaleEpoch(GridError):
    """The request came from a former leader: its epoch (election term) has been superseded."""

    code = 13
    blame = Blame.PEER


class MalformedFrame(GridError):
    """The peer sent bytes that violate the protocol. The connection is closed."""

    code = 21
    blame = Blame.PEER


class FrameTooLarge(MalformedFrame):
    """A frame exceeds the size limit given in the message. The connection is closed."""

    code = 22


class UnsupportedVersion(GridError):
    """A frame, file or HELLO message has a version that this release cannot read."""

    code = 23
    blame = Blame.PEER


class UnknownRequest(UnsupportedVersion):
    """The peer's release does not support this request. The caller may fall back to an older
    one.
    """

    code = 30


class WrongGrid(GridError):
    """A peer, certificate or data folder belongs to a different grid."""

    code = 24
    blame = Blame.PEER


class DuplicateName(GridError):
    """Two running nodes have the same name or the same data folder."""

    code = 28
    blame = Blame.PEER


class OutdatedDisk(GridError):
    """A head's disk was rolled back: it holds less than the head has previously acknowledged."""

    code = 29
    blame = Blame.PEER


def one_line(error: BaseException) -> str:
    """Format any exception, including an OSError, as a single line for the user."""
    if isinstance(error, OSError) and not isinstance(error, GridError) and error.strerror:
        text = f"{error.filename}: {error.strerror}" if error.filename else error.strerror
    else:
        text = str(error) or type(error).__name__
    return " ".join(text.split())


def printable(text: str) -> str:
    """Escape newlines and other control characters so that `text` is safe to print to a
    terminal.
    """
    if text.isprintable():
        return text
    return "".join(
        letter if letter.isprintable() else letter.encode("unicode_escape").decode()
        for letter in text
    )


def _classes_by_code(root: type[GridError]) -> dict[int, type[GridError]]:
    found: dict[int, type[GridError]] = {root.code: root}
    for child in root.__subclasses__():
        found.update(_classes_by_code(child))
    return found


_BY_CODE: dict[int, type[GridError]] = {
    **_classes_by_code(GridError),
    InternalError.code: InternalError,
}


def to_fault(error: GridError) -> wire.Fault:
    """Convert an error to the protobuf ``Fault`` message that carries it to a peer."""
    from filegrid.protocol.wire.values_pb2 import Fault  # slow; `filegrid ls` avoids it

    return Fault(
        code=error.code,
        what=error.what,
        subject=error.subject,
        advice=error.advice,
        retry_after_ms=round(error.retry_after_seconds * 1000),
        leader=error.leader if isinstance(error, NotLeader) else "",
        latest=error.latest if isinstance(error, HistoryGone) else 0,
    )


def from_fault(fault: wire.Fault) -> GridError:
    """Convert a peer's ``Fault`` message to an exception. An unknown error code becomes
    :class:`InternalError`.
    """
    kind = _BY_CODE.get(fault.code, InternalError)
    if issubclass(kind, NotLeader):
        return kind(fault.what, fault.subject, leader=fault.leader, advice=fault.advice)
    if issubclass(kind, HistoryGone):
        return kind(fault.what, fault.subject, latest=fault.latest, advice=fault.advice)
    return kind(
        fault.what,
        fault.subject,
        advice=fault.advice,
        retry_after_seconds=fault.retry_after_ms / 1000,
    )

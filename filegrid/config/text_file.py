"""Decode hand-edited text files, which may have a byte order mark or the wrong encoding."""

from __future__ import annotations

import codecs
from pathlib import Path

from filegrid.errors import InvalidRequest

_MARKS = (
    (codecs.BOM_UTF32_LE, "UTF-32"),  # checked first: it starts with the UTF-16 mark
    (codecs.BOM_UTF16_LE, "UTF-16"),
    (codecs.BOM_UTF32_BE, "UTF-32"),
    (codecs.BOM_UTF16_BE, "UTF-16"),
)


def strip_bom(data: bytes, file: Path) -> bytes:
    """Return `data` without a leading UTF-8 byte order mark.

    :raises InvalidRequest: if the data is UTF-16 or UTF-32.
    """
    encoding = next((name for mark, name in _MARKS if data.startswith(mark)), "")
    if not encoding and b"\0" in data:
        encoding = "UTF-16, or is not text"
    if encoding:
        raise InvalidRequest(
            f"the file is encoded in {encoding}", str(file), advice="save it as UTF-8"
        )
    return data.removeprefix(codecs.BOM_UTF8)


def decode_text(data: bytes, file: Path) -> str:
    """Decode the contents of a UTF-8 file.

    :raises InvalidRequest: if they are not UTF-8. The message names the first invalid line.
    """
    data = strip_bom(data, file)
    try:
        return data.decode("utf-8")
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise InvalidRequest(
            f"line {line} is not valid UTF-8 (it may be in a code page such as Windows-1252)",
            str(file),
            advice="save the file as UTF-8",
        ) from None

"""Files that people edit, as editors and shells of all systems save them."""

from __future__ import annotations

import codecs
from pathlib import Path

from filegrid.errors import InvalidRequest

_MARKS = (
    (codecs.BOM_UTF32_LE, "UTF-32"),  # begins as the next one does
    (codecs.BOM_UTF16_LE, "UTF-16"),
    (codecs.BOM_UTF32_BE, "UTF-32"),
    (codecs.BOM_UTF16_BE, "UTF-16"),
)


def unmarked(data: bytes, file: Path) -> bytes:
    """The file's bytes without the mark that some editors put before UTF-8.

    :raises InvalidRequest: where it is in UTF-16 or UTF-32.
    """
    encoding = next((name for mark, name in _MARKS if data.startswith(mark)), "")
    if not encoding and b"\0" in data:
        encoding = "UTF-16, or is no text"
    if encoding:
        raise InvalidRequest(f"is in {encoding}", str(file), advice="save it as UTF-8")
    return data.removeprefix(codecs.BOM_UTF8)


def text_of(data: bytes, file: Path) -> str:
    """What the file says.

    :raises InvalidRequest: where it is not in UTF-8, with the first line that shows it.
    """
    data = unmarked(data, file)
    try:
        return data.decode("utf-8")
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        raise InvalidRequest(
            f"line {line} is not in UTF-8, but in a code page such as Windows-1252",
            str(file),
            advice="save it as UTF-8",
        ) from None

"""Write and parse the XML documents of S3.

Responses are built from nested values, so that all text is escaped in one place.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import TypeAlias
from xml.etree.ElementTree import Element, TreeBuilder
from xml.parsers.expat import ExpatError, ParserCreate
from xml.sax.saxutils import escape

from filegrid.gateway.s3.errors import S3Error

Value: TypeAlias = "str | int | bool | Mapping[str, Value] | Iterable[Mapping[str, Value]] | None"
"""The content of an element: a scalar, child elements by name, or a list for a repeated element."""

DECLARATION = b'<?xml version="1.0" encoding="UTF-8"?>\n'

NAMESPACE = "http://s3.amazonaws.com/doc/2006-03-01/"

MAX_BYTES = 8 * 1024 * 1024
"""The maximum size of an XML request body. A list of 10,000 parts with SHA-512 checksums has 2.2
MB, and a list of 1,000 long keys has 6.2 MB if every character is escaped.
"""

MAX_DEPTH = 16
"""The maximum nesting depth of XML elements. S3's deepest request, a lifecycle rule with a tag
filter, has 6 levels.
"""
MAX_NODES = 100_000
"""The maximum number of XML elements and attributes together: enough for 10,000 parts with eight
fields each.
"""
MAX_NAME_LENGTH = 128
"""The maximum length of the name of an XML element or attribute, in characters."""
MAX_TAG_BYTES = 16 * 1024
"""The length limit for an XML tag or comment. Up to this length it is always accepted, and from
twice this length it is always rejected. The limit is needed because Expat builds all attributes of
a tag before they can be counted.
"""

_PLAIN = re.compile("[ -%'-;=?-~]*")
_UNFIT = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\ufffe\uffff\ud800-\udfff]")
"""Matches characters that XML 1.0 cannot represent. Clients get them with `encoding-type=url`."""


def document(name: str, value: Value, namespace: str = NAMESPACE) -> bytes:
    """Serialize a document. Elements whose value is None are omitted."""
    pieces = [f'<{name} xmlns="{namespace}">' if namespace else f"<{name}>"]
    if isinstance(value, Mapping):
        for child, inner in value.items():
            _write(child, inner, pieces)
    else:
        pieces.append(_escaped(str(value)))
    pieces.append(f"</{name}>")
    return DECLARATION + "".join(pieces).encode()


def _write(name: str, value: Value, pieces: list[str]) -> None:
    """Append an element to `pieces`. The most common type is tested first, for large listings."""
    if isinstance(value, str):
        pieces.append(f"<{name}>{_escaped(value)}</{name}>")
    elif value is None:
        return
    elif isinstance(value, bool):
        pieces.append(f"<{name}>{'true' if value else 'false'}</{name}>")
    elif isinstance(value, int):
        pieces.append(f"<{name}>{value}</{name}>")
    elif isinstance(value, Mapping):
        pieces.append(f"<{name}>")
        for child, inner in value.items():
            _write(child, inner, pieces)
        pieces.append(f"</{name}>")
    else:
        for one in value:
            _write(name, one, pieces)


def _escaped(text: str) -> str:
    if _PLAIN.fullmatch(text):
        return text
    return escape(_UNFIT.sub("\ufffd", text), {"\r": "&#13;"})


def error_document(error: S3Error, resource: str = "") -> bytes:
    """Serialize an error response. `resource` is the requested path."""
    details = {"Code": error.code, "Message": error.message, "Resource": resource, **error.details}
    return document("Error", details, namespace="")


def parse(data: bytes, name: str) -> Element:
    """Parse a request body into elements without namespaces or attributes.

    Time and memory are linear in the length of `data`.

    :param name: the required name of the root element.
    :raises S3Error: if the body is not XML, has another root or a DTD, or exceeds a limit.
    """
    try:
        root = _Reader().read(data)
    except (ExpatError, ValueError, LookupError):  # the last two: an unsupported encoding
        raise S3Error("MalformedXML", f"the body is not a well-formed {name} document") from None
    if root.tag != name:
        raise S3Error("MalformedXML", f"the root element is {root.tag[:60]}; expected {name}")
    return root


class _Reader:
    """Builds the tree of one document, and enforces the limits while Expat reads it."""

    def __init__(self) -> None:
        self._tree = TreeBuilder()
        self._depth = 0
        self._nodes = 0
        self._has_advanced = False

    def read(self, data: bytes) -> Element:
        # Namespace processing stays off: it copies the namespace into every name.
        parser = ParserCreate()
        parser.buffer_text = True
        parser.StartDoctypeDeclHandler = self._doctype
        parser.StartElementHandler = self._start
        parser.EndElementHandler = self._end
        parser.CharacterDataHandler = self._text
        for at in range(0, len(data), MAX_TAG_BYTES):
            self._has_advanced = False
            piece = data[at : at + MAX_TAG_BYTES]
            parser.Parse(piece, False)
            if not self._has_advanced and len(piece) == MAX_TAG_BYTES:
                raise _refused(f"a tag or comment of more than {MAX_TAG_BYTES} bytes")
        parser.Parse(b"", True)
        return self._tree.close()

    def _doctype(self, *_: object) -> None:
        raise _refused("a DTD")  # its entities could expand without bound

    def _start(self, name: str, attributes: dict[str, str]) -> None:
        self._has_advanced = True
        self._depth += 1
        self._nodes += 1 + len(attributes)
        if self._depth > MAX_DEPTH:
            raise _refused(f"more than {MAX_DEPTH} levels of elements")
        if self._nodes > MAX_NODES:
            raise _refused(f"more than {MAX_NODES} elements and attributes")
        if max(map(len, (name, *attributes))) > MAX_NAME_LENGTH:
            raise _refused(f"a name of more than {MAX_NAME_LENGTH} characters")
        self._tree.start(name.rpartition(":")[2], {})

    def _end(self, name: str) -> None:
        self._has_advanced = True
        self._depth -= 1
        self._tree.end(name.rpartition(":")[2])

    def _text(self, text: str) -> None:
        self._has_advanced = True
        self._tree.data(text)


def _refused(what: str) -> S3Error:
    return S3Error("MalformedXML", f"the XML body has {what}, which is not supported")


def text_of(element: Element, name: str) -> str:
    """Return the text of a child element, or "" if there is none."""
    return element.findtext(name) or ""

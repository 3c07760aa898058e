"""Render the HTML pages of share links: a folder listing, an upload form, or an expiry notice.

Only the upload form needs JavaScript. All text from the grid is escaped by :func:`_name` or
:func:`_target`.
"""

from __future__ import annotations

import re
from collections.abc import AsyncGenerator, Sequence
from datetime import datetime, timezone
from html import escape
from urllib.parse import quote

from filegrid.client import GridClient, Stat
from filegrid.gateway.page.assets import CONTENT_SECURITY_POLICY
from filegrid.model import UPLOADS

HEADERS = [
    ("Content-Type", "text/html; charset=utf-8"),
    ("Content-Security-Policy", CONTENT_SECURITY_POLICY),
    ("X-Content-Type-Options", "nosniff"),
]

_HEAD = """<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>{title}</title>
<link rel="icon" href="/page/icon.svg">
<link rel="stylesheet" href="/page/style.css">
<link rel="stylesheet" href="/page/views.css">
{more}</head>
<body>
<header id="top"><span id="brand"><img src="/page/icon.svg" alt="" width="22" height="22">FileGrid\
</span></header>
<main class="shared">
"""
_FOOT = "</main>\n</body>\n</html>\n"

_DROP = """<h1>Send files to {name}</h1>
<p>This link does not show the folder's contents, and existing files are never replaced.</p>
<p><label>Choose files, or drop them here <input id="sending" type="file" multiple></label></p>
<p id="told" role="status"></p>
<ul id="sent" class="rows"></ul>
<noscript><p>This page needs JavaScript. Without it, run <code>curl -T FILE URL</code> with this
page's URL, ending in a slash.</p></noscript>
"""

_EXPIRED = """<h1>This link is no longer valid</h1>
<p>It has expired or was removed, or its target no longer exists. Ask the sender for a new link.</p>
"""

_CONTROL = re.compile("[\x00-\x1f\x7f-\x9f\u2028\u2029\u202a-\u202e\u2066-\u2069]")
"""Matches control and bidirectional characters, which would break the line or reorder nearby
text.
"""

_UNITS = ("bytes", "kB", "MB", "GB", "TB", "PB", "EB")


def expired_page() -> bytes:
    return f"{_begin('Link not valid')}{_EXPIRED}{_FOOT}".encode()


def upload_page(folder: str) -> bytes:
    """Render the upload form of an upload link.

    :param folder: the name of the target folder.
    """
    script = '<script type="module" src="/page/shared.js"></script>\n'
    name = _name(folder or "this folder")
    return f"{_begin(f'Send files to {folder}', script)}{_DROP.format(name=name)}{_FOOT}".encode()


async def listing(
    client: GridClient, path: str, top: str, names: Sequence[str]
) -> AsyncGenerator[bytes, None]:
    """Stream the HTML listing of a shared folder, one page of entries at a time.

    :param top: the URL path of the shared folder, ending in a slash.
    :param names: the folder names from the shared folder down to `path`.
    """
    yield f"{_begin(names[-1])}<h1>{_crumbs(top, names)}</h1>\n".encode()
    here = _target(top, names[1:])
    page, after = await client.list_page(path)
    if page:
        archives = f'<a href="{here}?archive=zip">zip</a> or <a href="{here}?archive=tar">tar</a>'
        yield f'<p>Download all as {archives}</p>\n<ul class="rows">\n'.encode()
    else:
        yield b'<p class="hint">This folder is empty.</p>\n'
    foot = f"</ul>\n{_FOOT}" if page else _FOOT
    while page:
        yield "".join(_row(here, one) for one in page if one.name != UPLOADS).encode()
        page, after = await client.list_page(path, after) if after is not None else ([], None)
    yield foot.encode()


def _begin(title: str, more: str = "") -> str:
    return _HEAD.format(title=escape(_visible(title)), more=more)


def _crumbs(top: str, names: Sequence[str]) -> str:
    above = [
        f'<a href="{_target(top, names[1 : depth + 1])}">{_name(name)}</a> / '
        for depth, name in enumerate(names[:-1])
    ]
    return "".join(above) + _name(names[-1])


def _row(here: str, entry: Stat) -> str:
    slash = "/" if entry.is_folder else ""
    link = f'<a href="{here}{quote(entry.name, safe="")}{slash}">{_name(entry.name)}{slash}</a>'
    changed = datetime.fromtimestamp(entry.mtime, timezone.utc)
    size = _size(entry.size) if entry.kind == "file" else entry.kind
    when = f'<time datetime="{changed:%Y-%m-%dT%H:%M:%SZ}">{changed:%Y-%m-%d %H:%M} UTC</time>'
    return f"<li>{link}<span>{size}</span>{when}</li>\n"


def _target(top: str, names: Sequence[str]) -> str:
    return top + "".join(f"{quote(name, safe='')}/" for name in names)


def _visible(name: str) -> str:
    return _CONTROL.sub("\ufffd", name)


def _name(name: str) -> str:
    return f"<bdi>{escape(_visible(name))}</bdi>"


def _size(count: float) -> str:
    unit = 0
    while count >= 1000 and unit < len(_UNITS) - 1:
        count /= 1000
        unit += 1
    if unit:
        return f"{count:.1f} {_UNITS[unit]}"
    return "1 byte" if count == 1 else f"{count:.0f} bytes"

"""Metadata in the HTTP headers of a call and its reply.

There are two forms. `rollcall-meta-NAME: VALUE` is understood by every node, but it loses the case of the name, and
nginx drops it unless the name has only letters, digits and hyphens. `rollcall-metadata: NAME=VALUE,…` carries any name
exactly. A node that supports this form prefers it, and also uses it for the reply if the request had the header.
"""

from __future__ import annotations

import re
import string
from collections import Counter
from collections.abc import Mapping
from urllib.parse import quote, unquote

from .._metadata import Metadata
from . import limits

EXACT = "rollcall-metadata"
_PREFIX = "rollcall-meta-"
_SIMPLE = re.compile(r"[a-z0-9-]+")
_TOKEN = string.ascii_letters + string.digits + "!#$&'*+-.^_`|~"
_PRINTABLE = string.ascii_letters + string.digits + string.punctuation.replace("%", "")


def metadata_headers(metadata: Mapping[str, str]) -> list[tuple[str, str]]:
    """Encodes `metadata` as request headers."""
    spellings = Counter(name.lower() for name in metadata)
    headers, fallbacks, items = [], [], []
    for name, value in metadata.items():
        header = (_PREFIX + quote(name.lower(), _TOKEN), quote(value, _PRINTABLE))
        is_unique = spellings[name.lower()] == 1
        is_simple = _SIMPLE.fullmatch(name)
        # On the node, a `rollcall-metadata` item `userId` overrides `rollcall-meta-userid`. Names
        # that differ only in case are therefore all sent as items.
        if not (is_simple and is_unique):
            items.append(f"{quote(name, '')}={quote(value, '')}")
        if is_simple:
            headers.append(header)
        elif is_unique or name == name.lower():
            fallbacks.append(header)
    headers += ((EXACT, line) for line in _lines(items))
    size = sum(len(f"{name}: {value}\r\n") for name, value in (*headers, *fallbacks))
    return headers + fallbacks if size <= limits.METADATA_HEADER_BYTES else headers


def read_metadata(headers: Mapping[str, str]) -> Metadata:
    """Decodes the metadata in a reply's headers, in either form."""
    prefixed = ((name.removeprefix(_PREFIX), value) for name, value in headers.items() if name.startswith(_PREFIX))
    exact = (item.strip().partition("=")[::2] for item in headers.get(EXACT, "").split(",") if item.strip())
    return Metadata((unquote(name), unquote(value)) for name, value in (*prefixed, *exact))


def _lines(items: list[str]) -> list[str]:
    """Joins items into header values of limited length. There is always at least one, which may be empty."""
    lines = [""]
    for item in items:
        if lines[-1] and len(lines[-1]) + len(item) >= limits.METADATA_LINE_BYTES:
            lines.append("")
        lines[-1] += f",{item}" if lines[-1] else item
    return lines

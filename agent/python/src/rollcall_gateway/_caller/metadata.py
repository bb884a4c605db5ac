"""Metadata in the HTTP headers of a call and its reply.

There are two forms. `rollcall-meta-NAME: VALUE` loses the case of the name, and nginx drops it unless the name has only
letters, digits and hyphens. `rollcall-metadata: NAME=VALUE,…` carries any name exactly. A node also uses that form for
the reply if the request had the header.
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
_PRINTABLE = string.ascii_letters + string.digits + string.punctuation.replace("%", "")


def metadata_headers(metadata: Mapping[str, str]) -> list[tuple[str, str]]:
    """Encodes `metadata` as request headers."""
    spellings = Counter(name.lower() for name in metadata)
    headers, items = [], []
    for name, value in metadata.items():
        # On the node, a `rollcall-metadata` item `userId` overrides `rollcall-meta-userid`. Names
        # that differ only in case are therefore all sent as items.
        if _SIMPLE.fullmatch(name) and spellings[name] == 1:
            headers.append((_PREFIX + name, quote(value, _PRINTABLE)))
        else:
            items.append(f"{quote(name, '')}={quote(value, '')}")
    return headers + [(EXACT, line) for line in _lines(items)]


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

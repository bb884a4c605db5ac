"""Compression of replies, as `docs/devices/protocol.md` specifies it."""

from __future__ import annotations

import gzip
import zlib
from collections.abc import Mapping
from io import BytesIO

#: The metadata entry that marks a compressed reply.
ENCODING = "rollcall-content-encoding"
GZIP = "gzip"

#: Smaller replies are not worth compressing.
MIN_BYTES = 1_024
#: A reply with this many metadata entries has no room for the marker.
_METADATA_ENTRIES = 64
_BLOCK_BYTES = 1024 * 1024


def is_compressible(payload: bytes, content_type: str, metadata: Mapping[str, str]) -> bool:
    """True if a reply is large enough, is likely to be text, and can carry the marker."""
    if len(payload) < MIN_BYTES or len(metadata) >= _METADATA_ENTRIES or ENCODING in metadata:
        return False
    kind = content_type.partition(";")[0].strip().lower()
    if not kind:
        return payload.startswith((b"{", b"["))
    return kind.startswith("text/") or "json" in kind or "xml" in kind or "javascript" in kind


def compress(payload: bytes) -> bytes | None:
    """Compresses `payload` at the fastest level. Returns None if that saves less than a tenth."""
    compressed = gzip.compress(payload, 1, mtime=0)
    return compressed if len(compressed) * 10 <= len(payload) * 9 else None


def decompress(payload: bytes, limit: int) -> bytes | None:
    """Decompresses `payload`. Returns None as soon as the result exceeds `limit` bytes.

    Raises:
        ValueError: `payload` is not valid gzip data, or expands beyond the size in its trailer. A node
            checks that size against its `max_payload`.
    """
    if not payload:
        raise ValueError("the payload is empty")
    blocks = []
    declared = int.from_bytes(payload[-4:], "little")
    left = min(limit, declared) + 1
    try:
        with gzip.GzipFile(fileobj=BytesIO(payload)) as file:
            while left and (block := file.read(min(left, _BLOCK_BYTES))):
                blocks.append(block)
                left -= len(block)
    except (OSError, EOFError, zlib.error) as error:
        raise ValueError(str(error)) from None
    if not left and declared <= limit:
        raise ValueError(f"it expands beyond the {declared} bytes that its trailer declares")
    return b"".join(blocks) if left else None

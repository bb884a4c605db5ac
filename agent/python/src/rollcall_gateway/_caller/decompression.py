"""Decompresses the replies that devices have compressed."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from .._compression import ENCODING, GZIP, decompress
from .._metadata import Metadata
from ..errors import Executed
from . import limits
from .call import Answer


def is_compressed(answer: Answer) -> bool:
    """True if the reply's metadata marks its payload as compressed."""
    return dict.get(answer.metadata, ENCODING) == GZIP


def decompressed(answer: Answer) -> Answer:
    """Returns a compressed reply as its handler returned it.

    Raises:
        Executed: The payload is corrupt, or expands beyond the limit.
    """
    expanded = _within(answer, limits.DECOMPRESSED_BYTES)
    if expanded is None:
        message = f"the reply is longer than {limits.DECOMPRESSED_BYTES} bytes when decompressed"
        raise _failure(answer, message, "PAYLOAD_TOO_LARGE", "out_of_range")
    return expanded


async def decompressed_async(answer: Answer) -> Answer:
    """Like `decompressed`, but uses a thread for a large reply."""
    max_bytes = min(limits.INLINE_DECOMPRESSED_BYTES, limits.DECOMPRESSED_BYTES)
    expanded = _within(answer, max_bytes) if len(answer.payload) <= limits.INLINE_COMPRESSED_BYTES else None
    if expanded is None:
        return await asyncio.to_thread(decompressed, answer)
    return expanded


def _within(answer: Answer, limit: int) -> Answer | None:
    try:
        payload = decompress(answer.payload, limit)
    except ValueError as error:
        raise _failure(answer, f"failed to decompress the reply: {error}", "REPLY_LOST", "aborted") from None
    metadata = Metadata(item for item in answer.metadata.items() if item[0] != ENCODING)
    return None if payload is None else replace(answer, payload=payload, metadata=metadata)


def _failure(answer: Answer, message: str, reason: str, code: str) -> Executed:
    return Executed(message, reason=reason, code=code, device_id=answer.device_id, node=answer.node)

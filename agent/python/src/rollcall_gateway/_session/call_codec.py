"""Specialized codecs for the two frames that every call needs. They are several times faster than `codec`."""

from __future__ import annotations

from functools import lru_cache

from .codec import cached_varint, decode_seconds, delimited, encode_uint, keys_of, read_varint, scan, varint
from .messages import Call

#: Slot 1, followed by the key of `AttachResponse.call` or `AttachRequest.result`.
_CALL = b"\x08\x01\x2a"
_RESULT = b"\x08\x01\x32"
_CALL_KEYS = keys_of(Call)


def decode_call(frame: bytes) -> Call | None:
    """Decodes a `Call` for slot 1 that has no metadata. Returns None if the frame needs `decode_frame`."""
    if not frame.startswith(_CALL):
        return None
    try:
        size, at = read_varint(frame, len(_CALL))
        fields = scan(frame, at, at + size, _CALL_KEYS)
        if fields is None or at + size != len(frame):
            return None
        get = fields.get
        remaining = get(0x32)
        return Call(
            get(0x08, 0),
            get(0x12, b""),
            get(0x18, 0),
            get(0x22, b"").decode(),
            get(0x2A, b"").decode(),
            None if remaining is None else decode_seconds(remaining),
            get(0x3A, b""),
            get(0x40, 0),
            get(0x4A, b"").decode(),
            {},
            get(0x58, 0) != 0,
            get(0x62, b"").decode(),
            get(0x68, 0) != 0,
            get(0x70, 0) != 0,
            get(0x7A, b"").decode(),
        )
    except ValueError:
        return None


def encode_reply(call: Call, payload: bytes, content_type: str) -> bytes:
    """Encodes the `Result` of `call` for slot 1, with a whole payload and no metadata."""
    token = call.token
    middle, tail = _around_payload(call.epoch, len(payload), content_type)
    body = b"".join((b"\x08", varint(call.tag), b"\x12", cached_varint(len(token)), token, middle, payload, tail))
    return b"".join((_RESULT, cached_varint(len(body)), body))


@lru_cache(maxsize=1_024)
def _around_payload(epoch: int, size: int, content_type: str) -> tuple[bytes, bytes]:
    """Returns the fields of a `Result` between its token and its payload, and those after its payload."""
    before = encode_uint(3, epoch) + b"\x22" + varint(size)
    after = encode_uint(5, size) + delimited(6, content_type.encode())
    return before, after

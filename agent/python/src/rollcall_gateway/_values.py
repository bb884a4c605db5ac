"""Converts between Python values and payloads. Bytes are sent unchanged, and other values as JSON."""

from __future__ import annotations

import dataclasses
import json
import re
from collections.abc import Mapping
from datetime import date, time
from decimal import Decimal
from encodings import normalize_encoding
from encodings.aliases import aliases
from enum import Enum
from typing import Any, TypeVar, overload
from uuid import UUID

from ._hints import convert

T = TypeVar("T")

JSON = "application/json"
OCTETS = "application/octet-stream"
BINARY = (bytes, bytearray, memoryview)

_CHARSET = re.compile(r';\s*charset\s*=\s*"?([^";\s]+)', re.IGNORECASE)
#: The codecs that a peer may select with `charset`. An allowlist is needed because some Python
#: codecs take quadratic time (`punycode`), and Python caches every unknown name that is looked up.
_CODECS = {*aliases.values(), "cp720", "cp737", "cp856", "cp874", "cp875", "koi8_t", "koi8_u", "utf_8_sig"}
_dumps = json.JSONEncoder(ensure_ascii=False, allow_nan=False, separators=(",", ":")).encode


class TypedPayload:
    """Adds `value_as` to a class with a payload."""

    payload: bytes
    content_type: str

    @overload
    def value_as(self, hint: type[T]) -> T: ...
    @overload
    def value_as(self, hint: object) -> Any: ...

    def value_as(self, hint: object) -> Any:
        """Returns `value` as a dataclass, a Pydantic model, or a type such as `list[Reading]`.

        Raises:
            ValueError: The payload cannot be decoded, or does not match `hint`.
        """
        return convert(decode_value(self.payload, self.content_type), hint)


def encode_value(value: Any) -> tuple[bytes, str]:
    """Returns the payload and media type for `value`. `None` is an empty payload without a media type.

    Raises:
        TypeError: Part of the value is not JSON-serializable.
        ValueError: The value contains NaN or infinity, is circular, or is nested too deeply.
    """
    if type(value) is bytes:
        return value, OCTETS
    if value is None:
        return b"", ""
    if isinstance(value, BINARY):
        return memoryview(value).tobytes(), OCTETS
    try:
        try:
            text = _dumps(value)
        except TypeError:
            # `_plain` is slow, so it is only a fallback for values that `json` rejects.
            text = _dumps(_plain(value))
    except RecursionError:
        raise ValueError("the value contains itself, or is nested too deeply for JSON") from None
    # A lone surrogate becomes a JSON escape, as in JavaScript, and so arrives unchanged.
    return text.encode(errors="backslashreplace"), JSON


def encode_text(text: str, content_type: str) -> bytes:
    """Encodes `text` in the charset of `content_type`, which defaults to UTF-8.

    Raises:
        ValueError: The charset is unknown, or cannot encode the string.
    """
    codec = _codec(content_type)
    if codec is None:
        raise ValueError(f"{content_type!r} names an unknown charset")
    return str.encode(text, codec)


def decode_value(payload: bytes, content_type: str) -> Any:
    """Decodes a payload to a JSON value, a `str` or bytes, depending on `content_type`.

    Raises:
        ValueError: The payload is not the JSON or text that its media type declares.
    """
    if content_type == OCTETS:
        return payload
    if not content_type and not payload:
        return None
    if content_type == JSON or is_json(content_type):
        try:
            return json.loads(payload)
        except (ValueError, RecursionError) as error:
            raise ValueError(f"the payload is not valid JSON: {error}") from None
    kind = _essence(content_type)
    # Treat a malformed media type as text, as RFC 2045 recommends.
    is_text = kind.startswith("text/") or (content_type and kind.count("/") != 1)
    if is_text and (codec := _codec(content_type)):
        try:
            return payload.decode(codec)
        except UnicodeError as error:
            raise ValueError(f"the payload is not valid text; check the charset of its media type: {error}") from None
        except LookupError:
            # The codec does not produce text, or does not exist on this platform.
            return payload
    return payload


def is_json(content_type: str) -> bool:
    """Returns True for `application/json` and `+json` media types."""
    kind = _essence(content_type)
    return kind == JSON or kind.endswith("+json")


def _essence(content_type: str) -> str:
    return content_type.partition(";")[0].strip().lower()


def _codec(content_type: str) -> str | None:
    """Returns the codec for the `charset` parameter, or None if the charset is unknown."""
    charset = _CHARSET.search(content_type)
    name = normalize_encoding(charset[1].lower()) if charset else "utf_8"
    name = aliases.get(name, name)
    return name if name in _CODECS else None


def _plain(value: Any) -> Any:
    """Converts additional types to ones that `json` supports. Anything else is left for `json` to reject."""
    if isinstance(value, Enum):
        return _plain(value.value)
    if isinstance(value, Mapping):
        plain = {_plain_key(key): _plain(item) for key, item in value.items()}
        if len(plain) != len(value):
            raise ValueError("two keys of a mapping are the same in JSON")
        return plain
    if isinstance(value, (list, tuple, set, frozenset)):
        return [_plain(item) for item in value]
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: _plain(getattr(value, field.name)) for field in dataclasses.fields(value)}
    if hasattr(type(value), "model_dump"):
        # A Pydantic model validates its input by alias.
        return value.model_dump(mode="json", by_alias=True)
    if isinstance(value, (date, time)):
        return value.isoformat()
    if isinstance(value, Decimal) and not value.is_finite():
        raise ValueError(f"{value!r} is not JSON compliant")
    # A `Decimal` travels as a string, because receivers read JSON numbers as floats and would round it.
    return str(value) if isinstance(value, (Decimal, UUID)) else value


def _plain_key(key: Any) -> str:
    plain = _plain(key)
    if plain is not None and not isinstance(plain, (str, int, float)):
        raise TypeError(f"a key of type {type(key).__name__} is not JSON serializable")
    return plain if isinstance(plain, str) else _dumps(plain)

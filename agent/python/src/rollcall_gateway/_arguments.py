"""Converts and validates the arguments of the public API, so that a mistake raises at the call site.

Each function takes the name of the argument for its error message. A wrong type raises `TypeError`, and a wrong value
raises `ValueError`.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Mapping
from datetime import datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from numbers import Integral, Real
from typing import Any
from urllib.parse import SplitResult, urlsplit
from uuid import UUID

from ._session.limits import DURATION_MAX, ERROR_CODE_BYTES


def text(argument: str, value: object) -> str:
    """Returns a plain `str` that UTF-8 can encode. Converts integers, UUIDs and enum values."""
    if type(value) is str and value.isascii():
        return value
    if isinstance(value, Enum):
        value = value.value
    if isinstance(value, (Integral, UUID)) and not isinstance(value, bool):
        value = str(value)
    if not isinstance(value, str):
        raise _wrong_type(argument, "a string", value)
    try:
        return str.encode(value).decode()
    except UnicodeEncodeError as error:
        raise ValueError(f"{argument} has a lone surrogate at index {error.start}, which UTF-8 cannot encode") from None


def optional_text(argument: str, value: object) -> str | None:
    """Like `text`, for an option where an empty string is equivalent to `None`."""
    return None if value is None else text(argument, value) or None


def name(argument: str, value: object) -> str:
    """Like `text`, but rejects an empty string."""
    if type(value) is str and value.isascii() and value:
        return value
    converted = text(argument, value)
    if not converted:
        raise ValueError(f"{argument} must not be empty")
    return converted


def optional_name(argument: str, value: object) -> str | None:
    """Like `name`, for an optional filter. Nodes would treat an empty string as matching everything."""
    return None if value is None else name(argument, value)


def names(argument: str, value: object) -> list[str]:
    """Accepts one name or an iterable of names."""
    is_one = isinstance(value, (str, bytes, Enum))
    return [name(argument, each) for each in (value if isinstance(value, Iterable) and not is_one else [value])]


def text_map(argument: str, value: Any) -> dict[str, str]:
    """Converts labels or metadata. Values are converted as by `text`, and booleans become `true` or `false`."""
    if value is None:
        return {}
    try:
        items = value.items() if isinstance(value, Mapping) else dict(value).items()
    except (TypeError, ValueError):
        raise _wrong_type(argument, "a mapping", value) from None
    converted: dict[str, str] = {}
    for key, item in items:
        key = name(f"a key of {argument}", key)
        if key in converted:
            raise ValueError(f"{argument} has the key {key!r} twice")
        converted[key] = text(f"{argument}[{key!r}]", str(item).lower() if isinstance(item, bool) else item)
    return converted


def media_type(value: object) -> str:
    """Returns a `content_type` that is valid in an HTTP header, or an empty string for `None`."""
    converted = optional_text("content_type", value) or ""
    if not converted.isascii() or not converted.replace("\t", " ").isprintable():
        raise ValueError(f"content_type must be printable ASCII, not {converted!r}")
    return converted


def error_code(value: object) -> str | None:
    """Returns a handler's name for an error, or `None` if it is empty."""
    code = optional_text("code", value)
    if code and (len(code) > ERROR_CODE_BYTES or not re.fullmatch(r"[A-Za-z0-9_.-]+", code)):
        raise ValueError(f"code must be at most {ERROR_CODE_BYTES} ASCII letters, digits, '_', '-' and '.': {code!r}")
    return code


def integer(argument: str, value: object, minimum: int) -> int:
    """Returns an `int` of at least `minimum`. Converts whole floats and strings of digits."""
    if (isinstance(value, float) and value.is_integer()) or (isinstance(value, str) and value.isdecimal()):
        value = int(value)
    if not isinstance(value, Integral) or isinstance(value, bool):
        raise _wrong_type(argument, "an integer", value)
    if int(value) < minimum:
        raise ValueError(f"{argument} must be at least {minimum}, not {value}")
    return int(value)


def optional_integer(argument: str, value: object) -> int | None:
    """Like `integer` with a minimum of 0, but allows `None`."""
    return None if value is None else integer(argument, value, 0)


def seconds(argument: str, value: object) -> float:
    """Converts a number or `timedelta` to seconds, clamped to plus or minus a year so that timers do not overflow."""
    if (type(value) is float or type(value) is int) and 0 <= value <= DURATION_MAX:
        return float(value)
    if isinstance(value, timedelta):
        value = value.total_seconds()
    if not isinstance(value, (Real, Decimal)) or isinstance(value, bool):
        raise _wrong_type(argument, "a number of seconds", value)
    if math.isnan(value):
        raise ValueError(f"{argument} must not be NaN")
    return max(-DURATION_MAX, min(float(value), DURATION_MAX))


def optional_seconds(argument: str, value: object) -> float | None:
    """Like `seconds`, but allows `None`."""
    return None if value is None else seconds(argument, value)


def percentage(argument: str, value: object) -> float:
    """Returns a number from 0 to 100."""
    if not isinstance(value, (Real, Decimal)) or isinstance(value, bool):
        raise _wrong_type(argument, "a number", value)
    if not 0 <= float(value) <= 100:
        raise ValueError(f"{argument} must be from 0 to 100, not {value}")
    return float(value)


def timestamp(argument: str, value: object) -> str:
    """Formats a `datetime` in UTC. Rejects one without a time zone, which would depend on the machine's."""
    if not isinstance(value, datetime):
        raise _wrong_type(argument, "a datetime", value)
    if value.utcoffset() is None:
        raise ValueError(f"{argument} must have a time zone; for local time, call astimezone()")
    return value.astimezone(timezone.utc).isoformat().replace("+00:00", "Z")


def flag(argument: str, value: object) -> bool:
    """Returns a `bool`. Rejects strings, because `"false"` is truthy."""
    if value not in (None, False, True):
        raise _wrong_type(argument, "True or False", value)
    return bool(value)


def urls(what: str, values: Iterable[object], schemes: tuple[str, ...]) -> list[SplitResult]:
    """Parses node addresses, given individually or in lists. Error messages suggest the first of `schemes`."""
    addresses: list[object] = []
    for value in values:
        addresses += value if isinstance(value, Iterable) and not isinstance(value, (str, bytes)) else [value]
    if not addresses:
        raise ValueError(f"at least one {what} address is required")
    return [_url(what, address, schemes) for address in addresses]


def _url(what: str, address: object, schemes: tuple[str, ...]) -> SplitResult:
    if not isinstance(address, str):
        raise _wrong_type(f"the address of a {what}", "a string", address)
    url = text(f"the address of a {what}", address).strip()
    # With both a `?` and an `@`, either may be part of a secret.
    shown = re.sub(r"(?s)^(\w+://)?(?:.*[?#].*@.*|.*@)|[?#].*", r"\1...", url)
    invalid = ValueError(f"invalid {what} address {shown!r}: expected {schemes[0]}://HOST:PORT, or a list of addresses")
    try:
        parts = urlsplit(url)
        # `ValueError` is raised for a non-numeric port and for a host name that is invalid in DNS.
        port, host = parts.port, (parts.hostname or "").encode("idna")
    except ValueError:
        raise invalid from None
    has_extras = parts.query or "@" in parts.netloc or "," in parts.netloc or "://" in parts.path
    if parts.scheme not in schemes or not host or port == 0 or has_extras or " " in url or not url.isprintable():
        raise invalid
    return parts._replace(path=parts.path.rstrip("/"), fragment="")


def _wrong_type(argument: str, expected: str, value: object) -> TypeError:
    return TypeError(f"{argument} must be {expected}, not {type(value).__name__}")

"""Converts decoded JSON to the type that a hint names. This reverses the encoding in `_values`.

Pydantic models are recognized by their methods, so the package does not import Pydantic.
"""

from __future__ import annotations

import dataclasses
import inspect
import json
import re
from collections import abc
from collections.abc import Callable
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum
from functools import lru_cache
from types import NoneType, UnionType
from typing import Annotated, Any, Literal, Union, get_args, get_origin, get_type_hints
from uuid import UUID

#: The collection that a JSON array becomes, by the origin of its hint.
_ARRAYS: dict[Any, Callable[[Any], Any]] = {
    **dict.fromkeys((list, abc.Sequence, abc.MutableSequence, abc.Collection, abc.Iterable), list),
    **dict.fromkeys((set, abc.Set, abc.MutableSet), set),
    frozenset: frozenset,
    tuple: tuple,
}
_OBJECTS = (dict, abc.Mapping, abc.MutableMapping)


def has_model(hint: Any) -> bool:
    """Returns True if `hint` is or contains a dataclass or a Pydantic model."""
    kind = get_origin(hint) or hint
    is_model = isinstance(kind, type) and (dataclasses.is_dataclass(kind) or _is_pydantic(kind))
    return is_model or any(map(has_model, get_args(hint)))


def convert(value: Any, hint: Any) -> Any:
    """Returns `value` as an instance of `hint`. Parts with a hint that is not supported stay unchanged.

    Raises:
        ValueError: The value does not match the hint.
    """
    try:
        return _convert(value, hint, "value")
    except RecursionError:
        raise ValueError("the value is nested too deeply") from None
    except (TypeError, ArithmeticError, AssertionError) as error:
        # These come from the checks in a `__post_init__`, or from an unhashable item of a set.
        raise ValueError(f"the value is not valid: {error!r}") from error


def _convert(value: Any, hint: Any, path: str) -> Any:
    kind = get_origin(hint) or hint
    arguments = get_args(hint)
    if kind is Annotated:
        return _convert(value, arguments[0], path)
    if kind in (Union, UnionType):
        return _union(value, arguments, path)
    if kind is Literal:
        for choice in arguments:
            plain = choice.value if isinstance(choice, Enum) else choice
            if type(plain) is type(value) and plain == value:
                return choice
        raise ValueError(f"{path} must be one of {arguments}")
    if not isinstance(kind, type):
        # A `NewType` stands for its supertype.
        return _convert(value, kind.__supertype__, path) if hasattr(kind, "__supertype__") else value
    if kind in _ARRAYS:
        return _array(_checked(value, list, path), kind, arguments, path)
    if kind in _OBJECTS:
        key_hint, item_hint = arguments or (Any, Any)
        items = _checked(value, dict, path).items()
        return {_key(key, key_hint, path): _convert(item, item_hint, f"{path}[{key!r}]") for key, item in items}
    if dataclasses.is_dataclass(kind):
        return _dataclass(_checked(value, dict, path), kind, path)
    if kind in (bool, int, str, bytes, NoneType):
        return _checked(value, kind, path)
    try:
        return _parse(value, kind)
    except (ValueError, TypeError, ArithmeticError) as error:
        raise ValueError(f"{path} is not a valid {kind.__name__}: {error}") from None


def _checked(value: Any, kind: type, path: str) -> Any:
    if type(value) is not kind:
        raise ValueError(f"{path} must be {kind.__name__}, not {type(value).__name__}")
    return value


def _union(value: Any, choices: tuple[Any, ...], path: str) -> Any:
    """Returns `value` if a choice is its exact type, and otherwise converts it to the first choice that fits."""
    if type(value) in choices:
        return value
    problems = []
    for choice in choices:
        if choice is not NoneType:
            try:
                return _convert(value, choice, path)
            except ValueError as error:
                problems.append(str(error))
    raise ValueError(", or ".join(problems))


def _array(items: list[Any], kind: type, arguments: tuple[Any, ...], path: str) -> Any:
    is_fixed = kind is tuple and arguments and arguments[-1] is not ...
    hints = arguments if is_fixed else (arguments[:1] or (Any,)) * len(items)
    if len(hints) != len(items):
        raise ValueError(f"{path} must have {len(hints)} items, not {len(items)}")
    return _ARRAYS[kind](_convert(item, hints[index], f"{path}[{index}]") for index, item in enumerate(items))


def _key(key: str, hint: Any, path: str) -> Any:
    """Converts an object's key, which is a string even if it stands for a number."""
    try:
        return _convert(key, hint, f"a key of {path}")
    except ValueError as error:
        try:
            return _convert(json.loads(key), hint, path)
        except ValueError:
            raise error from None


def _dataclass(members: dict[str, Any], kind: type, path: str) -> Any:
    """Ignores unknown members, so that a sender can add fields before its receivers are upgraded."""
    arguments = {}
    for name, hint, is_required in _parameters(kind):
        if name in members:
            arguments[name] = _convert(members[name], hint, f"{path}.{name}")
        elif is_required:
            raise ValueError(f"{path}.{name} is missing")
    return kind(**arguments)


@lru_cache(maxsize=1_024)
def _parameters(kind: type) -> list[tuple[str, Any, bool]]:
    """Returns the name and hint of each parameter of a dataclass's constructor, and whether it is required."""
    hints = get_type_hints(kind)
    hints.update({name: hint.type for name, hint in hints.items() if isinstance(hint, dataclasses.InitVar)})
    parameters = inspect.signature(kind).parameters.values()
    return [(each.name, hints[each.name], each.default is each.empty) for each in parameters if each.name in hints]


def _is_pydantic(kind: type) -> bool:
    return hasattr(kind, "model_validate_json")


def _parse(value: Any, kind: Any) -> Any:
    """Converts a value to a class that validates its own input."""
    if _is_pydantic(kind):
        # A strict model accepts a string for a date or a UUID only in JSON.
        return kind.model_validate_json(json.dumps(value))
    if issubclass(kind, Enum):
        return kind(value)
    if kind is float:
        return float(value if type(value) is int else _checked(value, float, "it"))
    if kind is Decimal:
        number = Decimal(str(value))
        if not number.is_finite():
            raise ValueError("it is not finite")
        return number
    if kind is UUID:
        return UUID(_checked(value, str, "it"))
    if kind in (date, datetime, time):
        # Python 3.10 accepts neither `Z` nor a fraction with other than three or six digits.
        text = _checked(value, str, "it").replace("Z", "+00:00")
        return kind.fromisoformat(re.sub(r"\.\d+", lambda fraction: fraction[0][:7].ljust(7, "0"), text))
    return value

"""Derives a handler's calling convention from its signature."""

from __future__ import annotations

import inspect
import math
from collections.abc import Callable
from functools import cached_property, partial
from types import SimpleNamespace
from typing import Any, get_type_hints

from .._awaitables import implementation, is_async
from .._exceptions import log, reason
from .._hints import convert, has_model
from .._values import decode_value


class Action:
    """A handler function and its calling convention."""

    def __init__(self, function: Callable[..., Any], description: str = "") -> None:
        if not callable(function):
            raise TypeError(f"a handler must be callable, not {type(function).__name__}")
        self.description = description
        self._declared = function
        is_async_generator = inspect.isasyncgenfunction(implementation(function))
        self.function = partial(_call_in_loop, function) if is_async_generator else function
        self.is_async = is_async(self.function)
        #: The number of arguments to pass: 0, 1 (the value) or 2 (the value and the `Call`).
        self.arity = _arity(function)
        #: The time until which the handler is assumed to be slow; infinite until it has run once.
        self.slow_until = math.inf
        if self.arity > 2:
            raise TypeError(
                f"{function!r} takes {self.arity} arguments; a handler receives only the value and the Call"
            )

    def argument(self, payload: bytes, content_type: str) -> Any:
        """Returns the handler's first argument.

        Raises:
            ValueError: The payload cannot be decoded, or does not match the parameter's type hint.
        """
        value = decode_value(payload, content_type)
        return value if self._hint is None else convert(value, self._hint)

    @cached_property
    def _hint(self) -> Any:
        """The first parameter's hint, if it names a model. Resolved at the first call, when all classes exist."""
        try:
            parameter = next(iter(inspect.signature(self._declared).parameters.values()))
        except ValueError:
            return None
        if parameter.annotation is parameter.empty:
            return None
        # Resolve only this hint, because the others may name types that exist only for type checkers.
        holder = SimpleNamespace(__annotations__={"value": parameter.annotation})
        function = inspect.unwrap(implementation(inspect.unwrap(self._declared)))
        try:
            hint = get_type_hints(holder, getattr(function, "__globals__", {}))["value"]
        except Exception as error:  # noqa: BLE001 an annotation may be any expression
            log.warning("ignoring the type hint of %r in %r: %s", parameter.name, self._declared, reason(error))
            return None
        if not has_model(hint):
            return None
        return hint | None if parameter.default is None else hint


async def _call_in_loop(function: Callable[..., Any], *arguments: Any) -> Any:
    return function(*arguments)


def _arity(function: Callable[..., Any]) -> int:
    """Returns the number of required positional parameters, or 1 if there are only optional ones."""
    try:
        parameters = inspect.signature(function).parameters.values()
    except ValueError:
        # Some C functions have no signature.
        return 1
    positional = [each for each in parameters if each.kind not in (each.KEYWORD_ONLY, each.VAR_KEYWORD)]
    needed = [each for each in positional if each.default is each.empty and each.kind is not each.VAR_POSITIONAL]
    return max(len(needed), min(len(positional), 1))

"""Describes and logs exceptions from user code, whose `__str__` and attributes may themselves raise."""

from __future__ import annotations

import dis
import logging
import signal
import threading
import traceback
from contextlib import suppress
from types import CodeType, TracebackType

from ._awaitables import implementation

log = logging.getLogger("rollcall_gateway")


def reason(error: BaseException) -> str:
    """Returns the message of an exception, or its type name if the message is empty, as it is for timeouts."""
    with suppress(BaseException):
        return _encodable(str(error)) or _type_name(error)
    return _type_name(error)


def describe(error: BaseException) -> str:
    """Returns the type and message of an exception, as in the last line of a traceback."""
    with suppress(BaseException):
        return _encodable("".join(traceback.format_exception_only(type(error), error)).strip())
    return f"{_type_name(error)}: {reason(error)}"


def log_exception(message: str, error: BaseException) -> None:
    """Logs a warning with the traceback of `error`. Never raises."""
    trace = _traceback(error)
    try:
        "".join(traceback.format_exception(type(error), error, trace)).encode()
        # Pass a tuple, because `logging` ignores an exception object that is falsy.
        log.warning("%s", message, exc_info=(type(error), error, trace))
    except BaseException:  # noqa: BLE001 a log handler could not format or encode this exception either
        with suppress(BaseException):
            log.warning("%s\n%s%s", message, _encodable("".join(traceback.format_tb(trace))), describe(error))


def is_from_signal(error: BaseException) -> bool:
    """True if a signal raised `error` in whichever code the main thread was running.

    Ctrl-C, or `sys.exit()` in a signal handler, is meant for the program and has to propagate.
    """
    if not issubclass(type(error), (KeyboardInterrupt, SystemExit)):
        return False
    trace = _traceback(error)
    if trace is None or threading.current_thread() is not threading.main_thread():
        return False
    handlers = _signal_handlers()
    while trace.tb_next:
        trace = trace.tb_next
        if trace.tb_frame.f_code in handlers:
            return True
    # Python's default SIGINT handler adds no traceback frame. Recognize its `KeyboardInterrupt` by
    # the fact that it did not originate from a `raise` instruction.
    instruction = dis.opname[trace.tb_frame.f_code.co_code[trace.tb_lasti]]
    return type(error) is KeyboardInterrupt and instruction != "RAISE_VARARGS"


def _signal_handlers() -> list[CodeType | None]:
    handlers = (signal.getsignal(number) for number in signal.valid_signals())
    return [getattr(implementation(handler), "__code__", None) for handler in handlers if callable(handler)]


def _encodable(text: str) -> str:
    """Replaces lone surrogates, which UTF-8 cannot encode, with visible escapes."""
    return str.encode(text, errors="backslashreplace").decode()


# `_type_name` and `_traceback` use the built-in descriptors directly, to bypass overrides in a
# subclass or metaclass.


def _type_name(error: BaseException) -> str:
    return _encodable(vars(type)["__name__"].__get__(type(error)))


def _traceback(error: BaseException) -> TracebackType | None:
    trace: TracebackType | None = vars(BaseException)["__traceback__"].__get__(error)
    return trace

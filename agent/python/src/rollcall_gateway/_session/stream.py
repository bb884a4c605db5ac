"""The control values of streamed replies, which travel in the metadata of ordinary calls.

`docs/devices/protocol.md` has the specification.
"""

from __future__ import annotations

import re
from typing import NamedTuple

from .limits import STREAM_PARTS_AHEAD

#: The metadata key of all stream control values, in calls and in replies.
STREAM_KEY = "rollcall-stream"
#: The metadata key in which a node passes the action that it checked a request against.
STREAM_ACTION_KEY = "rollcall-stream-action"
#: The metadata key that marks an operator's request, which must not keep the stream alive.
STREAM_INSPECT_KEY = "rollcall-stream-inspect"
#: The action under which a device receives a stream request.
STREAM_ACTION = "rollcall.stream"

_CONTROL = re.compile(r"([a-z]+) ([0-9a-f]{32})((?: [0-9]{1,15}){0,3})")
#: How many numbers follow the id, by the first word.
_NUMBERS = {"open": 0, "tunnel": 0, "more": 0, "read": 3, "write": 1, "keep": 0, "close": 0}


class Control(NamedTuple):
    """A control value that names a stream, such as `open ID` or `read ID PART RECEIVED BYTES`."""

    verb: str
    stream_id: str
    numbers: tuple[int, ...]


def parse_control(text: str) -> Control | None:
    """Parses a control value. Returns None if it is malformed or does not name a stream."""
    match = _CONTROL.fullmatch(text)
    if match is None:
        return None
    control = Control(match[1], match[2], tuple(map(int, match[3].split())))
    if len(control.numbers) != _NUMBERS.get(control.verb):
        return None
    if control.verb == "read":
        part, received, max_bytes = control.numbers
        if not received <= part < received + STREAM_PARTS_AHEAD or max_bytes == 0:
            return None
    return control

"""Runs the shared script for streams against the device's buffer."""

from scripts import check

from rollcall_gateway._session.stream import parse_control
from rollcall_gateway._session.stream_buffer import OUT_OF_ORDER, WAIT, StreamBuffer, StreamFailure


def describe(name, reply) -> str:
    if reply == OUT_OF_ORDER:
        return f"{name} out-of-order"
    if isinstance(reply, StreamFailure):
        return f"{name} failed {reply.message}"
    return f"{name} wait" if reply == WAIT else f"{name} {reply.status} [{reply.payload.decode()}]"


def test_stream_buffer_matches_golden_script() -> None:
    buffer, now = StreamBuffer(10), 0

    def run(words: list[str]) -> str:
        nonlocal buffer, now
        effects = []
        match words:
            case ["new"]:
                buffer, now = StreamBuffer(10), 0
            case ["push", text]:
                buffer.push(text.encode())
            case ["take", size]:
                effects.append(f"[{buffer.take(int(size)).decode()}]")
            case ["end"]:
                buffer.end(None)
            case ["fail", message]:
                buffer.end(message)
            case ["read", name, *numbers, seconds]:
                if control := parse_control(" ".join(["read", "a" * 32, *numbers])):
                    effects += (describe(*reply) for reply in buffer.read(name, *control.numbers, int(seconds), now))
                else:
                    effects.append(f"{name} malformed")
            case ["cancel", name]:
                buffer.remove_reads(lambda read: read == name)
            case ["pass", seconds]:
                now += int(seconds)
            case ["room"]:
                effects.append("room" if buffer.capacity > 0 else "full")
            case _:
                raise AssertionError(words)
        return "\n".join([*effects, *(describe(*reply) for reply in buffer.replies(now))])

    check("stream.txt", run)

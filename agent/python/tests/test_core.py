"""Runs the Rust agent's single-device golden scripts against the Python state machine."""

import re
from collections.abc import Iterator

import pytest
from scripts import ROOT

from rollcall_gateway._core import events as ev
from rollcall_gateway._core import limits
from rollcall_gateway._core.connections import Session
from rollcall_gateway._core.core import Core
from rollcall_gateway._session import messages as wire

SCRIPTS = {path.stem: path.read_text() for path in sorted((ROOT / "agent/golden").glob("*.txt"))}
SINGLE_DEVICE_SCRIPTS = [name for name, text in SCRIPTS.items() if not re.search(r"^devices [^1]", text, re.MULTILINE)]


def code(name: str) -> wire.CloseCode:
    return wire.CloseCode[name]


def wait(words: list[str]) -> float | None:
    word = words.pop(0) if words else "-"
    return None if word == "-" else float(word)


def addresses(words: list[str]) -> list[str]:
    return words.pop(0).split(",") if words else []


def call(tag: str, epoch: str, action: str, remaining: float | None, payload: bytes, **more: object) -> wire.Call:
    first, size = payload[:10], len(payload)
    return wire.Call(int(tag), f"t{tag}".encode(), int(epoch), action, "", remaining, first, size, **more)


def frame(command: str, words: list[str]) -> wire.FromNode:
    """Builds the frame for a script command from the words after its connection and slot."""
    match command, words:
        case "welcome", [node, *rest]:
            return wire.Welcome(1, node, "k", 5.0, int(rest[0]) if rest else 100, 10, 3)
        case "resend", [token]:
            return wire.Resend([token.encode()], 100)
        case "ack", []:
            return wire.Ack()
        case "attached", [epoch, *tail]:
            return wire.Attached("k", int(epoch), b"", tail == ["resumed"], tail == ["replay"])
        case "refused", [name, *rest]:
            return wire.AttachRefused(code(name), "no", wait(rest), addresses(rest))
        case "closed", [name, *rest]:
            return wire.Closed(code(name), "no", wait(rest))
        case "superseded", [epoch, *tail]:
            return wire.Superseded(int(epoch), tail == ["same"])
        case "away", [name, *rest]:
            return wire.GoAway(code(name), wait(rest), addresses(rest), "bye")
        case "reauth", rest:
            return wire.Reauth(wait(rest))
        case "credit", [tag, size]:
            return wire.Credit(int(tag), int(size))
        case "ping", [number]:
            return wire.Ping(int(number))
        case "cancel-token", [token]:
            return wire.Cancel(0, token.encode())
        case "cancel", [tag]:
            return wire.Cancel(int(tag))
        case "chunk", [tag, size, *last]:
            return wire.Chunk(int(tag), bytes(int(size)), last == ["last"])
        case "same", [tag, epoch, request_id, payload, *reports]:
            reports = reports == ["reports"]
            same = call(tag, epoch, "work", 30.0, payload.encode(), idempotent=True, report_start=reports)
            same.request_id = request_id
            return same
        case "call", [tag, epoch, action, *rest]:
            remaining = wait(rest)
            return call(tag, epoch, action, remaining, bytes(int(rest[0]) if rest else 2))
    raise AssertionError((command, words))


def event(command: str, words: list[str]) -> ev.Input:
    number = int(words[0]) if words and words[0].isdigit() else 0
    match command:
        case "tick":
            return ev.Tick()
        case "stop":
            return ev.Stop(wait(words))
        case "done":
            return ev.Finished(number, ev.Reply(bytes(int(words[1]) if len(words) > 1 else 2)))
        case "failed":
            return ev.Finished(number, ev.Failed("broken"))
        case "stopped":
            return ev.Finished(number, None)
        case "written":
            return ev.Written(number)
        case "connected":
            return ev.Connected(number)
        case "lost":
            return ev.Lost(number, "gone", code((words[1:] or ["UNSPECIFIED"])[0]), words[2:] == ["final"])
    return ev.Received(number, int(words[1]), frame(command, words[2:]))


def format_duration(seconds: float) -> str:
    """Formats a duration like Rust's `Debug`."""
    seconds = round(seconds, 6)
    return f"{seconds:.12g}s" if seconds >= 1 or seconds == 0 else f"{seconds * 1000:.6g}ms"


def some(seconds: float | None) -> str:
    return "None" if seconds is None else f"Some({format_duration(seconds)})"


def rust(code: wire.CloseCode) -> str:
    return code.name.title().replace("_", "")


def state(state: ev.State) -> str:
    match state:
        case ev.Connecting(server):
            return f'Connecting {{ server: "{server}" }}'
        case ev.AttachedTo(node, epoch):
            return f'Attached {{ node: "{node}", epoch: {epoch} }}'
        case ev.Waiting(why, retry_in):
            return f'Waiting {{ why: "{why}", retry_in: {format_duration(retry_in)} }}'
        case ev.RefusedBy(code, message, retry_in):
            return f'Refused {{ code: {rust(code)}, message: "{message}", retry_in: {format_duration(retry_in)} }}'
        case ev.Stopped(None):
            return "Stopped(Shutdown)"
        case ev.Stopped(code, message):
            return f'Stopped(Refused {{ code: {rust(code)}, message: "{message}" }})'


def tokens(tokens: list[bytes]) -> str:
    return ",".join(sorted(token.decode() for token in tokens))


def sent(body: wire.FromDevice) -> str:
    match body:
        case wire.Attach():
            lists = f"running [{tokens(body.running)}] finished [{tokens(body.finished)}] gone [{tokens(body.gone)}]"
            tail = (" all" if body.lists_all else "") + (" stopping" if body.stopping else "")
            return f"attach {body.device_id} number {body.attach_number} newest {body.newest_epoch} {lists}{tail}"
        case wire.Refused():
            return f"refused tag {body.tag} {wire.RefusedReason(body.reason).name}"
        case wire.Cancelled():
            token = f" token {body.token.decode()}" if body.token else ""
            return f"cancelled tag {body.tag} executed {str(body.executed).lower()}{token}"
        case wire.Started():
            return f"started tag {body.tag}"
        case wire.Credit():
            return f"credit tag {body.tag} bytes {body.amount}"
        case wire.Pong():
            return f"pong {body.number}"
        case wire.AckRequest():
            return "ack request"
        case wire.Missing():
            return f"missing [{tokens(body.tokens)}] epoch {body.epoch}"
        case wire.Stopping():
            return "stopping"
        case wire.Detach():
            return "detach"
    raise AssertionError(body)


def format_effect(effect: ev.Effect) -> Iterator[str]:
    match effect:
        case ev.Dial(connection, server):
            yield f"dial {connection} {server}"
        case ev.SetChunkBytes(connection, chunk_bytes):
            yield f"chunks {connection} of {chunk_bytes}"
        case ev.AddCredit(connection, tag, amount):
            yield f"may send {connection}/1 tag {tag} bytes {amount}"
        case ev.CancelResult(connection, tag):
            yield f"cancel result {connection}/1 tag {tag}"
        case ev.Discard(connection):
            yield f"discard {connection}/1"
        case ev.Send(connection, slot, body):
            yield f"send {connection}/{slot} {sent(body)}"
        case ev.SendResult(connection, call, result):
            answer = f"tag {result.tag} token {result.token.decode()} epoch {result.epoch} bytes {len(result.payload)}"
            error = f' error "{result.error.message}"' if result.error else ""
            yield f"reply {connection}/1 {answer}{error}{' again' if call is None else ''}"
        case ev.Start(call, request, deadline):
            yield f"start {call} on d1 bytes {len(request.payload)} until {some(deadline)}"
        case ev.Report(reported):
            yield f"state d1 {state(reported)}"
        case _:
            yield " ".join([type(effect).__name__.lower(), *map(str, effect)])


@pytest.mark.parametrize("name", SINGLE_DEVICE_SCRIPTS)
def test_core_matches_golden_script(name: str) -> None:
    script, expected = SCRIPTS[name].split("---\n", 1)
    core, output = None, []
    for step, line in enumerate(line for line in script.splitlines() if line and not line.startswith("#")):
        command, *words = line.split()
        if core is None:
            _, capacity, *actions = words if command == "devices" else ["1", "2"]
            session = Session("default", "d1", wire.Profile(actions=actions or ["work"], capacity=int(capacity)))
            core = Core(7, ["http://a:1", "http://b:1", "http://c:1"], session)
        if command == "devices":
            continue
        # Advance slightly at each step, to absorb floating-point error in deadlines.
        effects = core.handle(event(words[0], words[1:]), float(command) + step * 1e-9, 0.5)
        output += [f"> {line}", *(f"  {text}" for effect in effects for text in format_effect(effect))]
        output.append(f"  wake {some(core.wake_at())}")
    # `note` lines are counters that only the Rust agent has.
    assert output == [line for line in expected.splitlines() if not line.startswith("  note ")]


def test_result_is_retained_while_caller_may_wait() -> None:
    core, now = Core(7, ["ws://a:1"], Session("default", "d1", wire.Profile(actions=["work"], capacity=2))), 0.0

    def attach(connection: int) -> wire.Attach:
        core.handle(ev.Connected(connection), now, 0.5)
        # With these settings, a node waits up to 102 s for the result of a disconnected device.
        welcome = wire.Welcome(1, "n1", "k", 20.0, 100, 10, resume_window=42.0)
        effects = core.handle(ev.Received(connection, 0, welcome), now, 0.5)
        core.handle(ev.Received(connection, 1, wire.Attached("k", 1, b"", resumed=True)), now, 0.5)
        return next(effect.body for effect in effects if isinstance(effect, ev.Send))

    core.handle(ev.Tick(), now, 0.5)
    attach(1)
    core.handle(ev.Received(1, 1, call("1", "1", "work", 300.0, b"")), now, 0.5)
    core.handle(ev.Lost(1, "gone"), now, 0.5)
    core.handle(ev.Finished(1, ev.Reply(b"done")), now, 0.5)
    now = 90.0
    core.handle(ev.Tick(), now, 0.5)
    again = attach(2)
    assert (again.finished, again.gone, again.lists_all) == ([b"t1"], [], True)


def run_script(*lines: str) -> tuple[Core, list[str]]:
    """Runs script lines on a device that has one running call, and returns the effects of the last line."""
    core = Core(7, ["ws://a:1", "ws://b:1"], Session("default", "d1", wire.Profile(actions=["work"], capacity=2)))
    for line in ("0 tick", "0 connected 1", "0 welcome 1 0 n1", "0 attached 1 1 100", "0 call 1 1 1 100 work", *lines):
        now, command, *words = line.split()
        effects = list(core.handle(event(command, words), float(now), 0.5))
    return core, [text for effect in effects for text in format_effect(effect)]


def test_only_first_dial_after_heartbeat_timeout_is_short() -> None:
    core, effects = run_script("10 tick", "11 tick")
    assert (effects[-1], core.wake_at()) == ("dial 2 ws://a:1", 12)
    core, effects = run_script("10 tick", "11 tick", "12 tick", "13 tick", "13 lost 3", "15 tick")
    assert (effects[-1], core.wake_at()) == ("dial 4 ws://a:1", None)


@pytest.mark.parametrize("written", [[], ["100 written 1"]])
def test_call_is_listed_after_slow_upload_of_reply_that_is_not_kept(written: list[str], monkeypatch) -> None:
    for name in ("SENT_BYTES", "REPLAY_BYTES"):
        monkeypatch.setattr(limits, name, 10)
    upload = ["0 done 1 50", "100 ping 1 0 1", *written, "100 lost 1"]
    _, effects = run_script(*upload, "101 tick", "101 connected 2", "101 welcome 2 0 n1")
    assert effects[-1].endswith("running [] finished [] gone [t1] all")


def test_call_is_listed_after_interrupted_replay(monkeypatch) -> None:
    for name in ("LARGE_RESULT_BYTES", "SENT_BYTES"):
        monkeypatch.setattr(limits, name, 10)
    resume = ["0 done 1 50", "0 lost 1", "1 tick", "1 connected 2", "1 welcome 2 0 n1", "1 attached 2 1 100 resumed"]
    _, effects = run_script(*resume, "100 ping 2 0 1", "100 lost 2", "101 tick", "101 connected 3", "101 welcome 3 0 n")
    assert effects[-1].endswith("running [] finished [] gone [t1] all")


@pytest.mark.parametrize(
    ("lines", "end"),
    [
        # The handler has finished, but the node does not acknowledge its reply.
        (["1 stop", "40 ping 1 0 1", "40 done 2", "40 written 2"], 50),
        # The handler ignores its cancellation, or its deadline.
        (["1 stop", "20 cancel 1 1 2"], 30),
        (["1 stop", "60 ping 1 0 1"], 70),
        # An explicit grace period takes precedence.
        (["1 stop 15"], 16),
        (["1 stop", "2 stop 15"], 17),
    ],
)
def test_stop_waits_for_calls_until_their_deadlines(lines: list[str], end: int) -> None:
    for now in (end - 1, end):
        _, effects = run_script("0 call 1 1 2 100 work 60", *lines, f"{now} ping 1 0 1")
        assert ("send 1/1 detach" in effects) == (now == end)


def test_payload_limit_outlives_connection() -> None:
    core, _ = run_script("1 lost 1")
    assert core.max_payload == 100


def test_golden_scripts_are_found() -> None:
    assert len(SINGLE_DEVICE_SCRIPTS) > 20

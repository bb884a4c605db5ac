"""Tests enrolment and key storage against a mock node."""

import asyncio
import errno
import json
import os
import subprocess
import sys
import time
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest
from device_node import TIMEOUT
from enrol_node import ACCEPTED, REFUSED, enrol_node, verified

from rollcall_gateway import Device, DeviceRefused, Enrolment
from rollcall_gateway._core import connections
from rollcall_gateway._enrolment.key_file import KeyFile
from rollcall_gateway._enrolment.keys import Record
from rollcall_gateway._session import messages as wire

TOKEN = "rollcall_enrol_secret"
DAY = 86_400


@pytest.fixture(autouse=True)
def short_backoff(monkeypatch) -> None:
    for name in ("DIAL", "REFUSED"):
        monkeypatch.setattr(connections, name, connections.DIAL._replace(min=0.01, max=0.02))


def run(scenario) -> None:
    async def with_node() -> None:
        async with enrol_node() as node:
            await scenario(node)

    asyncio.run(asyncio.wait_for(with_node(), 3 * TIMEOUT))


@asynccontextmanager
async def serving(url, namespace="", **options):
    task = asyncio.create_task(Device("d1", group="g", namespace=namespace).serve(url, enrolment=Enrolment(**options)))
    try:
        yield task
    finally:
        task.cancel()
        with suppress(asyncio.CancelledError, DeviceRefused):
            await task


def stored(key_dir: Path) -> Record:
    return Record.decode(KeyFile(key_dir, "default/d1").load(), "default/d1")


async def attach(node, key_dir):
    """Attaches the next connection, and waits until the device has stored its session."""
    peer = await node.peer()
    await peer.welcome()
    while not stored(key_dir).session:
        await asyncio.sleep(0.01)
    return peer


async def reject(peer) -> None:
    await peer.send(wire.GoAway(code=wire.CloseCode.UNAUTHENTICATED, message="authentication failed"), slot=0)


def is_fresh(claims, node) -> bool:
    return 300 < claims["exp"] - time.time() - node.clock_ahead <= 601


class MemoryStore:
    text = None

    def load(self):
        return self.text

    def save(self, text) -> None:
        self.text = text


def test_device_enrols_once_and_restarts_without_token(tmp_path, monkeypatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    key_dir = tmp_path / "state/rollcall"

    async def scenario(node) -> None:
        async with serving(node.url, token=TOKEN):
            peer = await attach(node, key_dir)
        key = stored(key_dir).key.public
        assert node.requests == [{"token": TOKEN, "namespace": "default", "device_id": "d1", "public_key": key}]
        assert verified(peer, key).items() >= {"alg": "EdDSA", "kid": "device:default/d1", "aud": "rollcall"}.items()
        async with serving(node.url, token_file=tmp_path / "deleted.token"):
            assert verified(await node.peer(), key)["session"] == {"epoch": 1, "resume_token": "cmVzdW1l"}
        assert len(node.requests) == 1

    run(scenario)
    modes = {path.name: path.stat().st_mode & 0o777 for path in (key_dir, *key_dir.iterdir())}
    assert modes == {"rollcall": 0o700, "default.d1.json": 0o600}


def test_key_is_stored_before_it_is_sent_and_is_resent_after_failures(tmp_path, caplog) -> None:
    failures = [None, (404, ""), (200, "<html>"), (400, "<html>"), (412, {"message": "level 8"}), (500, "x" * 99_999)]
    keys = set()

    def respond(request):
        keys.update((stored(tmp_path).new_key.public, request["public_key"]))
        return failures.pop(0) if failures else REFUSED

    async def scenario(node) -> None:
        node.respond = respond
        async with serving(node.url, token=TOKEN, key_dir=tmp_path):
            while "enrolment refused: the token is used up" not in caplog.text:
                await asyncio.sleep(0.01)
        node.respond = lambda _: ACCEPTED
        async with serving(node.url, token=TOKEN, key_dir=tmp_path):
            (key,) = keys
            verified(await node.peer(), key)

    run(scenario)
    for why in ("truncated", "not offer enrolment (HTTP 404)", "HTTP 400", "HTTP 412: 'level 8'", "longer than 65536"):
        assert why in caplog.text
    assert TOKEN not in caplog.text


def test_json_error_of_proxy_is_retried(tmp_path, caplog) -> None:
    failures = [(400, {"message": "bad route"}), (401, {"message": "Unauthorized"})]

    async def scenario(node) -> None:
        node.respond = lambda _: failures.pop(0) if failures else ACCEPTED
        async with serving(node.url, token=TOKEN, key_dir=tmp_path):
            await node.peer()

    run(scenario)
    assert "HTTP 400: 'bad route'" in caplog.text
    assert "HTTP 401: 'Unauthorized'" in caplog.text


def test_refused_token_file_is_read_again(tmp_path) -> None:
    file = tmp_path / "token"
    file.write_text("old")

    def respond(request):
        file.write_text(TOKEN)
        return ACCEPTED if request["token"] == TOKEN else REFUSED

    async def scenario(node) -> None:
        node.respond = respond
        async with serving(node.url, token_file=file, key_dir=tmp_path):
            verified(await node.peer(), node.requests[0]["public_key"])
        assert [request["token"] for request in node.requests] == ["old", TOKEN]

    run(scenario)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("form", ["{}\r\n\r\n", ' "{}" ', "'{}'", "Bearer {}", "{}\u00a0"])
def test_token_file_works_as_editors_and_shells_save_it(tmp_path, form, encoding) -> None:
    (tmp_path / "token").write_bytes(form.format(TOKEN).encode(encoding))
    assert Enrolment(token_file=tmp_path / "token").token.get() == TOKEN


@pytest.mark.parametrize(
    ("files", "message"),
    [
        ({}, "No such file.*token"),
        ({"token": "\n"}, "token: the enrolment token is empty"),
        ({"token": f"{TOKEN}\n{TOKEN}"}, "expected only the enrolment token"),
        ({"token": TOKEN, "default.d1.json": ""}, "default.d1.json: its content is not a device key"),
        ({"token": TOKEN, "default.d1.json": '{"device": "default/d1", "key": "secret"}'}, "not a device key"),
        ({"default.d1.json": json.dumps({"device": "a/b", "key": "A" * 43 + "="})}, "holds the key of device 'a/b'"),
        ({"token": TOKEN}, "invalid enrolment request: too long"),
    ],
)
def test_problem_that_retry_cannot_fix_raises(tmp_path, files, message) -> None:
    for name, content in files.items():
        (tmp_path / name).write_text(content)

    async def scenario(node) -> None:
        node.respond = lambda _: (400, {"code": "invalid_argument", "message": "too long"})
        async with serving(node.url, token_file=tmp_path / "token", key_dir=tmp_path) as task:
            with pytest.raises(DeviceRefused, match=f"^INVALID: .*{message}") as caught:
                await task
        assert "secret" not in str(caught.value)

    run(scenario)
    assert {name: (tmp_path / name).read_text() for name in files} == files


def test_device_enrols_once_a_full_disk_has_space(caplog) -> None:
    class FullOnce(MemoryStore):
        is_full = True

        def save(self, text) -> None:
            if self.is_full:
                self.is_full = False
                raise OSError(errno.ENOSPC, "No space left on device")
            super().save(text)

    async def scenario(node) -> None:
        async with serving(node.url, token=TOKEN, store=FullOnce()):
            verified(await node.peer(), node.requests[0]["public_key"])

    run(scenario)
    assert "No space left" in caplog.text


def test_custom_store_keeps_key_and_broken_store_uses_no_token() -> None:
    class Forgetful(MemoryStore):
        def save(self, text) -> None:
            pass

    async def token() -> str:
        return TOKEN

    async def scenario(node) -> None:
        store = MemoryStore()
        for options, message in (
            ({"store": store}, "no enrolment token was given"),
            ({"store": Forgetful(), "token": token}, "does not return what was saved"),
        ):
            async with serving(node.url, **options) as task:
                with pytest.raises(DeviceRefused, match=message):
                    await task
        assert not node.requests
        for options in ({"token": token}, {}):
            async with serving(node.url, "blue", store=store, **options):
                assert verified(await node.peer(), node.requests[0]["public_key"])["kid"] == "device:blue/d1"

    run(scenario)


def test_devices_that_start_together_agree_on_key(tmp_path) -> None:
    async def scenario(node) -> None:
        async def start() -> None:
            async with serving(node.url, token=TOKEN, key_dir=tmp_path) as task:
                await task

        tasks = [asyncio.create_task(start()) for _ in range(8)]
        for _ in tasks:
            verified(await node.peer(), node.requests[0]["public_key"])
        assert {request["public_key"] for request in node.requests} == {stored(tmp_path).key.public}
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)

    run(scenario)


def test_clock_is_corrected_by_enrolment_repeated_reauth_and_handshake(tmp_path) -> None:
    async def scenario(node) -> None:
        node.clock_ahead = 400 * DAY
        async with serving(node.url, token=TOKEN, key_dir=tmp_path):
            peer = await attach(node, tmp_path)
            key = node.requests[0]["public_key"]
            assert is_fresh(verified(peer, key), node)
            for ahead in (400 * DAY, DAY):
                node.clock_ahead = ahead
                await peer.send(wire.Reauth(), slot=0)
                assert is_fresh(verified((await peer.expect(wire.Credentials)).token, key), node)
            node.clock_ahead = -DAY
            peer.socket.transport.abort()
            await reject(await node.peer())
            assert is_fresh(verified(await node.peer(), key), node)
        assert len(node.requests) == 1

    run(scenario)


def test_rejected_key_with_session_is_enrolled_again(tmp_path) -> None:
    async def scenario(node) -> None:
        async with serving(node.url, token=TOKEN, key_dir=tmp_path):
            peer = await attach(node, tmp_path)
            before = stored(tmp_path).encode()
            peer.socket.transport.abort()
            await reject(await node.peer())
            peer = await node.peer()
        first, second = node.requests
        assert first == second
        assert "session" in verified(peer, first["public_key"])
        assert stored(tmp_path).encode() == before

    run(scenario)


def test_rejected_key_without_session_is_tried_until_one_new_key_is_accepted(tmp_path, caplog) -> None:
    async def scenario(node) -> None:
        async with serving(node.url, token=TOKEN, key_dir=tmp_path):
            peer = await node.peer()
            node.respond = lambda _: REFUSED
            peer.socket.transport.abort()
            await reject(await node.peer())
            peer = await node.peer()
            key, new_key = (request["public_key"] for request in node.requests)
            verified(peer, key)
            assert new_key != key
            node.respond = lambda _: ACCEPTED
            await reject(peer)
            assert "session" not in verified(await node.peer(), new_key)
        assert stored(tmp_path).key.public == new_key

    run(scenario)
    assert "lost in a restore: 'enrolment refused: the token is used up'" in caplog.text


def test_revoked_key_is_not_enrolled_again_after_restart_and_restore(tmp_path) -> None:
    async def scenario(node) -> None:
        async with serving(node.url, token=TOKEN, key_dir=tmp_path) as task:
            peer = await attach(node, tmp_path)
            node.is_key_revoked = True
            peer.socket.transport.abort()
            with pytest.raises(DeviceRefused):
                await task
        await node.peer()
        node.is_key_revoked = False
        async with serving(node.url, token=TOKEN, key_dir=tmp_path):
            await reject(await node.peer())
            await node.peer()
        key, new_key = (request["public_key"] for request in node.requests)
        assert new_key != key

    run(scenario)


def test_revoked_key_stops_device_and_only_new_key_replaces_it(tmp_path) -> None:
    async def scenario(node) -> None:
        async with serving(node.url, token=TOKEN, key_dir=tmp_path) as task:
            peer = await attach(node, tmp_path)
            node.is_key_revoked = True
            peer.socket.transport.abort()
            with pytest.raises(DeviceRefused, match=r"^UNAUTHENTICATED: the device's key was revoked"):
                await task
        (key,) = (request["public_key"] for request in node.requests)

        node.respond = lambda _: REFUSED
        for token, message in ((None, "key was revoked"), (TOKEN, "key was revoked.*used up")):
            async with serving(node.url, token=token, key_dir=tmp_path) as task:
                with pytest.raises(DeviceRefused, match=message):
                    await task
        assert stored(tmp_path).key.public == key

        def accept(_):
            node.is_key_revoked = False
            return ACCEPTED

        node.respond = accept
        async with serving(node.url, token="new", key_dir=tmp_path):
            # Skip the connections that presented the revoked key.
            *_, peer = [await node.peer() for _ in range(5)]
            assert "session" not in verified(peer, node.requests[-1]["public_key"])
        assert node.requests[-1]["public_key"] != key

    run(scenario)


def test_enrolment_uses_proxy_of_connection(tmp_path, monkeypatch) -> None:
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)

    async def scenario(node) -> None:
        monkeypatch.setenv("https_proxy", node.url.removeprefix("ws://"))
        async with serving("ws://node.invalid:7401", token=TOKEN, key_dir=tmp_path):
            await node.peer()
        assert node.tunnels == ["node.invalid:7401"] * 2

    run(scenario)


def test_key_files_stay_in_directory_and_differ_even_if_case_is_ignored(tmp_path) -> None:
    devices = ["default/d1", "default/D1", "default/../d1", "a.b/c", "a/b.c", "default/" + "ü" * 64]
    for device in devices:
        for text in (device.encode().hex(), "second"):
            KeyFile(tmp_path, device).create(text)
        assert KeyFile(tmp_path, device).load() == device.encode().hex()
    assert len({path.name.lower() for path in tmp_path.iterdir()}) == len(devices)


def test_invalid_arguments_are_rejected() -> None:
    conflicts = ({"token": "t", "token_file": "f"}, {"key_dir": "d", "store": MemoryStore()})
    for options in (*conflicts, {"key_dir": ""}, {"key_dir": 1}, {"store": {}}, {"token": "two words"}):
        with pytest.raises((TypeError, ValueError)):
            Enrolment(**options)
    for options in ({"enrolment": TOKEN}, {"enrolment": Enrolment(), "token": TOKEN}):
        with pytest.raises((TypeError, ValueError), match="Enrolment"):
            asyncio.run(Device("d1", group="g").serve("ws://127.0.0.1:1", **options))


def test_only_enrolment_needs_cryptography() -> None:
    program = "import sys; sys.modules['cryptography'] = None; from rollcall_gateway import *; print(1); Enrolment()"
    source = Path(__file__).parents[1] / "src"
    ran = subprocess.run([sys.executable, "-c", program], cwd=source, capture_output=True, text=True, check=False)
    assert ran.stdout == "1\n"
    assert "ImportError: enrolment needs the package `cryptography`: run `pip install cryptography`" in ran.stderr

"""Tests enrolment against a node with TLS and access rules."""

import asyncio
import os
import re
import subprocess
import sys
import time
from pathlib import Path
from types import SimpleNamespace

import pytest

from rollcall_gateway import AsyncClient, Device, DeviceRefused, Enrolment, NotExecuted
from rollcall_gateway._enrolment import device_key, enrol_route
from rollcall_gateway._worker import services

PACKAGE = Path(__file__).parents[2]
CERTIFICATES = Path(os.environ["ROLLCALL_CERTIFICATES"])
CA = CERTIFICATES / "ca.pem"
API, DEVICES = os.environ["ROLLCALL_API"], os.environ["ROLLCALL_DEVICES"]


def cli(*words: object) -> None:
    credentials = ["--ca", CA, "--cert", CERTIFICATES / "harness.pem", "--key", CERTIFICATES / "harness-key.pem"]
    subprocess.run([os.environ["ROLLCALL_CLI"], *words, "--addr", API, *credentials], check=True)


def create_token(device: str, file: Path, *flags: str) -> Path:
    cli("enrol", "token", device, "--group", "boards", "--out", file, *flags)
    return file


async def ping(device: str) -> str:
    async with AsyncClient(API, ca=CA, token="the-token-of-shop") as client:
        return (await client.call("boards", "ping", device=device, connect_wait=60, timeout=90)).value


def start(device_id: str, **options) -> tuple[Device, asyncio.Task]:
    device = Device(device_id, group="boards")
    device.action("ping")(lambda _: device_id)
    return device, asyncio.create_task(device.serve(DEVICES, ca=CA, enrolment=Enrolment(**options)))


async def stop(device: Device, serving: asyncio.Task) -> None:
    device.stop()
    await serving


def test_documented_example_enrols(tmp_path: Path) -> None:
    create_token("board-7", tmp_path / "boards.token")
    page = (PACKAGE.parents[1] / "docs/devices/python.md").read_text()
    example = re.search(r"^## Enrolment$.*?^```python\n(.*?)^```", page, re.MULTILINE | re.DOTALL)[1]
    program = example.replace("wss://rollcall.example.com:7401", DEVICES)
    environment = {**os.environ, "SSL_CERT_FILE": str(CA), "PYTHONPATH": str(PACKAGE / "src")}
    with subprocess.Popen([sys.executable, "-c", program], cwd=tmp_path, env=environment) as device:
        try:
            assert asyncio.run(ping("board-7")) == "pong"
        finally:
            device.terminate()


def test_one_token_enrols_fleet_but_cannot_take_over_or_revive_device(tmp_path: Path, caplog, monkeypatch) -> None:
    fleet = {"token_file": create_token("fleet-*", tmp_path / "fleet.token", "--uses", "5"), "key_dir": tmp_path}

    async def run() -> None:
        first, (_, second) = (start(name, **fleet) for name in ("fleet-1", "fleet-2"))
        assert [await ping("fleet-1"), await ping("fleet-2")] == ["fleet-1", "fleet-2"]
        impostor = start("fleet-1", **{**fleet, "key_dir": tmp_path / "impostor"})
        while "enrolment refused: " not in caplog.text:
            await asyncio.sleep(0.01)
        await asyncio.gather(stop(*impostor), stop(*first))

        await asyncio.to_thread(cli, "enrol", "revoke", "fleet-2")
        with pytest.raises(DeviceRefused, match="key was revoked"):
            await second
        with pytest.raises(DeviceRefused, match=r"key was revoked.*enrolment refused"):
            await start("fleet-2", **fleet)[1]
        replaced = start("fleet-2", token_file=create_token("fleet-2", tmp_path / "exact.token"), key_dir=tmp_path)
        while not replaced[0].is_attached:
            await asyncio.sleep(0.01)
        await stop(*replaced)

        # Restart without a token, and with a clock that is a day slow.
        slow = SimpleNamespace(time=lambda: time.time() - 86_400, monotonic=time.monotonic)
        for module in (device_key, enrol_route):
            monkeypatch.setattr(module, "time", slow)
        restarted = start("fleet-1", key_dir=tmp_path)
        assert await ping("fleet-1") == "fleet-1"
        await stop(*restarted)

    asyncio.run(asyncio.wait_for(run(), 240))


@pytest.mark.parametrize("is_proxied", [False, True])
def test_device_makes_calls_and_receives_its_callers_identity(tmp_path: Path, monkeypatch, is_proxied: bool) -> None:
    name = f"calling é-{is_proxied}"
    # The request then takes the path for proxies, on which a loopback address is still dialled directly.
    monkeypatch.setattr(services, "uses_proxy", lambda _: is_proxied)

    async def run() -> None:
        device, serving = start(name, token_file=create_token(name, tmp_path / "token"), key_dir=tmp_path)
        device.action("who")(lambda value, call: [call.caller, value])
        large = "x" * 200_000
        assert (await device.call("boards", "who", large, device=name)).value == [f"device:default/{name}", large]
        from_thread = await asyncio.to_thread(asyncio.run, device.call("boards", "who", 1, device=name))
        assert from_thread.value == [f"device:default/{name}", 1]
        with pytest.raises(NotExecuted, match="PERMISSION_DENIED"):
            await device.call("boards", "ping")
        await stop(device, serving)
        with pytest.raises(NotExecuted, match="not attached"):
            await device.call("boards", "who", timeout=0.05)

    asyncio.run(asyncio.wait_for(run(), 240))

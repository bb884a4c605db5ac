"""Tests against nodes with TLS and access rules: the manual's examples with tokens, and client certificates."""

import asyncio
import os
import re
import subprocess
import sys
import time
from pathlib import Path

import pytest

from rollcall_gateway import AsyncClient, Client, Device, NotExecuted

PACKAGE = Path(__file__).parents[2]
CERTIFICATES = Path(os.environ["ROLLCALL_CERTIFICATES"])
API, DEVICES = os.environ["ROLLCALL_API"], os.environ["ROLLCALL_DEVICES"]
# The examples are written for `rollcall dev`, so add the credentials that production needs.
ADDRESSES = {
    '"ws://127.0.0.1:7401"': f'"{DEVICES}", token_file="board-1.token"',
    '"http://127.0.0.1:7400"': f'"{API}", token_file="shop.token"',
}


def examples(section: str) -> list[str]:
    page = (PACKAGE.parents[1] / "docs" / section / "python.md").read_text()
    return re.findall(r"^```python\n(.*?)^```", page, re.MULTILINE | re.DOTALL)


def test_documented_device_and_caller_examples_run(tmp_path: Path) -> None:
    for name, section in (("device.py", "devices"), ("caller.py", "calling")):
        block = examples(section)[0]
        for documented, address in ADDRESSES.items():
            block = block.replace(documented, address)
        assert "token_file" in block
        (tmp_path / name).write_text(block)
    for name in ("board-1", "shop"):
        (tmp_path / f"{name}.token").write_text(f"the-token-of-{name}\n")
    # Use the test CA as the system trust store.
    environment = {**os.environ, "SSL_CERT_FILE": str(CERTIFICATES / "ca.pem"), "PYTHONPATH": str(PACKAGE / "src")}
    python = {"cwd": tmp_path, "env": environment}
    with subprocess.Popen([sys.executable, "device.py"], **python) as device:
        try:
            until = time.monotonic() + 120
            while True:
                caller = subprocess.run([sys.executable, "caller.py"], **python, capture_output=True, text=True)
                if caller.returncode == 0:
                    break
                # The device has not attached yet.
                assert "NO_DEVICE" in caller.stderr or "ACTION_UNKNOWN" in caller.stderr, caller.stderr
                assert time.monotonic() < until, caller.stderr
                time.sleep(0.2)
            assert caller.stdout == "{'celsius': 21.5, 'room': 7} board-1\n"
            assert device.poll() is None
        finally:
            device.terminate()


def test_documented_examples_compile() -> None:
    blocks = examples("devices") + examples("calling")
    assert len(blocks) > 2
    for block in blocks:
        compile(block, "python.md", "exec")


def test_client_certificate_authenticates_without_token() -> None:
    files = {
        "ca": CERTIFICATES / "ca.pem",
        "cert": CERTIFICATES / "harness.pem",
        "key": CERTIFICATES / "harness-key.pem",
    }
    device = Device("kiosk-1", group="kiosks")

    @device.action
    def show(text: str) -> int:
        return len(text)

    async def run() -> None:
        serving = asyncio.create_task(device.serve(DEVICES, **files))
        async with AsyncClient(API, **files) as client:
            assert (await client.call("kiosks", "show", "hello", connect_wait=60, timeout=90)).value == 5
        with Client(API, **files) as client:
            assert (await asyncio.to_thread(client.call, "kiosks", "show", "you")).value == 3
        device.stop()
        await serving

    asyncio.run(asyncio.wait_for(run(), 240))


def test_invalid_token_and_untrusted_ca_are_rejected() -> None:
    ca = CERTIFICATES / "ca.pem"
    with Client(API, ca=ca, token="guessed") as client, pytest.raises(NotExecuted, match="UNAUTHENTICATED"):
        client.call("boards", "temperature")
    # The test CA is not in the system trust store.
    with Client(API) as client, pytest.raises(NotExecuted, match="certificate verify failed"):
        client.call("boards", "temperature")

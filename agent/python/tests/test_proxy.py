"""Tests which connections use a proxy, and their timeouts."""

import asyncio
import os

import pytest
from device_node import TIMEOUT
from enrol_node import enrol_node

from rollcall_gateway import Device, Enrolment
from rollcall_gateway._core import limits
from rollcall_gateway._worker import connect

PROXY = "http://127.0.0.1:1"


@pytest.fixture(autouse=True)
def no_proxy_variables(monkeypatch) -> None:
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        monkeypatch.delenv(name)


@pytest.mark.parametrize(
    ("host", "variables", "is_proxied"),
    [
        ("192.0.2.1", {"https_proxy": PROXY, "no_proxy": "192.0.2.0/24"}, False),
        ("192.0.2.1", {"https_proxy": PROXY, "NO_PROXY": "a.invalid, x/y,, 192.0.2.9/24 "}, False),
        ("192.0.2.1", {"https_proxy": PROXY, "no_proxy": "192.0.2.128/25,::/0,192.0.2.0/99"}, True),
        ("[2001:db8::1]", {"https_proxy": PROXY, "no_proxy": "192.0.2.0/24,2001:db8::/32"}, False),
        ("[2001:db8::1]", {"https_proxy": PROXY, "no_proxy": "2001:db8:0::1"}, False),
        ("node.invalid", {"https_proxy": PROXY, "no_proxy": "0.0.0.0/0"}, True),
        ("node.invalid", {"https_proxy": PROXY, "no_proxy": ".invalid"}, False),
        ("node.invalid", {"https_proxy": PROXY, "no_proxy": "node.invalid:7401"}, False),
        ("node.invalid", {"http_proxy": PROXY}, True),
        ("node.invalid", {"all_proxy": PROXY}, False),
    ],
)
def test_environment_selects_proxy_and_timeout(host, variables, is_proxied, monkeypatch) -> None:
    async def dial(_url, **options):
        return bool(options["proxy"]), options["open_timeout"]

    async def dial_directly(_url, _dial):
        return False, None

    monkeypatch.setattr(connect, "connect", dial)
    monkeypatch.setattr(connect, "_open_directly", dial_directly)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    dialled = asyncio.run(connect.open_connection(f"ws://{host}:7401", "/", None))
    assert dialled == (is_proxied, 15 if is_proxied else None)


def test_enrolment_and_connection_have_extra_time_for_proxy(tmp_path, monkeypatch) -> None:
    for name in ("DIAL_TIMEOUT", "ENROL_TIMEOUT"):
        monkeypatch.setattr(limits, name, 0)

    async def scenario() -> None:
        async with enrol_node() as node:
            monkeypatch.setenv("https_proxy", node.url.replace("ws:", "http:"))
            enrolment = Enrolment(token="secret", key_dir=tmp_path)
            task = asyncio.create_task(Device("d1", group="g").serve("ws://node.invalid:7401", enrolment=enrolment))
            await node.peer()
            assert node.tunnels == ["node.invalid:7401"] * 2
            task.cancel()
            await asyncio.wait([task])

    asyncio.run(asyncio.wait_for(scenario(), TIMEOUT))

"""Arguments and values are converted, or raise at the call site."""

import asyncio
import encodings
import json
import math
from dataclasses import dataclass
from datetime import date, datetime, timedelta, timezone
from decimal import Decimal
from enum import Enum
from functools import partial
from types import MappingProxyType
from urllib.parse import parse_qsl, urlsplit
from uuid import UUID

import pytest
from http_node import Answer, http_node
from hypothesis import given, settings
from hypothesis import strategies as st

from rollcall_gateway import AsyncClient, Client, Device
from rollcall_gateway._values import decode_value, encode_value

#: Never contacted, because each test raises before sending.
URL = "http://127.0.0.1:1"


class Site(str, Enum):
    NORTH = "north"


class Mode(Enum):
    ECO = 1


@dataclass
class Reading:
    day: date
    price: Decimal


@pytest.mark.parametrize("kind", [Client, AsyncClient])
def test_empty_ids_and_filters_are_rejected(kind) -> None:
    client = kind(URL)
    commands = client.commands
    for function, options in [
        (partial(client.call, group="g", action="a"), ["device", "group", "action"]),
        (partial(commands.send, group="g", action="a"), ["device", "key", "group", "action"]),
        (commands.get, ["command_id"]),
        (commands.cancel, ["command_id"]),
        (commands.list, ["device", "key", "group"]),
        (commands.watch, ["device", "key", "group"]),
        (client.events, ["group", "topic", "queue"]),
    ]:
        for option in options:
            with pytest.raises(ValueError, match=f"^{option} must not be empty"):
                function(**{option: ""})


@pytest.mark.parametrize("kind", [Client, AsyncClient])
@pytest.mark.parametrize(
    ("options", "message"),
    [
        ({"device": []}, "device must be a string, not list"),
        ({"device": False}, "device must be a string, not bool"),
        ({"device": b"d"}, "device must be a string, not bytes"),
        ({"device": "d\ud83d"}, "device has a lone surrogate at index 1"),
        ({"labels": {"site": None}}, r"labels\['site'\] must be a string, not NoneType"),
        ({"labels": "site=north"}, "labels must be a mapping, not str"),
        ({"labels": {1: "a", "1": "b"}}, "labels has the key '1' twice"),
        ({"metadata": {"a": "\udce9"}}, r"metadata\['a'\] has a lone surrogate"),
        ({"timeout": "5s"}, "timeout must be a number of seconds, not str"),
        ({"timeout": math.nan}, "timeout must not be NaN"),
        ({"content_type": b"text/plain"}, "content_type must be a string"),
    ],
)
def test_invalid_option_is_named_in_error(kind, options, message) -> None:
    for function in (kind(URL).call, kind(URL).commands.send):
        with pytest.raises((TypeError, ValueError), match=message):
            function("g", "a", **options)


async def async_token():
    return "secret"


@pytest.mark.parametrize(
    ("mistake", "message"),
    [
        (lambda: Client([]), "at least one node address is required"),
        (lambda: Client(None), "the address of a node must be a string"),
        (lambda: Client(f"{URL},{URL}"), "invalid node address"),
        (lambda: Client("http://127.0.0.1:port"), "invalid node address"),
        (lambda: Client("http://me:secret@h:1/?key=secret"), "address 'http://...h:1/...':"),
        (lambda: Client(f"{URL}/v1/attach"), "an address for devices"),
        (lambda: Client(URL, token=b"secret"), "token must be a string or a function"),
        (lambda: Client(URL, token=""), "the token is empty"),
        (lambda: Client(URL, token=async_token), "needs an AsyncClient"),
        (lambda: Client(URL, ca=True), "ca must be a path"),
        (lambda: AsyncClient(URL, connections=0), "connections must be at least 1"),
        (lambda: Client(URL).call("g", "a", idempotent="false"), "idempotent must be True or False"),
        (lambda: Client(URL).call("g", "a", content_type="a\r\nb: c"), "content_type must be printable ASCII"),
        (lambda: Client(URL).commands.list(states=["DONE"]), "states has 'DONE'"),
        (lambda: Device("", group="g"), "device_id must not be empty"),
        (lambda: Device(None, group="g"), "device_id must be a string"),
        (lambda: Device("d", group=[]), "at least one group"),
        (lambda: Device("d", group=["g", ""]), "group must not be empty"),
        (lambda: Device("d", group="g", labels={"a": 1.5}), r"labels\['a'\] must be a string"),
        (lambda: Device("d", group="g").action(partial(print)), "has no name"),
        (lambda: Device("d", group="g").action("a")(7), "must be callable"),
        (lambda: Device("d", group="g").action("é" * 65)(print), "at most 128 bytes"),
        (lambda: list(map(Device("d", group="g").action, map(named, range(257)))), "at most 256 actions"),
        (lambda: Device("d", group="g").emit("door\ud83d"), "topic has a lone surrogate"),
        (lambda: Device("d", group="g").emit("door", b"", content_type=b"a/b"), "content_type must be a string"),
        (lambda: asyncio.run(Device("d", group="g").serve(URL, grace="10")), "grace must be a number"),
    ],
)
def test_invalid_argument_raises_immediately(mistake, message) -> None:
    with pytest.raises((TypeError, ValueError), match=message):
        mistake()


def named(number):
    function = partial(print)
    function.__name__ = f"action-{number}"
    return function


def test_ids_labels_and_durations_are_converted() -> None:
    with http_node(lambda _: Answer()) as node, Client([node.url, node.url]) as client:
        labels = {"floor": 3, "lit": True, Site.NORTH: UUID(int=1)}
        client.call(Site.NORTH, "a", device=0, labels=labels, connect_wait=timedelta(seconds=2), timeout=math.inf)
    url = urlsplit(node.requests[0].path)
    query = dict(parse_qsl(url.query))
    assert query.pop("timeout").endswith("ms")
    assert url.path == "/v1/groups/north/actions/a"
    assert query == {
        "device_id": "0",
        "connect_wait": "2000ms",
        "labels.floor": "3",
        "labels.lit": "true",
        "labels.north": str(UUID(int=1)),
    }


@pytest.mark.parametrize(
    ("value", "received"),
    [
        (Reading(date(2026, 1, 2), Decimal("0.10")), {"day": "2026-01-02", "price": "0.10"}),
        (datetime(2026, 1, 2, 3, tzinfo=timezone.utc), "2026-01-02T03:00:00+00:00"),
        ({UUID(int=1): Mode.ECO, Mode.ECO: Site.NORTH}, {str(UUID(int=1)): 1, "1": "north"}),
        (MappingProxyType({"a": {1}}), {"a": [1]}),
    ],
)
def test_common_types_are_sent_as_json(value, received) -> None:
    assert decode_value(*encode_value(value)) == received


@pytest.mark.parametrize(
    "value", [math.nan, [date.min, math.inf], Decimal("NaN"), {math.nan: date.min}, {Mode.ECO: 1, "1": 2}, [b"a"]]
)
def test_lossy_json_value_is_rejected(value) -> None:
    with pytest.raises((TypeError, ValueError), match="JSON"):
        encode_value(value)


@settings(max_examples=100, derandomize=True, database=None, deadline=None)
@given(st.text(st.characters(exclude_categories=["Cs"]) | st.sampled_from('\ud83d\\"u'), max_size=8))
def test_lone_surrogate_round_trips_as_valid_utf8(text) -> None:
    payload, _ = encode_value({text: text})
    assert json.loads(payload.decode()) == {text: text}


def test_text_is_decoded_only_with_supported_charsets() -> None:
    assert decode_value("温度".encode("gbk"), 'Text/Plain; Charset="GBK"') == "温度"
    with pytest.raises(ValueError, match="not valid text"):
        decode_value(b"caf\xe9", "text/plain")
    known = len(encodings._cache)
    for charset in ("punycode", "unicode_escape", "no-such-charset"):
        assert decode_value(b"abc", f"text/plain; charset={charset}") == b"abc"
    assert len(encodings._cache) == known, "unsupported charsets should not grow the codec cache"


@pytest.mark.parametrize(
    "options", [{"device_id": "d" * 129}, {"labels": {"a": "é" * 65}}, {"labels": dict.fromkeys(range(33), "")}]
)
def test_oversized_profile_raises_immediately(options) -> None:
    with pytest.raises(ValueError, match="at most"):
        Device(**{"device_id": "d", "group": "g", **options})

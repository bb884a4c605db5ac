"""Tests that an enrolled device keeps the addresses of nodes across restarts."""

import asyncio
import json
import threading
from queue import SimpleQueue

import pytest
from device_node import TIMEOUT
from enrol_node import enrol_node, verified
from test_enrolment import TOKEN, MemoryStore, run, serving

from rollcall_gateway import Enrolment
from rollcall_gateway._core.servers import Servers
from rollcall_gateway._enrolment.stored_servers import ServerStore, StoredServers
from rollcall_gateway._session import messages as wire


def restart(texts: list[str], configured: list[str], *lists: list[str], save=None) -> list[str]:
    """Opens a store as a new process would, and saves each of `lists`. Returns the loaded addresses."""
    loaded: list[str] = []
    servers = StoredServers(ServerStore(lambda: texts[-1] if texts else None, save or texts.append), configured)
    servers.load(loaded.extend)
    for addresses in lists:
        servers.save(addresses)
        servers._thread.submit(list).result(TIMEOUT)
    servers._thread.submit(list).result(TIMEOUT)
    servers.close()
    return loaded


def test_restarted_device_finds_a_learned_node_without_its_configured_one(tmp_path) -> None:
    async def scenario(second) -> None:
        async with enrol_node() as first, serving(first.url, token=TOKEN, key_dir=tmp_path):
            await (await first.peer()).welcome(device_addrs=[second.url.removeprefix("ws://")])
            while not (tmp_path / "default.d1.servers").exists():
                await asyncio.sleep(0.01)
        async with serving(first.url, token=TOKEN, key_dir=tmp_path):
            verified(await second.peer(), first.requests[0]["public_key"])
        assert second.requests == []

    run(scenario)


def test_custom_store_receives_the_addresses_and_no_connection_waits_for_it() -> None:
    may_load, saved = threading.Event(), SimpleQueue()

    class Store(MemoryStore):
        save_servers = saved.put

        def load_servers(self) -> None:
            may_load.wait()

    async def scenario(node) -> None:
        store, address = Store(), node.url.removeprefix("ws://")
        async with serving(node.url, token=TOKEN, store=store):
            peer = await node.peer()
            await peer.welcome(device_addrs=[address])
            await peer.send(wire.Ping(1), slot=0)
            await peer.expect(wire.Pong)
            may_load.set()
            assert json.loads(await asyncio.to_thread(saved.get, timeout=TIMEOUT))["learned"] == [address]
        assert address not in store.text

    run(scenario)


def test_custom_store_needs_both_methods_or_neither() -> None:
    store = MemoryStore()
    store.save_servers = print
    with pytest.raises(TypeError, match="load_servers"):
        Enrolment(store=store)


def test_list_is_written_only_when_it_changes_and_an_empty_one_clears_it() -> None:
    texts: list[str] = []
    restart(texts, ["a", "b"], [], ["c:1", "d:1"], ["d:1", "c:1"])
    assert restart(texts, ["b", "a"], ["c:1", "d:1"]) == ["c:1", "d:1"]
    assert len(texts) == 1
    restart(texts, ["a", "b"], [])
    assert restart(texts, ["a", "b"]) == []


def test_list_is_ignored_if_the_configured_servers_have_changed() -> None:
    texts: list[str] = []
    restart(texts, ["a"], ["c:1"])
    assert restart(texts, ["a", "b"]) == []


@pytest.mark.parametrize("damaged", ["", '{"conf', "null", '{"configured": ["a"], "learned": [1]}'])
def test_damaged_content_and_failed_writes_are_logged_and_repaired(damaged, caplog) -> None:
    texts, failures = [damaged], [OSError("full")]

    def save(text: str) -> None:
        if failures:
            raise failures.pop()
        texts.append(text)

    assert restart(texts, ["a"], ["c:1"], ["c:1"], save=save) == []
    assert restart(texts, ["a"]) == ["c:1"]
    assert [message.split()[2] for message in caplog.messages] == ["read", "store"]


def test_restored_addresses_follow_the_configured_ones_keep_tls_and_never_replace_newer_ones() -> None:
    servers = Servers(["wss://a:1", "wss://b:1"])
    first = servers.next(0)
    servers.restore(["http://c:1", "a:1"])
    assert [first, servers.next(0), servers.next(0)] == ["wss://a:1", "wss://b:1", "wss://c:1"]
    servers.learn([])
    servers.restore(["c:1"])
    assert len(servers) == 2

"""Tests changes to the labels of a device, against a mock node."""

import pytest
from device_node import play

from rollcall_gateway import Device
from rollcall_gateway._session import messages as wire


async def assert_no_update(peer) -> None:
    for number in (1, 2):
        await peer.send(wire.Ping(number), slot=0)
        await peer.expect(wire.Pong, number=number)
    assert not any(isinstance(frame, wire.Update) for frame in peer.frames)


def test_changes_share_an_update_and_only_real_ones_are_sent() -> None:
    device = Device("d1", group="g", labels={"site": "hz1"})
    device.set_label("version", 1)

    async def script(node) -> None:
        peer = await node.peer()
        assert (await peer.welcome()).profile.labels == {"site": "hz1", "version": "1"}
        device.set_label("version", "1")
        device.remove_label("absent")
        await assert_no_update(peer)
        device.set_label("version", 2)
        device.remove_label("site")
        update = await peer.expect(wire.Update)
        assert update.profile.labels == {"version": "2"}
        for version in (3, 2):
            device.set_label("version", version)
            await assert_no_update(peer)
        await peer.send(wire.Updated(update.update_number))
        await assert_no_update(peer)

    play(device, script)


def test_handler_sets_a_label_from_its_thread() -> None:
    device = Device("d1", group="g")
    device.action("upgrade")(lambda _: device.set_label("beta", True))

    async def script(node) -> None:
        peer = await node.peer()
        await peer.welcome()
        await peer.call(1, "upgrade")
        profile = (await peer.expect(wire.Update)).profile
        assert (profile.labels, profile.actions) == ({"beta": "true"}, ["upgrade"])

    play(device, script)


@pytest.mark.parametrize("interruption", ["reconnect", "move"])
def test_newest_labels_reach_the_next_session(interruption) -> None:
    device = Device("d1", group="g")

    async def script(node) -> None:
        old = await node.peer()
        await old.welcome()
        device.set_label("version", 2)
        await old.expect(wire.Update)
        if interruption == "move":
            await old.send(wire.GoAway(code=wire.CloseCode.GOING_AWAY), slot=0)
        else:
            await old.socket.close()
        new = await node.peer()
        device.set_label("version", 3)
        await new.send(wire.Welcome(protocol=1), slot=0)
        assert (await new.expect(wire.Attach)).profile.labels == {"version": "3"}
        device.set_label("version", 4)
        await new.send(wire.Attached("k", 2))
        assert (await new.expect(wire.Update)).profile.labels == {"version": "4"}

    play(device, script)


def test_invalid_label_raises_and_changes_nothing() -> None:
    labels = {f"k{number}": "" for number in range(32)}
    device = Device("d1", group="g", labels=labels)
    for key, value, message in [
        ("more", "", "32 labels"),
        ("k0", "é" * 65, "128 bytes"),
        ("k0", "a\nb", "control characters"),
        ("k0", None, "must be a string"),
        ("", "v", "empty"),
        ("rollcall.agent", "v", "reserved"),
    ]:
        with pytest.raises((TypeError, ValueError), match=message):
            device.set_label(key, value)
    device.set_label("k1", "v")

    async def script(node) -> None:
        assert (await (await node.peer()).welcome()).profile.labels == {**labels, "k1": "v"}

    play(device, script)

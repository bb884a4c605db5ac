"""Tests that every way of removing replicas preserves quorum, and that rollbacks need no extra pod."""

import pytest

from harness import Writer, wait_until


def grow(release, before, after):
    """Installs `before` replicas as revision 1, and upgrades to `after` replicas."""
    release.install({"replicas": before})
    release.wait_settled()
    release.upgrade({"replicas": after})
    release.wait_settled()
    release.wait_voters(after)


def install(release, replicas):
    release.install({"replicas": replicas})
    release.wait_settled()
    release.wait_voters(replicas)


def voters(release):
    return {name for name, node in release.nodes().items() if node["role"] != "learner"}


def expect_voters(release, replicas):
    """Waits until a write succeeds and the voters are exactly the first `replicas` pods."""
    release.wait_settled()
    release.write()
    remaining = {release.pod(ordinal) for ordinal in range(replicas)}
    wait_until(lambda: voters(release) == remaining, f"the first {replicas} pods are the voters")


@pytest.mark.short
def test_rollback_to_one_replica_needs_no_token_and_no_egress(namespace, release):
    release.secure(token=False)
    release.configure({"networkPolicy": {"enabled": True, "egress": {"enabled": True}}})
    namespace.deny_all_traffic()
    grow(release, 1, 3)

    # Writes may fail, because the rollback restarts the only remaining node with its previous
    # settings.
    with Writer(release, may_fail=True):
        release.rollback(1)
        expect_voters(release, 1)

    assert release.history()[-1] == "deployed"


def test_rollback_to_three_replicas_keeps_committing(release):
    grow(release, 3, 5)

    with Writer(release):
        release.rollback(1, "--no-hooks")
        expect_voters(release, 3)

    # The two removed nodes restart from their retained volumes and become voters again.
    with Writer(release):
        release.upgrade({"replicas": 5})
        expect_voters(release, 5)


@pytest.mark.parametrize(("before", "after"), [(3, 1), (5, 3), (5, 1)])
def test_kubectl_scale_keeps_committing(namespace, release, before, after):
    install(release, before)
    pods = release.pod_uids()

    with Writer(release):
        namespace.kubectl("scale", "statefulset/rollcall", f"--replicas={after}")
        expect_voters(release, after)

    assert release.pod_uids().items() < pods.items()


def test_cluster_scaled_to_zero_starts_again_with_fewer_replicas(namespace, release):
    install(release, 3)
    device = release.write()

    namespace.kubectl("scale", "statefulset/rollcall", "--replicas=0")
    namespace.wait_for_no_pods()
    namespace.kubectl("scale", "statefulset/rollcall", "--replicas=1")

    expect_voters(release, 1)
    assert device in release.devices()


@pytest.mark.parametrize(("before", "after", "crashed"), [(3, 1, 2), (3, 1, 1), (5, 3, 0)])
def test_scale_down_while_a_node_is_down(namespace, release, before, after, crashed):
    install(release, before)
    namespace.crash(release.pod(crashed), hold=True)
    wait_until(lambda: release.nodes()[release.pod(crashed)]["state"] == "down", "the crashed node is down")

    with Writer(release):
        namespace.kubectl("scale", "statefulset/rollcall", f"--replicas={after}")
        wait_until(lambda: len(release.pod_uids()) == after, "the surplus pods are gone")
        release.write()

    assert voters(release) == {release.pod(ordinal) for ordinal in range(after)}


def test_interrupted_scale_down_that_deletes_volumes(namespace, release):
    release.configure({"persistence": {"whenScaled": "Delete"}})
    install(release, 3)

    with Writer(release):
        namespace.kubectl("scale", "statefulset/rollcall", "--replicas=1")
        wait_until(lambda: not namespace.get("persistentvolumeclaims", "data-rollcall-2"), "a volume is deleted")
        namespace.kubectl("scale", "statefulset/rollcall", "--replicas=3")
        expect_voters(release, 3)


@pytest.mark.parametrize(("before", "after"), [(3, 1), (5, 3)])
def test_scale_down_without_volumes(namespace, release, before, after):
    release.configure({"persistence": {"enabled": False}})
    install(release, before)

    with Writer(release):
        namespace.kubectl("scale", "statefulset/rollcall", f"--replicas={after}")
        expect_voters(release, after)


def test_uninstall_under_default_deny_does_not_wait_for_turns(namespace, release):
    release.configure({"networkPolicy": {"enabled": True, "egress": {"enabled": True}}})
    namespace.deny_all_traffic()
    install(release, 3)

    # Uninstalling deletes the NetworkPolicy that lets the nodes reach DNS and each other. The pods
    # must still stop promptly.
    release.uninstall()
    namespace.wait_for_no_pods()


def test_scale_down_without_turns(namespace, release):
    release.configure({"preStopTurnSeconds": 0, "updateStrategy": "OnDelete"})
    install(release, 3)

    with Writer(release):
        namespace.kubectl("scale", "statefulset/rollcall", "--replicas=1")
        expect_voters(release, 1)


def test_failed_upgrade_rolls_back_within_a_full_quota(namespace, release):
    namespace.create_quota({"pods": "4"})
    install(release, 3)
    atomic = "--atomic" if namespace.helm_version == 3 else "--rollback-on-failure"

    with Writer(release):
        assert release.upgrade({"replicas": 5}, atomic, "--timeout=90s", check=False).code != 0
        assert release.history()[-1] == "deployed"
        expect_voters(release, 3)

    release.upgrade({"commonAnnotations": {"release": "not-locked"}})


def test_upgrade_to_fewer_replicas_needs_consent(namespace, release):
    install(release, 3)
    pods = release.pod_uids()

    assert release.upgrade({"replicas": 1}, check=False).code != 0
    assert "rollcall-2, rollcall-1" in namespace.kubectl("logs", "job/rollcall-scale-down").stdout
    assert release.pod_uids() == pods

    with Writer(release, may_fail=True):
        release.upgrade({"replicas": 1, "scaleDown": "allow"})
        expect_voters(release, 1)


def test_guide_removes_replicas(release):
    install(release, 5)

    with Writer(release):
        release.follow_guide("cluster shrink --to 3")
        expect_voters(release, 3)

    assert set(release.nodes()) == voters(release)

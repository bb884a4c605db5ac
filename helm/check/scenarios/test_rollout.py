"""Tests that pods are replaced without losing quorum or an acknowledged write."""

import pytest

from harness import Writer, wait_until

NEW_REVISION = {"podAnnotations": {"revision": "2"}}
INVALID_SETTING = {"config": {"max_timeout": "soon"}}


def node_exits(namespace):
    return [(entry.pod, entry.code) for entry in namespace.journal("exited") if entry.container == "rollcall"]


def assert_replaced_one_at_a_time(namespace, count):
    events = [entry.event for entry in namespace.journal("started", "exited")]
    assert events == ["started"] * 3 + ["exited", "started"] * count


def restarts(namespace, pod):
    statuses = (namespace.get("pods", pod) or {"status": {}})["status"].get("containerStatuses", [])
    return sum(status["restartCount"] for status in statuses)


@pytest.mark.short
def test_rollout_waits_for_a_node_that_is_down(namespace, release):
    release.install()
    release.wait_settled()
    release.wait_voters(3)

    with Writer(release):
        namespace.crash("rollcall-0", hold=True)
        release.upgrade(NEW_REVISION)
        # The StatefulSet controller deletes rollcall-2 even though rollcall-0 is down. The preStop
        # hook must keep rollcall-2 running to preserve quorum.
        wait_until(lambda: "waiting" in namespace.logs("rollcall-2", prestop=True), "rollcall-2's preStop hook blocks")
        release.write()
        assert not namespace.journal("exited", pod="rollcall-2")

        namespace.resume("rollcall-0")
        release.follow_guide("# waits for the rollout to finish")
        release.wait_settled()

    assert node_exits(namespace) == [("rollcall-0", 137), ("rollcall-2", 0), ("rollcall-1", 0), ("rollcall-0", 0)]


def test_two_pods_deleted_together_stop_one_at_a_time(namespace, release):
    release.install()
    release.wait_settled()
    release.wait_voters(3)

    with Writer(release):
        namespace.kubectl("delete", "pods", "rollcall-1", "rollcall-2", "--wait=false")
        release.wait_settled()

    assert_replaced_one_at_a_time(namespace, 2)


def test_all_pods_deleted_together_stop_one_at_a_time(namespace, release):
    release.install()
    release.wait_settled()
    release.wait_voters(3)

    with Writer(release):
        namespace.kubectl("delete", "pods", "--all", "--wait=false")
        release.wait_settled()

    assert [code for _, code in node_exits(namespace)] == [0, 0, 0]
    assert_replaced_one_at_a_time(namespace, 3)


def test_rollout_without_volumes_keeps_the_registry(release):
    release.configure({"persistence": {"enabled": False}})
    release.install()
    release.wait_settled()
    release.wait_voters(3)
    before = release.pod_uids()

    with Writer(release):
        release.upgrade(NEW_REVISION)
        release.wait_settled()

    assert not set(before.values()) & set(release.pod_uids().values())
    release.wait_voters(3)


@pytest.mark.short
def test_invalid_setting_never_takes_down_more_than_one_pod(namespace, release):
    release.install()
    release.wait_settled()
    release.wait_voters(3)
    before = release.pod_uids()

    assert release.upgrade(INVALID_SETTING, check=False).code != 0
    assert "max_timeout" in namespace.kubectl("logs", "job/rollcall-config-check").stdout
    assert release.pod_uids() == before

    # Without the config check, the rollout stalls at the first replaced pod. The remaining pods
    # keep their old settings, even after a crash.
    release.upgrade(INVALID_SETTING | {"configCheck": False})
    wait_until(lambda: restarts(namespace, "rollcall-2"), "the new rollcall-2 fails to start")
    namespace.crash("rollcall-1")
    wait_until(lambda: restarts(namespace, "rollcall-1") and release.is_ready(1), "rollcall-1 is back")
    release.write()

    release.rollback(1)
    release.wait_settled()
    assert release.history()[-1] == "deployed"
    assert {pod for pod, uid in release.pod_uids().items() if uid != before[pod]} == {"rollcall-2"}


def test_pod_keeps_its_settings_after_a_partly_applied_upgrade(namespace, release):
    release.install({"replicas": 1})
    release.wait_settled()

    # This upgrade is applied only in part: Helm updates the ConfigMap, and then Kubernetes rejects
    # the change to the StatefulSet's volumes.
    refused = {"replicas": 1, "persistence": {"size": "30Gi"}, "config": {"max_payload": 777777}}
    assert "Forbidden" in release.upgrade(refused, check=False).output
    namespace.kubectl("delete", "pod", "rollcall-0")
    release.wait_settled()

    settings = release.rollcall("config", "print", "--config=/etc/rollcall/rollcall.toml").stdout
    assert "max_payload" in settings
    assert "777777" not in settings


@pytest.mark.ipv6
def test_rollout_with_ipv6_and_another_domain(namespace, release):
    release.configure({"listenAddress": "[::]", "clusterDomain": namespace.cluster.domain})
    release.secure()
    release.install()
    release.wait_settled()
    release.wait_voters(3)
    release.test()

    with Writer(release):
        release.upgrade(NEW_REVISION)
        release.wait_settled()

    release.uninstall()
    wait_until(lambda: not release.pod_uids(), "the nodes are gone")
    assert [code for _, code in node_exits(namespace)] == [0] * 6

"""Tests that deleting a release or its StatefulSet never blocks, and that the cluster restarts from its volumes."""

import time

import pytest

from harness import Writer


@pytest.fixture
def running(release):
    """The release, installed with three voters."""
    release.install()
    release.wait_settled()
    release.wait_voters(3)
    return release


def assert_stopped_cleanly(namespace):
    assert {entry.code for entry in namespace.journal("prestop", "exited") if entry.container == "rollcall"} == {0}


# The reinstall starts while the old pods are still terminating. With no delay, the old pods have
# not detected the uninstall yet; after 3 seconds, they have.
@pytest.mark.parametrize("pause", [pytest.param(0, marks=pytest.mark.short), 3])
def test_reinstall_continues_with_the_same_data(namespace, running, pause):
    device, cluster_id = running.write(), running.status()["cluster_id"]
    before = running.pod_uids()

    running.uninstall()
    time.sleep(pause)
    running.install()
    running.wait_settled()

    assert not set(before.values()) & set(running.pod_uids().values())
    running.write()
    assert running.status()["cluster_id"] == cluster_id
    assert device in running.devices()

    # On uninstall, the preStop hooks must not make the pods stop one at a time. If they did, they
    # would block for `preStopTurnSeconds`, and `wait_for_no_pods` would time out.
    running.uninstall()
    namespace.wait_for_no_pods()
    assert_stopped_cleanly(namespace)


@pytest.mark.usefixtures("running")
def test_namespace_deletion_does_not_wait_for_turns(namespace):
    namespace.kubectl("delete", "namespace", namespace.name, "--wait=false")
    namespace.wait_for_no_pods()
    assert_stopped_cleanly(namespace)


def test_deleted_statefulset_is_recreated_by_an_upgrade(namespace, running):
    before = running.pod_uids()

    # Writes may fail: without a StatefulSet to replace them one by one, the pods all stop together.
    with Writer(running, may_fail=True):
        namespace.kubectl("delete", "statefulset", "rollcall")
        running.upgrade()
        running.wait_settled()

    assert not set(before.values()) & set(running.pod_uids().values())
    assert_stopped_cleanly(namespace)


def test_volumes_grow_without_downtime(namespace, running):
    with Writer(running):
        for pod in running.pod_uids():
            namespace.kubectl(
                "patch", "pvc", f"data-{pod}", '--patch={"spec":{"resources":{"requests":{"storage":"30Gi"}}}}'
            )
        running.configure({"persistence": {"size": "30Gi"}})
        running.follow_guide("--cascade=orphan")
        running.wait_settled()

    template = namespace.require("statefulsets", "rollcall")["spec"]["volumeClaimTemplates"][0]
    assert template["spec"]["resources"]["requests"]["storage"] == "30Gi"
    owners = [namespace.require("pods", pod)["metadata"]["ownerReferences"][0]["name"] for pod in running.pod_uids()]
    assert owners == ["rollcall"] * 3

"""Tests that an upgrade repairs an install that never became ready, and that unusual names and settings work."""

import secrets

import pytest

from harness import RESTRICTED, Release, wait_until

MISSING_IMAGE = {"image": {"repository": "registry.example.com/missing"}}


def install_stalled(release, values):
    """Installs the release, and waits until its three pods exist, whether or not they are ready."""
    release.install(values)
    wait_until(lambda: release.namespace.require("statefulsets", "rollcall")["status"]["replicas"] == 3, "pods exist")


def uids(namespace, resource):
    return {one["metadata"]["name"]: one["metadata"]["uid"] for one in namespace.items(resource)}


@pytest.mark.short
def test_upgrade_repairs_a_wrong_image(namespace, release):
    install_stalled(release, MISSING_IMAGE)
    claims = uids(namespace, "persistentvolumeclaims")

    assert "replaced all of them" in release.upgrade({}, "--wait").stdout
    release.write()
    assert uids(namespace, "persistentvolumeclaims") == claims

    # Once pods are ready, an upgrade must not recreate the StatefulSet.
    sets = uids(namespace, "statefulsets")
    release.upgrade({"configCheck": False})
    assert uids(namespace, "statefulsets") == sets


@pytest.mark.parametrize(
    "mistake",
    [
        {"clusterDomain": "wrong.example"},
        {"extraVolumes": [{"name": "absent", "secret": {"secretName": "absent"}}]},
        # Simulates a single machine, as in kind: one pod runs and waits for peers that cannot be
        # scheduled.
        {"nodeSelector": {"kubernetes.io/hostname": "node-1"}},
    ],
    ids=["domain", "secret", "one-machine"],
)
def test_upgrade_repairs_a_failed_install(release, mistake):
    release.configure({"learners": {"replicas": 1}})
    assert release.install(mistake, "--wait", "--timeout=15s", check=False).code != 0
    release.upgrade({}, "--wait")
    release.wait_settled()
    release.wait_voters(3)
    release.test()


@pytest.mark.parametrize(
    "values",
    [{"updateStrategy": "OnDelete"}, {"persistence": {"whenDeleted": "Delete"}}],
    ids=["manual", "delete"],
)
def test_notes_print_the_repair_when_the_chart_must_not(namespace, release, values):
    release.configure(values)
    install_stalled(release, MISSING_IMAGE)
    sets = uids(namespace, "statefulsets")

    [command] = [line for line in release.upgrade().stdout.splitlines() if "delete pod" in line]
    assert uids(namespace, "statefulsets") == sets
    namespace.shell(command)
    release.wait_settled()
    release.write()


@pytest.mark.parametrize("learners", [0, 1])
def test_repair_without_volumes_stops_all_voters_before_it_starts_any(namespace, release, learners):
    release.configure({"persistence": {"enabled": False}, "learners": {"replicas": learners}})
    install_stalled(release, MISSING_IMAGE)
    sets = uids(namespace, "statefulsets")
    notes = release.upgrade().stdout
    assert uids(namespace, "statefulsets") == sets
    # This pod must not found a cluster with the new ones, because its data is about to be deleted.
    wait_until(lambda: namespace.journal("started", pod="rollcall-2"), "the rolling update has started a pod")

    namespace.shell("\n".join(line for line in notes.splitlines() if f"kubectl -n {namespace.name} delete" in line))
    assert not uids(namespace, "pods").keys() & {"rollcall-0", "rollcall-1", "rollcall-2"}

    assert "repeat this upgrade" in notes
    release.upgrade({}, "--wait")
    release.wait_settled()
    release.wait_voters(3)
    release.write()


def test_documented_repair_without_hooks(namespace, release):
    install_stalled(release, MISSING_IMAGE)
    namespace.kubectl("delete", "statefulset", "rollcall")
    release.upgrade({}, "--no-hooks")
    release.wait_settled()
    release.write()


def test_repair_keeps_the_data_of_a_cluster_that_is_down(namespace, release):
    release.install({}, "--wait")
    device = release.write()
    release.upgrade(MISSING_IMAGE | {"configCheck": False})
    namespace.kubectl("delete", "pod", "--all", "--grace-period=1", "--wait=false")
    wait_until(
        lambda: not namespace.require("statefulsets", "rollcall")["status"].get("readyReplicas"), "no pod is ready"
    )

    release.upgrade({}, "--wait")
    assert device in release.devices()


def test_node_without_a_volume_rejoins_after_a_crash(namespace, release):
    release.install({"persistence": {"enabled": False}})
    release.wait_settled()
    release.wait_voters(3)
    device, before = release.write(), release.nodes()["rollcall-1"]

    # Crash the node first, so that it cannot leave the cluster before its data is deleted with the
    # pod.
    namespace.crash("rollcall-1", hold=True)
    namespace.kubectl("delete", "pod", "rollcall-1", "--grace-period=1", "--wait=false")
    release.wait_settled()
    wait_until(lambda: release.status()["failure_tolerance"] == 1, "the cluster tolerates a failure again")
    assert release.nodes()["rollcall-1"]["node_id"] != before["node_id"]
    assert device in release.devices()


def test_numeric_names(make_namespace):
    namespace = make_namespace(RESTRICTED, name=str(100_000 + secrets.randbelow(900_000)))
    release = Release(namespace, "2026", fullname="gate")
    release.configure({"fullnameOverride": "gate", "replicas": 1, "policies": [{"group": "sign"}]})
    release.configure({"networkPolicy": {"enabled": True}, "serviceAccount": {"name": "7"}, "tests": {"group": "8"}})
    release.install({}, "--wait")
    release.upgrade({"scaleDown": "askAlways"})
    release.test()


def test_http_calls_under_the_hosts_of_ingresses(namespace, release):
    release.install({"replicas": 1, "api": {"ingress": {"enabled": True, "hosts": ["api.example.com"]}}}, "--wait")
    release.write()

    def reason(host):
        url = f"http://rollcall-api.{namespace.name}:7400/v1/groups/phones/actions/echo"
        return namespace.run("curl", "-sS", "--http1.1", "-H", f"Host: {host}", "--json", "1", url).json()["reason"]

    assert reason("api.example.com") == "NO_DEVICE"
    assert reason("other.example.com") != "NO_DEVICE"


def test_cluster_that_has_lost_all_volumes_does_not_start_empty(namespace, release):
    release.install({"replicas": 1}, "--wait")
    until = namespace.require("configmaps", "rollcall")["data"]["bootstrap-until"]
    release.upgrade({"replicas": 1}, "--wait")
    assert namespace.require("configmaps", "rollcall")["data"]["bootstrap-until"] == until

    past = '{"data": {"bootstrap-until": "2020-01-01T00:00:00Z"}}'
    namespace.kubectl("patch", "configmap", "rollcall", "--patch", past)
    namespace.kubectl("delete", "pvc", "--all", "--wait=false")
    namespace.kubectl("delete", "pod", "rollcall-0", "--grace-period=1")
    wait_until(
        lambda: "`bootstrap_until` has passed" in namespace.kubectl("logs", "rollcall-0", check=False).stdout,
        "the node reports that it waits for a restore",
    )
    assert not namespace.require("statefulsets", "rollcall")["status"].get("readyReplicas")

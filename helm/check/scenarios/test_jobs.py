"""Tests that the chart's Jobs and test pod work in restrictive namespaces, and are cleaned up."""

import re

import pytest
import yaml

from harness import OPERATIONS_GUIDE, RESOURCES_GUIDE, RESTRICTED, Release, code_block, wait_until
from testcluster.admission import ASSIGN_IDS_LABEL, ASSIGNED_ID, MESH_LABEL

POLICIES = {"policies": [{"group": "sign", "default_timeout": "7s"}]}
BACKUP = {"backup": {"enabled": True, "existingClaim": "rollcall-backups"}}
EGRESS = {"networkPolicy": {"enabled": True, "egress": {"enabled": True}}}
BAD_SETTING = {"config": {"default_timeout": "banana"}}


def back_up(namespace, name="backup"):
    """Runs the backup CronJob once, and returns whether it succeeded."""
    namespace.kubectl("create", "job", name, "--from=cronjob/rollcall-backup")
    return namespace.wait_for_job(name)


def run_every_job(release):
    """Installs, upgrades and tests the release, asserting that each kind of Job and the test pod succeed."""
    release.configure({"replicas": 1} | POLICIES | BACKUP)
    release.namespace.create_claim("rollcall-backups")
    release.install({}, "--wait")
    release.upgrade({"scaleDown": "askAlways"}, "--wait", "--wait-for-jobs")
    assert back_up(release.namespace)
    # The backup alerts depend on `lastSuccessfulTime`.
    wait_until(
        lambda: release.namespace.require("cronjobs", "rollcall-backup")["status"].get("lastSuccessfulTime"),
        "the CronJob records the success",
    )
    release.test()


@pytest.mark.short
def test_jobs_with_default_deny_and_a_mesh(make_namespace):
    release = Release(make_namespace(RESTRICTED | {MESH_LABEL: "on"}))
    release.namespace.deny_all_traffic()
    release.configure(EGRESS)
    run_every_job(release)
    containers = release.namespace.require("pods", "rollcall-0")["spec"]["containers"]
    assert [one["name"] for one in containers] == ["rollcall", "proxy"]


def test_scale_down_check_before_its_network_policy_exists(namespace, release):
    namespace.deny_all_traffic()
    release.configure({"replicas": 1} | EGRESS)
    release.install({}, "--wait")
    # Simulate the upgrade that first enables this NetworkPolicy.
    namespace.kubectl("delete", "networkpolicy", "rollcall-jobs")
    release.upgrade({"scaleDown": "askAlways"})
    assert not namespace.get("networkpolicies", "rollcall-scale-down")


def test_policies_job_is_admitted_when_callers_are_restricted(release):
    callers = [{"podSelector": {"matchLabels": {"calls": "devices"}}}]
    release.configure({"replicas": 1, "tests": {"enabled": False}, "scaleDown": "allow"})
    release.install(POLICIES | {"networkPolicy": {"enabled": True, "apiFrom": callers}}, "--wait")
    assert [one["group"] for one in release.query("groups", "policies")["policies"]] == ["sign"]


def test_upload_reaches_only_the_configured_destinations(make_namespace):
    store = Release(make_namespace(RESTRICTED))
    store.install({"replicas": 1}, "--wait")
    address = store.namespace.require("pods", "rollcall-0")["status"]["podIP"]
    script = f"nc -w 3 {address} 7403 </dev/null && echo connected || echo blocked"

    namespace = make_namespace(RESTRICTED)
    namespace.deny_all_traffic()
    namespace.create_claim("rollcall-backups")
    release = Release(namespace)
    release.configure({"replicas": 1} | EGRESS | BACKUP)
    release.configure({"backup": {"upload": {"image": "busybox", "command": ["sh", "-c", script]}}})
    release.install({}, "--wait")
    for port, expected in ((None, "connected"), (443, "blocked"), (7403, "connected")):
        release.upgrade({"networkPolicy": {"egress": {"uploadRules": [{"ports": [{"port": port}]}] if port else []}}})
        assert back_up(namespace, f"to-{port or 'any'}")
        assert expected in namespace.logs(f"to-{port or 'any'}-*", "upload")


def test_mesh_sidecar_is_only_for_jobs_that_call_nodes(make_namespace):
    namespace = make_namespace(RESTRICTED | {MESH_LABEL: "on"})
    namespace.create_claim("rollcall-backups")
    release = Release(namespace)
    release.configure({"replicas": 1, "jobs": {"meshSidecar": True}} | BACKUP)
    release.install({}, "--wait")
    release.upgrade()

    namespace.kubectl("create", "job", "backup", "--from=cronjob/rollcall-backup")
    [pod] = wait_until(
        lambda: [one for one in namespace.items("pods") if one["metadata"]["name"].startswith("backup-")],
        "the backup has a pod",
    )
    assert "proxy" in [one["name"] for one in pod["spec"]["containers"]]
    assert pod["metadata"]["annotations"]["sidecar.istio.io/nativeSidecar"] == "true"


def test_openshift_assigns_user_ids(make_namespace):
    release = Release(make_namespace(RESTRICTED | {ASSIGN_IDS_LABEL: "on"}))
    release.configure(yaml.safe_load(code_block(RESOURCES_GUIDE, "runAsUser: null", "yaml")))
    run_every_job(release)
    assert release.namespace.require("pods", "rollcall-0")["spec"]["securityContext"]["runAsUser"] == ASSIGNED_ID


def test_jobs_follow_affinity_and_priority(namespace, release):
    def on(machine):
        term = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "In", "values": [machine]}]}
        return {"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}}

    def placement(values):
        # Make the config check fail, so that its pod is kept and can be inspected.
        assert release.upgrade(values | BAD_SETTING, check=False).code != 0
        job = namespace.require("jobs", "rollcall-config-check")["metadata"]["uid"]
        [pod] = [one for one in namespace.items("pods") if one["metadata"]["ownerReferences"][0]["uid"] == job]
        return pod["spec"]["nodeName"], pod["spec"]["priorityClassName"]

    high, low = f"{namespace.name}-high", f"{namespace.name}-low"
    for name, value in ((high, 100), (low, 10)):
        namespace.kubectl("create", "priorityclass", name, f"--value={value}")
    release.configure({"replicas": 1, "nodeAffinity": on("node-2"), "priorityClassName": high})
    release.install({}, "--wait")

    # The Rollcall pod's anti-affinity must not keep the Job off the only permitted machine.
    assert placement({}) == ("node-2", high)
    assert placement({"affinity": {"nodeAffinity": on("node-1")}}) == ("node-1", high)
    assert placement({"jobs": {"affinity": {"nodeAffinity": on("node-3")}, "priorityClassName": low}}) == (
        "node-3",
        low,
    )


def test_uninstall_deletes_failed_jobs(namespace, release):
    release.configure({"replicas": 1})
    assert release.install({"policies": [{"grop": "sign"}]}, check=False).code != 0
    assert release.upgrade(BAD_SETTING, check=False).code != 0
    assert not namespace.wait_for_job("rollcall-config-check")

    release.uninstall()
    wait_until(lambda: not namespace.items("jobs"), "all Jobs are gone")
    namespace.wait_for_no_pods()


@pytest.mark.helm(3, 4)
def test_helm_test_prints_its_log(release):
    release.install({"replicas": 1}, "--wait")
    assert "hello from helm test" in release.test("--logs").stdout


def test_documented_pod_reads_a_backup_under_restricted(namespace, release):
    namespace.create_claim("rollcall-backups")
    namespace.create_quota({"limits.cpu": "8", "limits.memory": "8Gi", "requests.cpu": "8"})
    release.install({"replicas": 1, "resources": {"limits": {"cpu": "1", "memory": "1Gi"}}} | BACKUP, "--wait")
    assert back_up(namespace)

    [name] = set(re.findall(r"rollcall-\w+\.backup", namespace.logs("backup-*", "save")))
    script = code_block(OPERATIONS_GUIDE, "kind: Pod")
    namespace.shell(re.sub(r"rollcall-\w+\.backup", name, script))
    namespace.run("rollcall", "snapshot", "inspect", "before.backup")

"""Tests the chart value `policies` in installs, upgrades and rollbacks."""

import pytest
from test_released_charts import released_chart

from harness import OPERATIONS_GUIDE, code_block, wait_until

FAIR = {"group": "sign", "rules": [{"name": "fair", "limit": {"per_second": 100}}]}
TYPO = {"group": "sign", "rules": [{"name": "fair", "limit": {"per_secnd": 100}}]}


def denied(group):
    return {"group": group, "rules": [{"name": "shut", "deny": {}}]}


@pytest.fixture
def release(release):
    release.configure({"replicas": 1})
    return release


def rules(release, namespace="default"):
    """Returns the names of the active policy rules, keyed by group."""
    policies = release.query("groups", "policies", f"--namespace={namespace}")["policies"]
    return {one["group"]: [rule["name"] for rule in one.get("rules", [])] for one in policies}


def revision_job(namespace):
    """Returns the name of the Job that applies a revision's policies, and fails unless there is exactly one."""
    [name] = [one["metadata"]["name"] for one in namespace.items("jobs") if "-policies-" in one["metadata"]["name"]]
    return name


def atomic(namespace):
    return "--atomic" if namespace.helm_version == 3 else "--rollback-on-failure"


@pytest.mark.short
def test_rollback_restores_policies_and_removes_newer_ones(namespace, release):
    toml = '[[policies]]\ngroup = "sign"\n[[policies.rules]]\nname = "fair"\nlimit = { per_second = 100 }\n'
    release.install({"policies": toml}, "--wait")
    release.client("groups", "policy", "manual", "--default-timeout=7s")
    release.upgrade({"policies": [denied("sign"), denied("new"), denied("sign") | {"namespace": "shop"}]})
    assert rules(release) == {"sign": ["shut"], "new": ["shut"], "manual": []}

    release.rollback(1, "--wait")
    wait_until(lambda: rules(release) == {"sign": ["fair"], "manual": []}, "revision 1's policies are in force")
    assert rules(release, "shop") == {}
    log = namespace.shell(code_block(OPERATIONS_GUIDE, "rollcall/task=policies")).stdout
    assert "shut" in log


def test_rollback_across_revisions_and_forward_again(namespace, release):
    release.install({"policies": "policies = []"})
    release.upgrade({"policies": [denied("first")]})
    release.upgrade()
    assert rules(release) == {"first": ["shut"]}, "an upgrade should keep policies that its values omit"
    release.upgrade({"policies": [denied("second"), denied("*")]})

    for revision, expected in ((2, {"first"}), (1, set()), (4, {"second", ""}), (1, set())):
        release.rollback(revision)
        assert namespace.wait_for_job(revision_job(namespace))
        assert set(rules(release)) == expected

    release.uninstall()
    wait_until(lambda: not namespace.get("configmaps", "rollcall-policy-history"), "the history is deleted")
    namespace.wait_for_no_pods()


def test_first_policies_warn_that_a_rollback_keeps_them(release):
    assert "--none" not in release.install().stdout
    assert "groups policy GROUP --none" in release.upgrade({"policies": [FAIR]}).stdout
    assert "--none" not in release.upgrade({"policies": [FAIR]}).stdout


def test_rollback_does_not_wait_for_room_in_a_quota(namespace, release):
    release.install({"policies": [FAIR]}, "--wait")
    release.upgrade({"policies": [denied("sign")]}, "--wait")
    namespace.create_quota({"pods": "1"})

    release.rollback(1, "--wait")
    assert release.history()[-1] == "deployed"
    assert rules(release) == {"sign": ["shut"]}

    namespace.kubectl("delete", "resourcequota", "quota")
    assert namespace.wait_for_job(revision_job(namespace))
    assert rules(release) == {"sign": ["fair"]}


@pytest.mark.short
# Use Helm 3: unlike Helm 4, its automatic rollback fails if the previous revision's Job still
# exists.
@pytest.mark.helm(3)
def test_typo_is_refused_before_any_pod_is_replaced(namespace, release):
    release.install({"policies": [FAIR]}, "--wait")
    release.client("groups", "policy", "manual", "--default-timeout=7s")
    pods = release.pod_uids()

    values = {"policies": [TYPO, denied("manual")], "config": {"log_level": "warn"}}
    assert release.upgrade(values, atomic(namespace), check=False).code != 0
    assert "per_secnd" in namespace.kubectl("logs", "job/rollcall-config-check").stdout
    assert release.history()[-2:] == ["failed", "deployed"]
    assert namespace.wait_for_job(revision_job(namespace))
    assert release.pod_uids() == pods
    assert rules(release) == {"sign": ["fair"], "manual": []}


def test_atomic_upgrade_that_times_out_restores_policies(namespace, release):
    release.install({"policies": [FAIR]}, "--wait")
    # The learner cannot be scheduled, so the upgrade times out after the voter has applied the new
    # policies.
    values = {"policies": [denied("new")], "learners": {"replicas": 1, "nodeSelector": {"disk": "none"}}}
    assert release.upgrade(values, atomic(namespace), "--timeout=40s", check=False).code != 0
    assert release.history()[-2:] == ["failed", "deployed"]
    assert "shut" in namespace.logs("rollcall-policies-2-*", "apply")
    assert namespace.wait_for_job(revision_job(namespace))
    assert rules(release) == {"sign": ["fair"]}


def test_typo_fails_a_first_install_without_retries(namespace, release):
    assert release.install({"policies": [TYPO]}, check=False).code != 0
    hook_pods = {entry.pod for entry in namespace.journal("exited") if entry.pod.count("-") == 2}
    assert len(hook_pods) == 1
    wait_until(lambda: "per_secnd" in namespace.logs(f"{revision_job(namespace)}-*", "apply"), "the error is logged")

    release.upgrade({"policies": [FAIR]}, "--wait")
    assert rules(release) == {"sign": ["fair"]}
    assert [one["metadata"]["name"] for one in namespace.items("jobs")] == [revision_job(namespace)]


def test_policies_that_cannot_be_applied_stay_visible(namespace, release):
    release.secure()
    release.install({"policies": [FAIR]}, "--wait")
    release.upgrade({"policies": [denied("sign")]}, "--wait")
    namespace.apply({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "rollcall-operator"},
                     "stringData": {"token": "revoked"}})  # fmt: skip

    release.rollback(1, "--wait")

    def logs():
        return namespace.kubectl("logs", f"job/{revision_job(namespace)}", check=False).stdout

    wait_until(lambda: "UNAUTHENTICATED" in logs().upper(), "the Job's log has the error")
    assert not namespace.require("jobs", revision_job(namespace))["status"].get("succeeded")


def test_reused_values_of_the_released_chart(namespace, release):
    release.configure({"networkPolicy": {"enabled": True, "egress": {"enabled": True}}})
    release.configure({"backup": {"enabled": True, "existingClaim": "backups", "upload": {"image": "busybox"}}})
    release.configure({"monitoring": {"rules": {"enabled": True}}})
    release.install({"policies": [FAIR]}, "--wait", chart=released_chart(namespace, "1e6f5c6b"))

    release.upgrade({"policies": [FAIR]}, "--reuse-values")
    assert "RollcallBackupOverdue" in namespace.kubectl("get", "prometheusrule", "--output=yaml").stdout
    release.upgrade({"policies": [denied("new")]}, "--reuse-values", "--wait")
    assert rules(release) == {"sign": ["fair"], "new": ["shut"]}

    release.rollback(2)
    assert namespace.wait_for_job(revision_job(namespace))
    assert rules(release) == {"sign": ["fair"]}
    release.rollback(1, "--wait")
    assert not namespace.items("jobs")

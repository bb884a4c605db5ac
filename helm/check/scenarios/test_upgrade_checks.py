"""Tests the chart's pre-upgrade checks, which inspect the existing objects and nodes."""

import pytest
import yaml

# Values that make the pods unschedulable, for scenarios that need only the release's objects.
NO_NODES = {"nodeSelector": {"machine": "none"}, "configCheck": False}


def dry_run(release, values):
    """Returns the pre-upgrade hooks and the regular objects that an upgrade would apply, keyed by (kind, name)."""
    result = release.upgrade(values, "--dry-run=server", "--output=json").json()
    hooks = "\n---\n".join(hook["manifest"] for hook in result.get("hooks", []) if "pre-upgrade" in hook["events"])
    return tuple(
        {(one["kind"], one["metadata"]["name"]): one for one in yaml.safe_load_all(text) if one}
        for text in (hooks, result["manifest"])
    )


def test_scale_down_check_runs_only_when_replicas_decrease(release):
    release.configure(NO_NODES)
    release.install({"replicas": 5})
    cases = [
        ({"replicas": 3}, True),
        ({"replicas": 3, "scaleDown": "allow"}, False),
        ({"replicas": 5}, False),
        ({"replicas": 5, "scaleDown": "askAlways"}, True),
    ]
    for values, expected in cases:
        hooks, _ = dry_run(release, values)
        assert (("Job", "rollcall-scale-down") in hooks) == expected, values


def test_scale_down_check_refuses_to_remove_voters(namespace, release):
    release.install({"replicas": 5})
    release.wait_settled()
    release.wait_voters(5)
    before = release.pod_uids()

    assert release.upgrade({"replicas": 3}, check=False).code != 0
    advice = namespace.kubectl("logs", "job/rollcall-scale-down").stdout
    command = "kubectl exec rollcall-0 --container rollcall -- rollcall cluster shrink --to 3 --pods rollcall"
    assert "rollcall-4, rollcall-3" in advice
    assert command in advice
    assert release.pod_uids() == before

    namespace.shell(command)
    release.wait_voters(3)
    assert {name for name, node in release.nodes().items() if node["role"] == "learner"} == {"rollcall-3", "rollcall-4"}
    release.upgrade({"replicas": 3})
    release.wait_settled()
    release.write()


def test_scale_down_check_fails_if_no_node_answers(namespace, release):
    # Keep the nodes from starting, by requesting volumes that are never provisioned.
    release.configure({"persistence": {"storageClassName": "-"}, "configCheck": False})
    release.install()

    assert release.upgrade({"replicas": 1}, check=False).code != 0
    assert [entry.code for entry in namespace.journal("exited") if "scale-down" in entry.pod] == [3]
    assert namespace.require("statefulsets", "rollcall")["spec"]["replicas"] == 3


def test_renaming_the_nodes_is_refused(namespace, release):
    release.configure(NO_NODES)
    release.install()
    # The check must not conclude that the release was renamed when it finds a StatefulSet that
    # belongs to another chart, or to another alias of this chart in the same release.
    own = namespace.require("statefulsets", "rollcall")
    labels = own["metadata"]["labels"]
    alias_labels = labels | {"helm.sh/chart": labels["helm.sh/chart"].replace("rollcall", "rollcall-eu")}
    for metadata in ({"name": "other"}, {"name": "rollcall-eu", "labels": alias_labels}):
        spec = own["spec"] | {"replicas": 0}
        namespace.apply({"apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": metadata, "spec": spec})
    dry_run(release, {})

    remedies = {
        "nameOverride": "fullnameOverride=rollcall",
        "fullnameOverride": "fullnameOverride=rollcall",
        "selectorName": "selectorName=rollcall",
    }
    for key, remedy in remedies.items():
        result = release.upgrade({key: "gate"}, check=False)
        assert result.code != 0
        assert remedy in result.stderr
    assert release.history() == ["deployed"]


@pytest.mark.parametrize(("own_class", "expected"), [("", [None, "fast"]), ("slow", ["slow", "slow"])])
def test_global_storage_class_applies_only_to_new_statefulsets(namespace, release, own_class, expected):
    release.configure(NO_NODES | {"persistence": {"storageClassName": own_class}})
    release.install()

    release.upgrade({"global": {"storageClass": "fast"}, "learners": {"replicas": 1}})

    sets = [namespace.require("statefulsets", name) for name in ("rollcall", "rollcall-learner")]
    assert [one["spec"]["volumeClaimTemplates"][0]["spec"].get("storageClassName") for one in sets] == expected

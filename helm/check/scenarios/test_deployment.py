"""Tests deploying the chart as a dependency, with Argo CD, under a quota, and across zones."""

import json
import shutil

import pytest

from harness import CHART, Release, wait_until

VALID_VALUES = sorted(path for path in (CHART / "ci").glob("*.yaml") if not path.name.startswith("bad-"))


def test_two_aliases_in_a_parent_chart(namespace):
    parent = namespace.directory / "shop"
    shutil.copytree(CHART, parent / "charts/rollcall")
    dependencies = [
        {"name": "rollcall", "version": "*", "condition": "rollcall.enabled"},
        {"name": "rollcall", "version": "*", "condition": "second.enabled", "alias": "second"},
    ]
    chart = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": dependencies}
    (parent / "Chart.yaml").write_text(json.dumps(chart))
    first, second = Release(namespace, "shop"), Release(namespace, "shop", "shop-second")
    own = first.values | {"replicas": 1}
    first.values = {
        "global": {"imageRegistry": "mirror.example.com", "imagePullSecrets": ["pull"], "storageClass": "standard"},
        "rollcall": own | {"enabled": True},
        "second": own | {"enabled": False, "selectorName": "second"},
    }

    first.install(None, "--wait", chart=parent)
    pod = namespace.require("pods", "shop-rollcall-0")["spec"]
    assert pod["containers"][0]["image"].startswith("mirror.example.com/")
    assert pod["imagePullSecrets"] == [{"name": "pull"}]

    first.upgrade({"second": {"enabled": True}}, "--wait", chart=parent)
    first.test()
    assert first.status()["cluster_id"] != second.status()["cluster_id"]

    first.upgrade({"rollcall": {"enabled": False}}, chart=parent)
    wait_until(lambda: not first.pod_uids() and not second.pod_uids(), "the nodes are gone")


def test_sync_as_argo_cd_does(namespace, release):
    """Mimics Argo CD, which renders without cluster access and runs pre-upgrade hooks even on the first sync."""

    def render(*flags):
        values = f"--values={release.values_file()}"
        return namespace.helm("template", "rollcall", CHART, values, "--skip-tests", *flags).stdout

    namespace.kubectl("apply", "--filename=-", stdin=render("--show-only=templates/config-check.yaml"))
    assert namespace.wait_for_job("rollcall-config-check")
    namespace.kubectl("apply", "--server-side", "--filename=-", stdin=render("--no-hooks"))
    release.wait_settled()
    release.write()
    # Wait for the status to settle. `kubectl diff` reads the object twice, and would report a
    # status change between the two reads as a difference.
    wait_until(
        lambda: namespace.require("statefulsets", "rollcall")["status"].get("availableReplicas") == 3,
        "the StatefulSet's status is final",
    )

    assert namespace.kubectl("diff", "--server-side", "--filename=-", stdin=render("--no-hooks")).stdout == ""


def test_jobs_fit_a_quota_that_requires_limits(namespace, release):
    namespace.create_quota({"requests.cpu": "4", "requests.memory": "8Gi", "limits.cpu": "16", "limits.memory": "16Gi"})
    limits = {"resources": {"limits": {"cpu": 1, "memory": "1Gi"}}}
    release.configure(limits | {"replicas": 1, "policies": [{"group": "phones", "default_timeout": "7s"}]})
    release.install(None, "--wait")
    release.test()

    # The hooks must work without the new ServiceAccount, because they run before the upgrade
    # creates it.
    release.upgrade({"scaleDown": "askAlways", "serviceAccount": {"name": "own"}})
    release.wait_settled()
    release.rollback(1)
    release.wait_settled()

    assert release.history() == ["superseded", "superseded", "deployed"]
    assert not [event["message"] for event in namespace.items("events") if "quota" in event.get("message", "").split()]


def test_nodes_spread_over_zones_and_serve_calls(namespace, release):
    def zones():
        return sorted(node["zone"] for node in release.nodes().values())

    release.configure({"sekiro": {"enabled": True}, "zoneSpread": "DoNotSchedule"})
    release.install()
    release.wait_settled()
    wait_until(lambda: zones() == ["zone-a", "zone-b", "zone-c"], "each node reports its own zone")

    arguments = ["--server=http://rollcall-device:7401", "--device-id=one", "--group=phones", "--action=echo=echo"]
    namespace.run_pod("device", {"image": "rollcall", "command": ["rollcall-agent", *arguments]})
    curl = ["curl", "--silent", "--show-error", "--fail-with-body"]
    api = f"http://rollcall-api.{namespace.name}:7400/v1/groups/phones/actions/echo?connect_wait=60s"
    assert (
        "hello" in namespace.run(*curl, "--header", "Content-Type: application/json", "--data", '"hello"', api).stdout
    )
    sekiro = f"http://rollcall-sekiro.{namespace.name}:5612/business/invoke?group=phones&action=echo&word=hello"
    assert "hello" in namespace.run(*curl, sekiro).stdout


@pytest.mark.parametrize("values", VALID_VALUES, ids=lambda path: path.stem)
def test_api_server_accepts_the_example_values(make_namespace, values):
    namespace = make_namespace()
    # The API server refuses a pod whose priority class does not exist.
    priority = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": "high"}, "value": 1}
    namespace.kubectl("apply", "--server-side", "--filename=-", stdin=json.dumps(priority))

    manifests = namespace.helm("template", "rollcall", CHART, f"--values={values}").stdout
    namespace.kubectl("apply", "--server-side", "--dry-run=server", "--filename=-", stdin=manifests)

"""Tests the alerts, the dashboard and the metrics catalog against a real Prometheus that scrapes real nodes."""

import json
import re

import pytest

from dashboard import concrete, dashboard, queries
from harness import RESTRICTED, ROOT, Release, wait_until
from harness.prometheus import PROMTOOL, Prometheus
from harness.waiting import log

VALUES = {
    "learners": {"replicas": 1},
    "device": {"external": "perPod", "perPod": {"hostname": "{pod}.devices.example.com"}},
    "monitoring": {"rules": {"enabled": True}, "serviceMonitor": {"enabled": True}},
    # The test opens several sessions for each device that stays connected.
    "alerts": {"RollcallCallP99": {"enabled": True}, "RollcallDeviceFlap": {"perDevice": 20}},
}
# Alerts that the test ignores, because they can legitimately fire on a busy machine.
LOAD_ALERTS = {
    "RollcallLeaderFlapping",
    "RollcallLeaseAtRisk",
    "RollcallFsyncSlow",
    "RollcallCallP99",
    "RollcallDiskFillsIn4h",
}
# Nodes without TLS do not export these metrics, so the scenarios with TLS cover them instead.
CERTIFICATE_METRICS = ("rollcall_certificate_expiry_timestamp_seconds", "rollcall_certificate_reload_failing")
ALL_UP = 'sum(up{job="rollcall"}) == 4'

pytestmark = [
    pytest.mark.helm(4),
    pytest.mark.skipif(not PROMTOOL.exists(), reason="NOT RUN: promtool is not installed"),
]


@pytest.mark.short
def test_alerts_and_dashboard_match_the_nodes(namespace, release):
    release.install(VALUES)
    release.wait_settled()
    release.wait_voters(3)
    nodes = {name: (node["role"] == "learner", node["device_addr"]) for name, node in release.nodes().items()}
    assert nodes == {pod: ("learner" in pod, f"{pod}.devices.example.com:7401") for pod in release.pod_uids()}

    with Prometheus(release) as prometheus:
        prometheus.wait_for(ALL_UP)
        release.test()
        # One device stays connected, so that its group does not alert, and one goes offline.
        for device in ("front", "back"):
            start_door(release, "acme", device)
        prometheus.wait_for('rollcall_fleet_connected_devices{group="doors"} == 2')
        namespace.kubectl("delete", "pod", "acme-back", "--wait=false")
        cause_failures(release, prometheus)
        crash_a_follower(release, prometheus)
        check_rules(prometheus)
        check_dashboard(prometheus)
    for pod in (0, 1, 2, "learner-0"):
        check_catalog(release, pod)

    namespace.kubectl("delete", "pod", "rollcall-learner-0")
    release.wait_settled()
    assert [entry.code for entry in namespace.journal("prestop", "exited", pod="rollcall-learner-0")] == [0, 0]
    assert not namespace.journal("unhealthy")


def test_releases_and_tenants_of_the_same_name_stay_apart(make_namespace):
    # These rules are common, and collide with labels that the alerts use or that the nodes export.
    machine = [{"sourceLabels": ["__meta_kubernetes_pod_node_name"], "targetLabel": to} for to in ("node", "instance")]
    monitors = {
        "serviceMonitor": {"enabled": True, "relabelings": machine},
        "podMonitor": {
            "enabled": True,
            "honorLabels": True,
            "relabelings": [{"targetLabel": "group", "replacement": "x"}],
        },
    }
    releases = [Release(make_namespace(RESTRICTED)) for _ in monitors]
    for release, (kind, monitor) in zip(releases, monitors.items(), strict=True):
        # The policy gives the tenant a series of `rollcall_namespace_used`.
        release.configure({"policies": [{"namespace": "acme", "group": "doors", "default_timeout": "90s"}]})
        release.install({"replicas": 1, "monitoring": {"rules": {"enabled": True}, kind: monitor}})
    for release in releases:
        release.wait_settled()
        for tenant in ("acme", "globex"):
            start_door(release, tenant)
            release.client("invoke", "doors", "echo", f"--namespace={tenant}", "--connect-wait=60s", "--timeout=90s")
    first, second = (release.namespace.name for release in releases)

    with Prometheus(*releases) as prometheus:

        def values(expression, *labels):
            found = prometheus.query(expression)
            return {tuple(one["metric"].get(label) for label in labels): float(one["value"][1]) for one in found}

        def panel(title):
            return concrete(dict(queries(dashboard()))[title])

        def offline():
            return set(values('ALERTS{alertname="RollcallGroupOffline"}', "namespace", "device_namespace", "group"))

        prometheus.wait_for('sum(rollcall_fleet_connected_devices{group="doors",site="oslo"}) == 4')
        targets = values('up{job!="etcd"}', "namespace", "job", "instance")
        assert targets == {(first, "rollcall", "rollcall-0"): 1, (second, "rollcall", "rollcall-0"): 1}
        prometheus.wait_for(f'rollcall_namespace_used{{namespace="{first}",exported_namespace="acme"}}')
        tenants = {("acme",), ("globex",)}
        wait_until(lambda: tenants <= set(values(panel("Calls by group"), "device_namespace")), "both have calls")

        lost = {(first, "acme", "doors"), (second, "globex", "doors")}
        for release, tenant in zip(releases, ("acme", "globex"), strict=True):
            release.namespace.kubectl("delete", "pod", f"{tenant}-door")
        wait_until(lambda: offline() == lost, "exactly the two empty groups alert")

        def uptimes():
            return values(panel("Uptime by group and site"), "namespace", "device_namespace", "group")

        wait_until(lambda: {key for key, share in uptimes().items() if share < 1} == lost, "only their uptime falls")
        assert len(uptimes()) == 4

        releases[0].client("devices", "dismiss", "door", "--namespace=acme")
        releases[1].client("devices", "label", "door", "intermittent=true", "--namespace=globex")
        wait_until(lambda: not offline(), "the alerts end")


def test_invalid_secrets_alert(namespace, release):
    release.secure()
    release.install({"replicas": 1, "monitoring": {"rules": {"enabled": True}, "podMonitor": {"enabled": True}}})
    release.wait_settled()
    with Prometheus(release) as prometheus:
        prometheus.wait_for('up{job="rollcall"} == 1')
        for secret, key in (("rollcall-rules", "access.toml"), ("rollcall-tls", "tls.key")):
            namespace.kubectl("patch", "secret", secret, "--patch", json.dumps({"stringData": {key: "invalid"}}))
        prometheus.wait_for('ALERTS{alertname="RollcallAccessReloadFailed",instance="rollcall-0"}')
        prometheus.wait_for('ALERTS{alertname="RollcallCertReloadFailed",listener="services"}')


def start_door(release, tenant, name="door"):
    """Starts a device of the group `doors` in the device namespace `tenant`."""
    device = [
        f"--namespace={tenant}",
        f"--device-id={name}",
        "--group=doors",
        "--label=site=oslo",
        "--action=echo=echo",
    ]
    command = ["rollcall-agent", "--server=http://rollcall-device:7401", *device]
    release.namespace.run_pod(f"{tenant}-{name}", {"image": "rollcall", "command": command})


def repeat_until(release, reason, *command):
    """Repeats a command until it fails with `reason`, because during an election it fails with NO_LEADER instead."""
    wait_until(lambda: reason in release.client(*command, check=False).stderr, f"the command fails with {reason}")


def cause_failures(release, prometheus):
    """Causes a failed call and a refused device connection, because some series exist only after those events."""
    repeat_until(release, "NO_DEVICE", "invoke", "nobody", "echo")
    repeat_until(release, "ALREADY_EXISTS", "devices", "create", "disabled", "--group=nobody", "--disabled")
    arguments = ["--server=http://rollcall-device:7401", "--device-id=disabled", "--group=nobody", "--action=echo=echo"]
    release.namespace.run_pod("device", {"image": "rollcall", "command": ["rollcall-agent", *arguments]})
    prometheus.wait_for("sum(rollcall_device_attaches_refused_total) > 0")
    release.namespace.kubectl("delete", "pod", "device", "--grace-period=1", "--wait=false")


def crash_a_follower(release, prometheus):
    """Crashes a follower, and checks that exactly the expected alerts become active and clear after its restart."""

    def alerts():
        active = {series["metric"]["alertname"] for series in prometheus.query("ALERTS")}
        log(f"active alerts: {sorted(active)}")
        return active - LOAD_ALERTS

    follower = next(name for name, node in release.nodes().items() if node["role"] == "voter")
    release.namespace.crash(follower, hold=True)
    expected = {"RollcallFailureToleranceZero", "RollcallNodeDown"}
    wait_until(lambda: alerts() == expected, f"exactly {sorted(expected)} are active")
    prometheus.wait_for("sum(rollcall_link_breaks_total) > 0")

    release.namespace.resume(follower)
    release.wait_settled()
    wait_until(lambda: not alerts(), "no alert is active")
    prometheus.wait_for(ALL_UP)


def check_rules(prometheus):
    """Checks that every rule evaluates, and that every label in its selectors exists on the metric."""
    for group in prometheus.get("rules")["groups"]:
        for rule in group["rules"]:
            assert rule["health"] == "ok", f"{rule['name']}: {rule.get('lastError')}"
            for metric, selector in re.findall(r"\b((?:rollcall|grpc_server)_[a-z_]+)\{([^}]*)\}", rule["query"]):
                for label in re.findall(r"(\w+)=", selector) if metric not in CERTIFICATE_METRICS else []:
                    expression = f'last_over_time({metric}{{{label}!=""}}[10m])'
                    assert prometheus.query(expression), f"{rule['name']}: no {metric} has the label {label}"


def check_dashboard(prometheus):
    """Checks that every dashboard query returns data, and none from other programs if all jobs are selected."""
    prometheus.wait_for('rate(grpc_server_started_total{job="etcd"}[1h]) > 0')
    for title, expression in queries(dashboard()):
        # Some panels hide rates of zero, so the range must include all of the test's requests.
        expression = expression.replace("$__rate_interval", "1h")
        query = concrete(expression)
        if not prometheus.query(query):
            wait_until(lambda query=query: prometheus.query(query), f"the panel {title!r} has data")
        assert not prometheus.query(concrete(expression, job="etcd")), f"{title} shows etcd"


def check_catalog(release, pod):
    """Checks that the node's metrics pass promtool's lint and are documented with the right type."""
    page = release.metrics_page(pod)
    assert not release.namespace.run(PROMTOOL, "check", "metrics", stdin=page).output.strip()
    catalog = (ROOT / "docs/reference/metrics.md").read_text()
    documented = set(re.findall(r"^\| `(\w+)` \| (\w+) \|", catalog, re.MULTILINE))
    exported = set(re.findall(r"^# TYPE (\w+) (\w+)$", page, re.MULTILINE))
    assert len(exported) > 40
    assert not exported - documented

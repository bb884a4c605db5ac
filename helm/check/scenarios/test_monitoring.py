"""Tests the alerts, the dashboard and the metrics catalog against a real Prometheus that scrapes real nodes."""

import re

import pytest

from dashboard import concrete, dashboard, queries
from harness import ROOT, wait_until
from harness.prometheus import PROGRAMS, Prometheus
from harness.waiting import log

VALUES = {
    "learners": {"replicas": 1},
    "device": {"external": "perPod", "perPod": {"hostname": "{pod}.devices.example.com"}},
    "monitoring": {"rules": {"enabled": True}},
    "alerts": {"RollcallCallP99": {"enabled": True}},
}
# Alerts that the test ignores, because they can legitimately fire on a busy machine.
LOAD_ALERTS = {
    "RollcallLeaderFlapping",
    "RollcallLeaseAtRisk",
    "RollcallFsyncSlow",
    "RollcallCallP99",
    "RollcallDiskFillsIn4h",
}
# Nodes without TLS do not export this metric, so test_security.py covers it instead.
CERTIFICATE_METRIC = "rollcall_certificate_expiry_timestamp_seconds"


@pytest.mark.short
@pytest.mark.helm(4)
@pytest.mark.skipif(not (PROGRAMS / "prometheus").exists(), reason="NOT RUN: Prometheus is not installed")
def test_alerts_and_dashboard_match_the_nodes(namespace, release):
    release.install(VALUES)
    release.wait_settled()
    release.wait_voters(3)
    nodes = {name: (node["role"] == "learner", node["device_addr"]) for name, node in release.nodes().items()}
    assert nodes == {pod: ("learner" in pod, f"{pod}.devices.example.com:7401") for pod in release.pod_uids()}

    with Prometheus(release) as prometheus:
        prometheus.wait_for("sum(up) == 4")
        release.test()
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
    prometheus.wait_for("sum(up) == 4")


def check_rules(prometheus):
    """Checks that every rule evaluates, and that every label in its selectors exists on the metric."""
    for group in prometheus.get("rules")["groups"]:
        for rule in group["rules"]:
            assert rule["health"] == "ok", f"{rule['name']}: {rule.get('lastError')}"
            for metric, selector in re.findall(r"\b((?:rollcall|grpc_server)_[a-z_]+)\{([^}]*)\}", rule["query"]):
                for label in re.findall(r"(\w+)=", selector) if metric != CERTIFICATE_METRIC else []:
                    expression = f'last_over_time({metric}{{{label}!=""}}[10m])'
                    assert prometheus.query(expression), f"{rule['name']}: no {metric} has the label {label}"


def check_dashboard(prometheus):
    """Checks that every dashboard query is valid, and that queries of Rollcall's metrics return data."""
    for title, expression in queries(dashboard()):
        # Some panels hide rates of zero, so the range must include all of the test's requests.
        query = concrete(expression.replace("$__rate_interval", "1h"))
        if not prometheus.query(query) and re.search("rollcall_|grpc_", query):
            wait_until(lambda query=query: prometheus.query(query), f"the panel {title!r} has data")


def check_catalog(release, pod):
    """Checks that the node's metrics pass promtool's lint and are documented with the right type."""
    page = release.metrics_page(pod)
    assert not release.namespace.run(PROGRAMS / "promtool", "check", "metrics", stdin=page).output.strip()
    catalog = (ROOT / "docs/reference/metrics.md").read_text()
    documented = set(re.findall(r"^\| `(\w+)` \| (\w+) \|", catalog, re.MULTILINE))
    exported = set(re.findall(r"^# TYPE (\w+) (\w+)$", page, re.MULTILINE))
    assert len(exported) > 40
    assert not exported - documented

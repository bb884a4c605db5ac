"""Checks that each alert is valid, can be disabled, has a runbook and a unit test, and uses existing metrics.

usage: rules.py PROMTOOL WORK_DIRECTORY [--write]     --write regenerates node/deploy/alerts.yaml
"""

import pathlib
import re
import shutil
import subprocess
import sys

import yaml

from rendering import CHART, ROOT, TRIAL, Report, of_kind, render

report = Report()
ON = TRIAL | {"monitoring": {"rules": {"enabled": True}}}
BACKUP = {"backup": {"enabled": True, "existingClaim": "backups"}}
# Maps each promtool unit test file to the rule file that it loads.
TESTS = {"alerts_test.yaml": "rules.yaml", "backup_alerts_test.yaml": "backup_rules.yaml"}


def rules_of(values):
    """Renders the chart with `values` and returns the rules in the first group of its PrometheusRule."""
    rule = of_kind(render(values)[0], "PrometheusRule")[0]
    return rule["spec"]["groups"][0]["rules"]


def check_defaults(alerts):
    """Checks that each alert's `defaults`, which apply after `--reuse-values`, match values.yaml."""
    values = yaml.safe_load((CHART / "values.yaml").read_text())["alerts"]
    for alert in alerts:
        name = alert["alert"]
        report.demand(alert.get("defaults", values[name]) == values[name], f"{name}: its defaults differ from values.yaml")


def declared_metrics():
    """Returns the metric names declared in the Rust sources."""
    names = set()
    for crate in [*ROOT.glob("*/src"), *ROOT.glob("proto/*/src"), *ROOT.glob("node/*/src")]:
        for path in crate.glob("**/metric*.rs"):
            names |= set(re.findall(r'"((?:rollcall|grpc)_[a-z_]+)"', path.read_text()))
    return names


def metrics_in(text):
    """Returns the metric names in an expression, without the suffixes of histogram series."""
    return {re.sub(r"_(bucket|sum|count)$", "", name) for name in re.findall(r"\b(?:rollcall|grpc_server)_[a-z_]+\b", text)}


def without_kubernetes(promtool, is_written):
    """Generates and checks node/deploy/alerts.yaml, the alerts for three nodes outside Kubernetes."""
    folder = ROOT / "node" / "deploy"
    rules = rules_of(ON | {"fullnameOverride": "rollcall"})
    for rule in rules:
        rule["expr"] = rule["expr"].replace(',namespace="ns"', "").replace(',instance=~"rollcall-[0-9]+"', "")
        rule["labels"] = {"severity": rule["labels"]["severity"]}
    head = (
        "# Prometheus alerts for a cluster of three voters, scraped as the job `rollcall`.\n"
        "# Generated from helm/rollcall/alerts by `helm/check/run --write`.\n"
    )
    made = head + yaml.dump({"groups": [{"name": "rollcall", "rules": rules}]}, sort_keys=False, width=100)
    if is_written:
        (folder / "alerts.yaml").write_text(made)
    report.demand((folder / "alerts.yaml").read_text() == made, "node/deploy/alerts.yaml is out of date: run helm/check/run --write")
    done = subprocess.run([promtool, "check", "config", folder / "prometheus.yml"], capture_output=True, text=True)
    report.demand(done.returncode == 0, f"node/deploy/prometheus.yml: {done.stdout}{done.stderr}")


def main():
    promtool, work = sys.argv[1], pathlib.Path(sys.argv[2])
    alerts = yaml.safe_load((CHART / "alerts" / "rollcall.yaml").read_text())
    check_defaults(alerts)
    names = [one["alert"] for one in alerts]
    all_on = ON | {"alerts": {name: {"enabled": True} for name in names}}
    rules, without_backup = rules_of(all_on | BACKUP), rules_of(all_on)
    report.demand([rule["alert"] for rule in rules] == names, "some alerts cannot be enabled")
    for off in (names[::2], names[1::2]):
        switches = {"alerts": {name: {"enabled": name not in off} for name in names}}
        left = [rule["alert"] for rule in rules_of(ON | BACKUP | switches)]
        report.demand(left == [name for name in names if name not in off], f"disabling {off} left {left}")
    runbooks = (ROOT / "docs/operating/alerts.md").read_text()
    tests = "".join((pathlib.Path(__file__).parent / name).read_text() for name in TESTS)
    declared = declared_metrics()
    for rule in rules:
        name = rule["alert"]
        report.demand(re.search(rf"^#+ {name}$", runbooks, re.MULTILINE), f"{name} has no runbook in docs/operating/alerts.md")
        report.demand(f'alertname="{name}"' in tests, f"{name} has no test")
        report.demand("%" not in re.sub(r" % ", " ", rule["expr"]), f"{name}: unreplaced placeholder: {rule['expr']}")
        for labels in re.findall(r"(?:by|on) \(([^)]*)\)", rule["expr"]):
            report.demand("group" not in labels or "device_namespace" in labels, f"{name}: merges the groups of different tenants")
        unknown = metrics_in(rule["expr"]) - declared
        report.demand(not unknown, f"{name}: unknown metrics {unknown}")
    work.mkdir(parents=True, exist_ok=True)
    groups = (without_backup, [rule for rule in rules if rule not in without_backup])
    for (test_file, rule_file), group in zip(TESTS.items(), groups, strict=True):
        (work / rule_file).write_text(yaml.dump({"groups": [{"name": "rollcall", "rules": group}]}))
        shutil.copy(pathlib.Path(__file__).parent / test_file, work)
    for words in (["check", "rules", *TESTS.values()], ["test", "rules", *TESTS]):
        done = subprocess.run([promtool, *words], cwd=work, capture_output=True, text=True)
        report.demand(done.returncode == 0, f"promtool {' '.join(words)}:\n{done.stdout}{done.stderr}")
    without_kubernetes(promtool, "--write" in sys.argv)
    print(f"{len(rules)} alerts, {tests.count('  - name: ')} tests")
    report.exit("alerts")


if __name__ == "__main__":
    main()

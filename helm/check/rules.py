"""The alerts: valid, unit-tested, each with a switch, a runbook and a test, over metrics that the nodes have.

usage: rules.py PROMTOOL WORK_FOLDER [--write]     --write: makes the alerts for those without Kubernetes anew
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
# Each file of unit tests, and the file of rules that it loads.
TESTS = {"alerts_test.yaml": "rules.yaml", "backup_alerts_test.yaml": "backup_rules.yaml"}


def rules_of(values):
    """The rules of the first group of a release."""
    rule = of_kind(render(values)[0], "PrometheusRule")[0]
    return rule["spec"]["groups"][0]["rules"]


def check_defaults(alerts):
    """The `defaults` that stand in for values.yaml after `--reuse-values` are the same as there."""
    values = yaml.safe_load((CHART / "values.yaml").read_text())["alerts"]
    for alert in alerts:
        name = alert["alert"]
        report.demand(alert.get("defaults", values[name]) == values[name], f"{name}: its defaults differ from values.yaml")


def declared_metrics():
    """The names in the crates' files of metrics."""
    names = set()
    for crate in [*ROOT.glob("*/src"), *ROOT.glob("proto/*/src"), *ROOT.glob("node/*/src")]:
        for path in crate.glob("**/metric*.rs"):
            names |= set(re.findall(r'"((?:rollcall|grpc)_[a-z_]+)"', path.read_text()))
    return names


def metrics_in(text):
    """The metrics that an expression or a dashboard names, histograms by their own name."""
    return {re.sub(r"_(bucket|sum|count)$", "", name) for name in re.findall(r"\b(?:rollcall|grpc_server)_[a-z_]+\b", text)}


def without_kubernetes(promtool, is_written):
    """The same alerts for three nodes on machines of one's own: a file beside a configuration for Prometheus."""
    folder = ROOT / "node" / "deploy"
    rules = rules_of(ON | {"fullnameOverride": "rollcall"})
    for rule in rules:
        rule["expr"] = rule["expr"].replace(',namespace="ns"', "").replace(',instance=~"rollcall-[0-9]+"', "")
        rule["labels"] = {"severity": rule["labels"]["severity"]}
    head = "# The alerts of helm/rollcall/alerts for three voting nodes of the job `rollcall`, made by `helm/check/run --write`.\n"
    made = head + yaml.dump({"groups": [{"name": "rollcall", "rules": rules}]}, sort_keys=False, width=100)
    if is_written:
        (folder / "alerts.yaml").write_text(made)
    report.demand((folder / "alerts.yaml").read_text() == made, "node/deploy/alerts.yaml is old: helm/check/run --write")
    done = subprocess.run([promtool, "check", "config", folder / "prometheus.yml"], capture_output=True, text=True)
    report.demand(done.returncode == 0, f"node/deploy/prometheus.yml: {done.stdout}{done.stderr}")


def main():
    promtool, work = sys.argv[1], pathlib.Path(sys.argv[2])
    alerts = yaml.safe_load((CHART / "alerts" / "rollcall.yaml").read_text())
    check_defaults(alerts)
    names = [one["alert"] for one in alerts]
    all_on = ON | {"alerts": {name: {"enabled": True} for name in names}}
    rules, without_backup = rules_of(all_on | BACKUP), rules_of(all_on)
    report.demand([rule["alert"] for rule in rules] == names, "not every alert can be switched on")
    for off in (names[::2], names[1::2]):
        switches = {"alerts": {name: {"enabled": name not in off} for name in names}}
        left = [rule["alert"] for rule in rules_of(ON | BACKUP | switches)]
        report.demand(left == [name for name in names if name not in off], f"off are {off}, and there are {left}")
    runbooks = (ROOT / "node" / "docs" / "operating.md").read_text()
    tests = "".join((pathlib.Path(__file__).parent / name).read_text() for name in TESTS)
    declared = declared_metrics()
    for rule in rules:
        name = rule["alert"]
        report.demand(re.search(rf"^#+ {name}$", runbooks, re.MULTILINE), f"{name} has no runbook in docs/operating/alerts.md")
        report.demand(f'alertname="{name}"' in tests, f"{name} has no test")
        report.demand("%" not in re.sub(r" % ", " ", rule["expr"]), f"{name}: a placeholder is left: {rule['expr']}")
        unknown = metrics_in(rule["expr"]) - declared
        report.demand(not unknown, f"{name}: no node has {unknown}")
    work.mkdir(parents=True, exist_ok=True)
    groups = (without_backup, [rule for rule in rules if rule not in without_backup])
    for (test_file, rule_file), group in zip(TESTS.items(), groups, strict=True):
        (work / rule_file).write_text(yaml.dump({"groups": [{"name": "rollcall", "rules": group}]}))
        shutil.copy(pathlib.Path(__file__).parent / test_file, work)
    for words in (["check", "rules", *TESTS.values()], ["test", "rules", *TESTS]):
        done = subprocess.run([promtool, *words], cwd=work, capture_output=True, text=True)
        report.demand(done.returncode == 0, f"promtool {' '.join(words)}:\n{done.stdout}{done.stderr}")
    without_kubernetes(promtool, "--write" in sys.argv)
    print(f"{len(rules)} alerts, {tests.count('  - name: ')} stories")
    report.exit("alerts")


if __name__ == "__main__":
    main()

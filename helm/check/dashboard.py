"""Checks the dashboard against the rules of Grafana's dashboard linter, and validates its queries and metric names.

usage: dashboard.py PROMTOOL WORK_DIRECTORY
"""

import json
import pathlib
import re
import subprocess
import sys

import yaml

from rendering import CHART, Report
from rules import declared_metrics, metrics_in

report = Report()


def dashboard():
    """Loads the dashboard JSON that the chart ships."""
    return json.loads((CHART / "dashboards" / "rollcall.json").read_text())


def queries(board):
    """Yields (panel title, PromQL expression) for every query."""
    for panel in board["panels"]:
        for target in panel.get("targets", []):
            yield panel["title"], target["expr"]


def concrete(expression, job=".+", instance=".+"):
    """Returns `expression` with Grafana's variables replaced by concrete values."""
    everywhere = expression.replace("$__rate_interval", "1m").replace("$namespace", ".*")
    everywhere = everywhere.replace("$__range:$__interval", "1h:1s")
    return everywhere.replace("$job", job).replace("$instance", instance)


def variables(board):
    """Checks the template variables that the linter requires, and the `namespace` variable.

    `namespace` distinguishes releases that have the same name.
    """
    known = {one["name"]: one for one in board["templating"]["list"]}
    report.demand(list(known) == ["datasource", "namespace", "job", "instance"], f"variables: {list(known)}")
    report.demand(known["datasource"]["type"] == "datasource", "the datasource variable has the wrong type")
    report.demand(known["datasource"]["label"] == "Data source", "the datasource variable has the wrong label")
    # Nodes outside Kubernetes have no `namespace` label, so "All" must also match an empty value.
    for name, everything in (("namespace", ".*"), ("job", ".+"), ("instance", ".+")):
        one = known[name]
        report.demand(one["label"] == name.capitalize(), f"{name}: wrong label")
        report.demand(one["multi"] and one["includeAll"] and one["allValue"] == everything, f"{name}: cannot select all values")
        report.demand(one["refresh"] == 2, f"{name} is not refreshed when the time range changes")


def panels(board):
    """Checks that every panel has a title, description, unit, data source and unique ID, and that none overlap."""
    shown = [panel for panel in board["panels"] if panel["type"] != "row"]
    report.demand(board["panels"][0]["type"] == "row", "the first panels are not in a row")
    ids = [panel["id"] for panel in board["panels"]]
    report.demand(len(set(ids)) == len(ids), "two panels have the same ID")
    taken = {}
    for panel in board["panels"]:
        place = panel["gridPos"]
        for x in range(place["x"], place["x"] + place["w"]):
            for y in range(place["y"], place["y"] + place["h"]):
                other = taken.setdefault((x, y), panel["title"])
                report.demand(other == panel["title"] and x < 24, f"{panel['title']} overlaps {other}")
    for panel in shown:
        title = panel["title"]
        report.demand(title and panel["description"], f"{title}: no title or description")
        report.demand(panel["fieldConfig"]["defaults"].get("unit"), f"{title}: no unit")
        report.demand(panel["datasource"]["uid"] == "${datasource}", f"{title}: wrong data source")
        sources = {target["datasource"]["uid"] for target in panel["targets"]}
        report.demand(sources == {"${datasource}"}, f"{title}: a query has the wrong data source")
    return len(shown)


def expressions(board, promtool, work):
    """Checks the label matchers, range intervals and syntax of every query."""
    declared, rules = declared_metrics(), []
    for title, expression in queries(board):
        for selector in re.findall(r"\{([^{}]*)\}", expression):
            ours = selector.startswith('namespace=~"$namespace",job=~"$job",instance=~"$instance"')
            report.demand(ours, f"{title}: does not filter by namespace, job and instance: {selector}")
        for window in re.findall(r"\[([^\]]+)\]", expression):
            report.demand(window in ("$__rate_interval", "$__range:$__interval"), f"{title}: uses the fixed range {window}")
        for labels in re.findall(r"by \(([^)]*)\)", expression):
            report.demand("group" not in labels or "device_namespace" in labels, f"{title}: merges the groups of different tenants")
        for counter in re.findall(r"\b\w+_total\b", expression):
            report.demand(f"rate({counter}" in expression, f"{title}: {counter} without rate")
        report.demand(not metrics_in(expression) - declared, f"{title}: unknown metrics {metrics_in(expression) - declared}")
        rules.append({"record": f"panel:{len(rules)}", "expr": concrete(expression)})
    file = pathlib.Path(work) / "dashboard_rules.yaml"
    file.write_text(yaml.dump({"groups": [{"name": "dashboard", "rules": rules}]}))
    done = subprocess.run([promtool, "check", "rules", file], capture_output=True, text=True)
    report.demand(done.returncode == 0, f"promtool: {done.stdout}{done.stderr}")
    return len(rules)


def main():
    board = dashboard()
    report.demand(board["editable"] is False, "the dashboard is editable")
    variables(board)
    count = panels(board)
    print(f"{count} panels, {expressions(board, sys.argv[1], sys.argv[2])} queries")
    report.exit("dashboard")


if __name__ == "__main__":
    main()

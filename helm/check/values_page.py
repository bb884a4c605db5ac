"""Generates docs/reference/chart-values.md from the `##` comments in values.yaml.

usage: values_page.py [--write]     without --write, fails if the page is out of date
"""

import json
import re
import sys
import textwrap

import yaml

from rendering import CHART, ROOT, Report

PAGE = ROOT / "docs/reference/chart-values.md"
HEAD = """# Chart values

<!-- Generated from helm/rollcall/values.yaml by `helm/check/run --write`. Do not edit. -->

This page lists every value of the Helm chart. For a complete example, see
[Install on Kubernetes](../kubernetes/install.md). Long defaults appear as `{…}`; look them up in
[values.yaml](../../helm/rollcall/values.yaml).
"""
TABLE_HEAD = "| Value | Default | Description |\n|---|---|---|\n"
WIDTH = 100
report = Report()


def default(values, path):
    """Returns the default at `path` as JSON, abbreviated if it is long, or None if the value does not exist."""
    for key in path.split("."):
        if not isinstance(values, dict) or key not in values:
            return None
        values = values[key]
    text = json.dumps(values)
    return text if len(text) <= 40 else "{…}"


def leaves(values, documented, path=""):
    """Yields the paths of all values, without descending into objects that are documented as a whole."""
    for key, value in values.items():
        whole = f"{path}{key}"
        if isinstance(value, dict) and value and whole not in documented:
            yield from leaves(value, documented, f"{whole}.")
        else:
            yield whole


def filled(text):
    """Wraps a paragraph without splitting its links."""
    joined = re.sub(r"\[[^\]]+\]\(", lambda link: link[0].replace(" ", "\0"), text)
    return textwrap.fill(joined, WIDTH, break_long_words=False, break_on_hyphens=False).replace("\0", " ") + "\n"


def page(text):
    """Returns the Markdown page generated from `text`, the contents of values.yaml."""
    values, parts, documented, prose = yaml.safe_load(text), [HEAD], set(), []
    for line in re.findall(r"^## ?(.*)$", text, re.MULTILINE):
        # Links in values.yaml are relative to the repository root.
        line = line.replace("](docs/", "](../")
        section = re.fullmatch(r"@section (.+)", line)
        value = re.fullmatch(r"@param (\S+) (?:\[\w+\] )?(.+)", line)
        if line and not section and not value:
            prose.append(line)
            continue
        if prose:
            parts.append(filled(" ".join(prose)) + "\n")
            prose = []
        if section:
            parts.append(f"\n## {section[1]}\n\n")
        elif value:
            path, shown = value[1], default(values, value[1])
            report.demand(shown is not None, f"values.yaml documents {path}, which does not exist")
            documented.add(path)
            if not parts[-1].startswith("|"):
                parts.append(TABLE_HEAD)
            parts.append(f"| `{path}` | `{shown}` | {value[2]} |\n")
    for path in leaves(values, documented):
        report.demand(path in documented, f"values.yaml has no @param comment for {path}")
    return "".join(parts)


def main():
    made = page((CHART / "values.yaml").read_text())
    if "--write" in sys.argv:
        PAGE.write_text(made)
    report.demand(PAGE.exists() and PAGE.read_text() == made, "docs/reference/chart-values.md is out of date: run helm/check/run --write")
    report.exit("values page")


main()

"""VALUES.md: every value of the chart with what it does and its default, made from the comments of values.yaml.

usage: values_page.py [--write]     without it: fails if the page is old
"""

import json
import re
import sys
import textwrap

import yaml

from rendering import CHART, Report

PAGE = CHART.parents[1] / "docs/reference/chart-values.md"
HEAD = """# Values of the Rollcall chart

`helm/check/run --write` makes this page from the comments in [values.yaml](values.yaml), which shows
the defaults that are `{…}` here.
"""
WIDTH = 100
report = Report()


def default(values, path):
    """The default of a value, short; None if there is no such value."""
    for key in path.split("."):
        if not isinstance(values, dict) or key not in values:
            return None
        values = values[key]
    text = json.dumps(values)
    return text if len(text) <= 40 else "{…}"


def leaves(values, documented, path=""):
    """The paths of all values; those that are documented as a whole are not looked into."""
    for key, value in values.items():
        whole = f"{path}{key}"
        if isinstance(value, dict) and value and whole not in documented:
            yield from leaves(value, documented, f"{whole}.")
        else:
            yield whole


def filled(text):
    """The text in lines that fit a terminal."""
    indent = "  " if text.startswith("- ") else ""
    return textwrap.fill(text, WIDTH, subsequent_indent=indent, break_long_words=False, break_on_hyphens=False) + "\n"


def page(text):
    """The page, of the comments that begin with `##`."""
    values, parts, documented, prose = yaml.safe_load(text), [HEAD], set(), []
    for line in re.findall(r"^## ?(.*)$", text, re.MULTILINE):
        section = re.fullmatch(r"@section (.+)", line)
        value = re.fullmatch(r"@param (\S+) (?:\[\w+\] )?(.+)", line)
        if line and not section and not value:
            prose.append(line)
            continue
        if prose:
            parts.append(filled(" ".join(prose)) + "\n")
            prose = []
        if section:
            parts.append(f"\n## {section[1]}\n")
        elif value:
            path, shown = value[1], default(values, value[1])
            report.demand(shown is not None, f"values.yaml documents {path}, which is not there")
            documented.add(path)
            parts.append(filled(f"- `{path}` = `{shown}`: {value[2]}"))
    for path in leaves(values, documented):
        report.demand(path in documented, f"values.yaml does not say what {path} is for")
    return "".join(parts)


def main():
    made = page((CHART / "values.yaml").read_text())
    if "--write" in sys.argv:
        PAGE.write_text(made)
    report.demand(PAGE.exists() and PAGE.read_text() == made, "docs/reference/chart-values.md is old: helm/check/run --write")
    report.exit("values page")


main()

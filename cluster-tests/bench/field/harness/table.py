"""Collects the measurements of each round, and prints their medians as a Markdown table."""

import math
import statistics
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Literal


@dataclass(frozen=True)
class Goal:
    """A bound on a row's value, or on its ratio to the peer, the system that Rollcall is compared with."""

    subject: Literal["value", "ratio"]
    relation: Literal["≤", "≥"]
    bound: float

    def is_met(self, value: float, ratio: float) -> bool:
        """Compares the subject with the bound, at the precision that tables show."""
        actual = round(value if self.subject == "value" else ratio, 2)
        return actual <= self.bound if self.relation == "≤" else actual >= self.bound


@dataclass
class _Row:
    unit: str
    goal: Goal | None
    values: list[float] = field(default_factory=list)
    peers: list[float] = field(default_factory=list)

    def cells(self) -> list[str]:
        value = statistics.median(self.values)
        ratios = [ours / theirs for ours, theirs in zip(self.values, self.peers, strict=False)]
        ratio = statistics.median(ratios) if ratios else math.nan
        cells = [self._quantity(value)]
        cells += [self._quantity(statistics.median(self.peers)), f"{ratio:.2f}"] if ratios else ["", ""]
        cells.append(f"{min(ratios):.2f} to {max(ratios):.2f}" if len(ratios) > 1 else "")
        if self.goal is None:
            return [*cells, "", ""]
        if self.goal.subject == "ratio":
            goal = f"ratio {self.goal.relation} {self.goal.bound:g}"
        else:
            goal = f"{self.goal.relation} {self.goal.bound:g} {self.unit}".strip()
        return [*cells, goal, "yes" if self.goal.is_met(value, ratio) else "no"]

    def _quantity(self, value: float) -> str:
        decimals = 0 if value >= 100 or isinstance(value, int) else 1 if value >= 10 else 2
        return f"{value:,.{decimals}f} {self.unit}".strip()


class Table:
    """A table with one row per figure. The ratio is the median of the ratios of the rounds, followed by their range."""

    def __init__(self, title: str, peer: str = "Peer") -> None:
        self._title = title
        self._peer = peer
        self._rows: dict[str, _Row] = {}

    def add(self, figure: str, value: float, peer: float | None, unit: str = "", goal: Goal | None = None) -> None:
        """Records one round's measurement of `figure`."""
        row = self._rows.setdefault(figure, _Row(unit, goal))
        row.values.append(value)
        if peer is not None:
            row.peers.append(peer)

    def print(self) -> None:
        """Prints the table, without the columns that are empty."""
        header = ["Figure", "Rollcall", self._peer, "Ratio", "Range", "Goal", "Met"]
        rows = [[figure, *row.cells()] for figure, row in self._rows.items()]
        columns = [column for column in zip(header, *rows, strict=True) if any(column[1:])]
        lines = [f"| {' | '.join(cells)} |" for cells in zip(*columns, strict=True)]
        print(self._title, "", lines[0], "|---" * len(columns) + "|", *lines[1:], "", sep="\n", flush=True)


def percentile(samples: Sequence[float], percent: float) -> float:
    """Returns a percentile by the nearest-rank method."""
    return sorted(samples)[math.ceil(len(samples) * percent / 100) - 1]


def size_name(size: int) -> str:
    """Formats a number of bytes with decimal units."""
    if size >= 1_000_000:
        return f"{size / 1e6:g} MB"
    return f"{size / 1000:g} KB" if size >= 1000 else f"{size} B"

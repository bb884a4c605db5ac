"""Extracts code blocks from the documentation, so that scenarios run exactly the documented commands."""

import re
import textwrap
from pathlib import Path

ROOT = Path(__file__).resolve().parents[3]
CHART = ROOT / "helm" / "rollcall"
INSTALL_GUIDE = ROOT / "docs/kubernetes/install.md"
OPERATIONS_GUIDE = ROOT / "docs/kubernetes/operations.md"
RESOURCES_GUIDE = ROOT / "docs/kubernetes/resources.md"


def code_blocks(document: Path, language: str = "sh") -> list[str]:
    """Returns all fenced code blocks of `document` that are in `language`."""
    pattern = rf"^ *```{language}\n(.*?)^ *```$"
    return [textwrap.dedent(block) for block in re.findall(pattern, document.read_text(), re.DOTALL | re.MULTILINE)]


def code_block(document: Path, containing: str, language: str = "sh") -> str:
    """Returns the code block that contains the string `containing`, and asserts that there is exactly one."""
    found = [block for block in code_blocks(document, language) if containing in block]
    assert len(found) == 1, f"{document.name} has {len(found)} {language} blocks that contain {containing!r}"
    return found[0]

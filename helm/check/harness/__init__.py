"""Helpers that scenarios use to control and observe the test cluster.

The pytest fixtures are in `scenarios/conftest.py`.
"""

from .documents import CHART, INSTALL_GUIDE, OPERATIONS_GUIDE, RESOURCES_GUIDE, ROOT, code_block, code_blocks
from .namespace import RESTRICTED, Namespace, Result
from .release import Release
from .waiting import wait_until
from .writer import Writer

__all__ = [
    "CHART",
    "INSTALL_GUIDE",
    "OPERATIONS_GUIDE",
    "RESOURCES_GUIDE",
    "RESTRICTED",
    "ROOT",
    "Namespace",
    "Release",
    "Result",
    "Writer",
    "code_block",
    "code_blocks",
    "wait_until",
]

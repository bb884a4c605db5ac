"""What scenarios use to act on the test cluster and to observe it. `scenarios/conftest.py` has the fixtures."""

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

"""Creates a view of this virtual environment with only the packages that a test has asked for.

usage: restrict.py DIRECTORY PROGRAM

Runs PROGRAM, and prints the path of an interpreter below DIRECTORY that has the distributions that
PROGRAM imported, and their requirements. A test that uses any other package then fails, as it would
on a machine where PROGRAM succeeds but nothing else is installed.
"""

import hashlib
import shutil
import sys
import sysconfig
import tempfile
from importlib import metadata
from pathlib import Path


def imported_by(program: str) -> set[str]:
    """Runs `program` and returns the names of the distributions that it imports."""
    before = set(sys.modules)
    exec(program, {})  # noqa: S102
    owners = metadata.packages_distributions()
    return {name for module in set(sys.modules) - before for name in owners.get(module, [])}


def with_requirements(names: set[str]) -> list[metadata.Distribution]:
    """Returns the named distributions and all that they require."""
    from pip._vendor.packaging.requirements import Requirement

    pending = [(name, "") for name in names]
    seen: set[tuple[str, str]] = set()
    while pending:
        name, extra = wanted = pending.pop()
        if wanted in seen:
            continue
        seen.add(wanted)
        for requirement in map(Requirement, metadata.requires(name) or []):
            if requirement.marker is None or requirement.marker.evaluate({"extra": extra}):
                pending += [(requirement.name, one) for one in ("", *requirement.extras)]
    return [metadata.distribution(name) for name, _ in seen]


def create_view(directory: Path, entries: list[str]) -> Path:
    """Creates a virtual environment that links to `entries` of this one's site-packages."""
    packages = Path(sysconfig.get_path("purelib"))
    view = directory / hashlib.sha256(repr((packages, entries)).encode()).hexdigest()[:16]
    if not view.exists():
        directory.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(dir=directory) as scratch:
            draft = Path(scratch, "view")
            linked = draft / packages.relative_to(sys.prefix)
            linked.mkdir(parents=True)
            for entry in entries:
                (linked / entry).symlink_to(packages / entry)
            shutil.copy(Path(sys.prefix, "pyvenv.cfg"), draft)
            (draft / "bin").mkdir()
            (draft / "bin/python").symlink_to(Path(sys.executable).resolve())
            try:
                draft.rename(view)
            except OSError:
                # Another test may have created the same view meanwhile.
                if not view.exists():
                    raise
    return view


def main() -> None:
    directory, program = sys.argv[1:]
    distributions = with_requirements(imported_by(program))
    entries = {file.parts[0] for one in distributions for file in one.files or []} - {"..", "__pycache__"}
    print(create_view(Path(directory), sorted(entries)) / "bin/python")


if __name__ == "__main__":
    main()

"""Pytest options and fixtures for the scenarios, which are run with `helm/check/cluster`."""

import os
import re
import secrets
from pathlib import Path

import pytest

from harness import RESTRICTED, Namespace, Release
from harness.diagnosis import describe
from testcluster.config import Config

CLUSTER = pytest.StashKey[Config]()
NAMESPACES = pytest.StashKey[list[Namespace]]()


def pytest_addoption(parser):
    parser.addoption("--helm", action="append", type=int, choices=[3, 4], help="major version of Helm (default: 4)")
    parser.addoption("--keep", action="store_true", help="do not delete the scenarios' namespaces")


def pytest_configure(config):
    if "CLUSTER_STATE" not in os.environ:
        raise pytest.UsageError("the scenarios need the test cluster: run them with helm/check/cluster")
    for program in ("rollcall", "rollcall-agent"):
        if not Path(os.environ["BINARIES"], program).exists():
            raise pytest.UsageError(f"BINARIES: {os.environ['BINARIES']} does not contain {program}")
    config.stash[CLUSTER] = Config.load(Path(os.environ["CLUSTER_STATE"]))


def pytest_generate_tests(metafunc):
    if "helm_version" in metafunc.fixturenames:
        pinned = metafunc.definition.get_closest_marker("helm")
        versions = pinned.args if pinned else metafunc.config.getoption("helm") or [4]
        metafunc.parametrize("helm_version", versions, ids="helm{}".format)


def pytest_collection_modifyitems(config, items):
    ipv6 = config.stash[CLUSTER].ipv6
    selected = [item for item in items if bool(item.get_closest_marker("ipv6")) == ipv6]
    config.hook.pytest_deselected(items=[item for item in items if item not in selected])
    items[:] = selected


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item, call):
    report = yield
    if report.failed and call.when != "teardown":
        for namespace in item.stash.get(NAMESPACES, []):
            report.sections.append((f"namespace {namespace.name}", describe(namespace)))
    return report


@pytest.fixture
def make_namespace(request, tmp_path, helm_version):
    """Provides a function that creates a namespace, optionally with labels and a fixed name."""
    created = request.node.stash.setdefault(NAMESPACES, [])

    def make(labels=None, name=None):
        words = re.sub(r"[^a-z0-9]+", "-", request.node.originalname.removeprefix("test_"))
        name = name or f"{words[:24].strip('-')}-{secrets.token_hex(2)}"
        (tmp_path / name).mkdir()
        created.append(Namespace(request.config.stash[CLUSTER], name, tmp_path / name, helm_version))
        created[-1].create(labels or {})
        return created[-1]

    yield make
    errors = [entry.message for namespace in created for entry in namespace.journal("error")]
    if not request.config.getoption("keep"):
        for namespace in created:
            namespace.destroy()
    assert not errors, "the simulated kubelet failed:\n" + "\n".join(errors)


@pytest.fixture
def namespace(make_namespace):
    """A new namespace that enforces the `restricted` pod security standard."""
    return make_namespace(RESTRICTED)


@pytest.fixture
def release(namespace):
    """The release `rollcall` in `namespace`, not yet installed."""
    return Release(namespace)

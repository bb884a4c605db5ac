"""Tests upgrades from, and rollbacks to, the chart of the previous release, with the current binaries."""

import shlex

import pytest

from harness import ROOT, Writer, wait_until

PREVIOUS_RELEASE = "90824f08"  # 0.3.0


def released_chart(namespace, commit):
    git = ["git", "-c", f"safe.directory={ROOT}", "-C", str(ROOT)]
    if namespace.run(*git, "cat-file", "-e", f"{commit}^{{commit}}", check=False).code != 0:
        pytest.skip(f"NOT RUN: this clone does not contain commit {commit}")
    namespace.shell(f"{shlex.join(git)} archive {commit} helm/rollcall | tar --extract")
    return namespace.directory / "helm/rollcall"


@pytest.mark.parametrize("flags", [[], ["--reuse-values"]], ids=["new-values", "reuse-values"])
def test_upgrade_and_rollback(namespace, release, flags):
    release.configure({"learners": {"replicas": 1}})
    release.install(chart=released_chart(namespace, PREVIOUS_RELEASE))
    release.wait_settled()
    release.wait_voters(3)

    with Writer(release):
        release.upgrade({"podAnnotations": {"revision": "2"}}, *flags)
        release.wait_settled()
        release.test()
        release.rollback(1)
        release.wait_settled()

    assert release.history() == ["superseded", "superseded", "deployed"]
    release.wait_voters(3)
    assert sorted(release.nodes()) == sorted(release.pod_uids())


@pytest.mark.helm(3)
def test_previous_releases_pods_survive_a_bad_upgrade_by_helm_4(namespace, release):
    release.secure()
    release.configure({"networkPolicy": {"enabled": True}})
    release.install(chart=released_chart(namespace, PREVIOUS_RELEASE))
    release.wait_settled()
    release.wait_voters(3)
    device = release.write()

    namespace.helm_version = 4
    release.upgrade({"configCheck": False, "config": {"max_timeout": "soon"}})
    wait_until(lambda: any(entry.code for entry in namespace.journal("exited", pod="rollcall-2")), "rollcall-2 fails")
    namespace.crash("rollcall-1")
    wait_until(lambda: len(namespace.journal("ready", pod="rollcall-1")) > 1, "rollcall-1 is back")
    release.write()

    release.upgrade()
    release.wait_settled()
    release.test()
    assert device in release.devices()

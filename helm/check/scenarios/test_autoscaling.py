"""Tests that upgrades keep the number of autoscaled learners."""

import pytest

AUTOSCALED = {"learners": {"autoscaled": True}}


def learners(release):
    return release.namespace.require("statefulsets", "rollcall-learner")["spec"]["replicas"]


def autoscale(release, replicas):
    """Writes to the `scale` subresource, as a HorizontalPodAutoscaler does."""
    release.namespace.kubectl("scale", "statefulset/rollcall-learner", f"--replicas={replicas}")


def install(release, values):
    release.configure({"replicas": 1, "configCheck": False})
    release.install(values)
    release.wait_settled()


@pytest.mark.short
@pytest.mark.helm(3, 4)
def test_enabling_autoscaling_stops_no_learner(release):
    install(release, {"learners": {"replicas": 2}})
    pods = release.pod_uids()

    # The second upgrade must not remove `replicas` either, although no autoscaler has changed it.
    for _ in range(2):
        release.upgrade(AUTOSCALED)
        assert learners(release) == 2
    release.wait_settled()
    assert release.pod_uids() == pods

    autoscale(release, 3)
    for _ in range(2):
        release.upgrade(AUTOSCALED)
        assert learners(release) == 3


def test_autoscaler_may_start_before_the_upgrade(release):
    install(release, {"learners": {"replicas": 1}})
    autoscale(release, 2)
    release.upgrade(AUTOSCALED)
    assert learners(release) == 2


def test_rollback_keeps_learners_that_were_always_autoscaled(release):
    install(release, AUTOSCALED)
    release.upgrade(AUTOSCALED)
    autoscale(release, 2)
    release.upgrade(AUTOSCALED)
    autoscale(release, 3)
    for revision in (3, 2, 1):
        release.rollback(revision)
        assert learners(release) == 3

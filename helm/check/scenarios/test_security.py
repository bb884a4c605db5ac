"""Tests TLS from cert-manager, access rules and tokens, including changes to them while the nodes run."""

import json

import pytest
import yaml

from harness import OPERATIONS_GUIDE, Writer, code_block, wait_until

EXPIRY = "rollcall_certificate_expiry_timestamp_seconds"


def expiries(release, pod):
    """Returns the certificate expiry time of each of a node's listeners, keyed by metric series."""
    return {series: value for series, value in release.metrics(pod).items() if series.startswith(EXPIRY)}


def wait_for_renewal(release, pod, before):
    def renewed():
        current = expiries(release, pod)
        return all(current[series] > expiry for series, expiry in before.items())

    wait_until(renewed, f"rollcall-{pod} uses the new certificates")


@pytest.mark.short
def test_secured_release_admits_its_jobs_and_survives_renewal(namespace, release):
    release.secure()
    release.install()
    release.wait_settled()
    release.wait_voters(3)
    before = release.pod_uids()

    # The test pod and the hooks must succeed using only the credentials that the chart mounts.
    release.test()
    assert "hello from helm test" in namespace.logs("rollcall-test", "call")
    release.upgrade({"scaleDown": "askAlways", "policies": [{"group": "phones", "default_timeout": "7s"}]})
    succeeded = " ".join(entry.pod for entry in namespace.journal("exited") if entry.code == 0)
    for job in ("config-check", "scale-down", "policies"):
        assert f"rollcall-{job}-" in succeeded

    (namespace.directory / "ca.crt").write_bytes(namespace.secret("rollcall-tls", "ca.crt"))
    call = [
        "rollcall",
        "invoke",
        "phones",
        "echo",
        f"--addr=https://rollcall-api.{namespace.name}.svc.cluster.local:7400",
    ]
    assert "UNAUTHENTICATED" in namespace.run(*call, "--ca=ca.crt", check=False).stderr
    assert "certificate" in namespace.run(*call, "--token-file=token", check=False).stderr

    old = expiries(release, 0)
    assert len(old) == 3
    release.upgrade({"tls": {"certManager": {"duration": "4000h"}}})
    # Delete a pod during the renewal. Its preStop hook must work even if it reads the new
    # certificate while the node still serves the old one.
    namespace.kubectl("delete", "pod", "rollcall-0")
    assert "this node can now be stopped safely" in namespace.logs("rollcall-0", "rollcall")
    assert [entry.code for entry in namespace.journal("prestop", "exited", pod="rollcall-0")] == [0, 0]

    release.wait_settled()
    for pod in (1, 2):
        wait_for_renewal(release, pod, old)
        assert release.pod_uids()[release.pod(pod)] == before[release.pod(pod)]
        assert not namespace.journal("exited", pod=release.pod(pod))


def test_peer_ca_is_rotated_without_downtime(namespace, release):
    release.secure()
    release.install()
    release.wait_settled()
    release.wait_voters(3)
    peers = {series: expiry for series, expiry in expiries(release, 0).items() if "peers" in series}
    assert peers
    old_ca = namespace.secret("rollcall-peer-tls", "ca.crt")
    both = yaml.safe_load(code_block(OPERATIONS_GUIDE, "rollcall-authorities", "yaml"))
    (namespace.directory / "both-authorities.yaml").write_text(json.dumps(both))

    with Writer(release):
        release.follow_guide("kubectl delete secret rollcall-peer-ca")
        release.wait_settled()
        for pod in range(3):
            wait_for_renewal(release, pod, peers)
        release.upgrade()
        release.wait_settled()

    assert namespace.secret("rollcall-peer-tls", "ca.crt") != old_ca


def test_trial_becomes_a_secured_release(release):
    release.install()
    release.wait_settled()
    release.wait_voters(3)
    device = release.write()

    release.secure()
    release.follow_guide("--set insecure=false")
    release.wait_settled()

    release.write()
    assert device in release.devices()
    release.test()

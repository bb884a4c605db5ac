"""Tests backups and the recovery procedures, using the commands in the operations guide."""

import pytest

from harness import Writer, wait_until

BACKUP = {"enabled": True, "existingClaim": "rollcall-backups"}


def back_up(namespace, job):
    namespace.kubectl("create", "job", job, "--from=cronjob/rollcall-backup")
    assert namespace.wait_for_job(job)


def start_backup_reader(namespace):
    container = {
        "image": "busybox",
        "command": ["sleep", "inf"],
        "volumeMounts": [{"name": "backups", "mountPath": "/backups", "readOnly": True}],
    }
    volume = {"name": "backups", "persistentVolumeClaim": {"claimName": "rollcall-backups"}}
    namespace.run_pod("reader", container, [volume])


def wait_for_new_cluster(release, previous_id):
    release.wait_settled()
    release.wait_voters(3)
    assert release.status()["cluster_id"] != previous_id


@pytest.mark.short
def test_restore_from_the_cronjobs_backup(namespace, release):
    namespace.create_claim("rollcall-backups")
    policy = {"group": "phones", "rules": [{"name": "few", "limit": {"in_flight": 9}}]}
    # Schedule the CronJob for February 29, so that the manual backup is the only one.
    release.install({"backup": BACKUP | {"schedule": "0 0 29 2 *"}, "policies": [policy]})
    release.wait_settled()
    release.wait_voters(3)
    saved, cluster_id = release.write(), release.status()["cluster_id"]
    back_up(namespace, "manual")
    unsaved = release.write()

    start_backup_reader(namespace)
    namespace.shell("kubectl exec reader -- sh -c 'cat /backups/rollcall-*.backup' >before.backup")
    release.follow_guide("snapshot restore")

    wait_for_new_cluster(release, cluster_id)
    assert release.devices() & {saved, unsaved} == {saved}
    assert [rule["name"] for rule in release.query("groups", "policy", "phones")["rules"]] == ["few"]


def test_restore_replaces_learners_too(release):
    release.install({"learners": {"replicas": 1}})
    release.wait_settled()
    release.wait_voters(3)
    saved, cluster_id = release.write(), release.status()["cluster_id"]
    release.follow_guide("snapshot save")
    unsaved = release.write()

    release.follow_guide("snapshot restore")

    wait_for_new_cluster(release, cluster_id)
    assert release.devices() & {saved, unsaved} == {saved}
    assert release.nodes()["rollcall-learner-0"]["role"] == "learner"


def test_cronjob_prunes_and_uploads(namespace, release):
    namespace.create_claim("rollcall-backups")
    upload = {"image": "busybox", "command": ["ls", "/backups"]}
    release.install({"replicas": 1, "backup": BACKUP | {"schedule": "* * * * *", "keep": 2, "upload": upload}})
    release.wait_settled()

    wait_until(
        lambda: namespace.require("cronjobs", "rollcall-backup")["status"].get("lastSuccessfulTime"),
        "the CronJob has succeeded",
    )
    namespace.kubectl("patch", "cronjob", "rollcall-backup", '--patch={"spec":{"suspend":true}}')
    wait_until(lambda: not namespace.require("cronjobs", "rollcall-backup")["status"].get("active"), "no Job is active")
    back_up(namespace, "second")
    back_up(namespace, "third")

    second, third = (namespace.logs(f"{job}-*", "upload").split() for job in ("second", "third"))
    assert len(second) == len(third) == 2
    assert third[0] == second[1]


def test_node_that_lost_its_disk_rejoins(release):
    release.install()
    release.wait_settled()
    release.wait_voters(3)
    claim = release.namespace.require("persistentvolumeclaims", "data-rollcall-2")["metadata"]["uid"]

    with Writer(release):
        release.follow_guide("kubectl delete pvc data-rollcall-2")
        release.wait_settled()
        release.wait_voters(3)

    assert release.namespace.require("persistentvolumeclaims", "data-rollcall-2")["metadata"]["uid"] != claim
    assert sorted(release.nodes()) == ["rollcall-0", "rollcall-1", "rollcall-2"]


def test_recovery_after_two_of_three_volumes_are_lost(namespace, release):
    release.install()
    release.wait_settled()
    release.wait_voters(3)
    device, cluster_id = release.write(), release.status()["cluster_id"]
    # Wait for the write to reach rollcall-0, because recovery keeps only the surviving node's data.
    wait_until(lambda: device in release.rollcall("devices", "list").stdout, "rollcall-0 has the write")

    for pod in ("rollcall-1", "rollcall-2"):
        namespace.crash(pod, hold=True)
    namespace.kubectl("delete", "pvc", "data-rollcall-1", "data-rollcall-2", "--wait=false")
    namespace.kubectl("delete", "pod", "rollcall-1", "rollcall-2")
    wait_until(lambda: "NO" in release.rollcall("cluster", "status", check=False).stdout, "the quorum is lost")

    release.follow_guide("cluster recover")

    wait_for_new_cluster(release, cluster_id)
    assert device in release.devices()

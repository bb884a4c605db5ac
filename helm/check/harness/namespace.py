"""A scenario's Kubernetes namespace, and the commands that run in it."""

import base64
import json
import os
import shlex
import subprocess
import time
import urllib.request
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from testcluster import journal
from testcluster.config import BINARIES_ANNOTATION, Config, Json

from . import http
from .documents import ROOT
from .waiting import TIMEOUT, log, wait_until

RESTRICTED = {"pod-security.kubernetes.io/enforce": "restricted"}
# The API group of each resource that `get` and `items` accept. Unlisted resources are in the core
# group.
GROUPS = {
    "statefulsets": "apps",
    "jobs": "batch",
    "cronjobs": "batch",
    "ingresses": "networking.k8s.io",
    "networkpolicies": "networking.k8s.io",
    "poddisruptionbudgets": "policy",
    "certificates": "cert-manager.io",
    "podmonitors": "monitoring.coreos.com",
    "servicemonitors": "monitoring.coreos.com",
    "prometheusrules": "monitoring.coreos.com",
}


@dataclass(frozen=True)
class Result:
    """The exit code and output of a command."""

    code: int
    stdout: str
    stderr: str

    @property
    def output(self) -> str:
        """Returns stdout followed by stderr."""
        return self.stdout + self.stderr

    def json(self) -> Any:
        """Parses stdout as JSON."""
        return json.loads(self.stdout)


class Namespace:
    """A Kubernetes namespace in which a scenario runs commands.

    Commands run in `directory`. Their kubeconfig defaults to this namespace, and Helm
    `helm_version` is first on their PATH.
    """

    def __init__(self, cluster: Config, name: str, directory: Path, helm_version: int) -> None:
        self.cluster, self.name, self.directory, self.helm_version = cluster, name, directory, helm_version
        self._path = f"/api/v1/namespaces/{name}"
        self._kubeconfig = directory / "kubeconfig"

    def create(self, labels: dict[str, str]) -> None:
        """Creates the namespace, and configures its pods to run the binaries in $BINARIES."""
        self._kubeconfig.touch(0o600)
        self._kubeconfig.write_text(self.cluster.kubeconfig(self.name))
        annotations = {BINARIES_ANNOTATION: os.environ["BINARIES"]}
        metadata = {"name": self.name, "labels": labels, "annotations": annotations}
        http.api("POST", "/api/v1/namespaces", {"metadata": metadata})
        wait_until(lambda: self.get("serviceaccounts", "default"), f"namespace {self.name} is usable", interval=0.2)

    def destroy(self) -> None:
        """Deletes the namespace and kills its pods."""
        if (found := http.api("GET", self._path)) and found["status"]["phase"] == "Active":
            http.api("DELETE", self._path)
        for pod in self.items("pods"):
            http.api("DELETE", f"{self._path}/pods/{pod['metadata']['name']}", {"gracePeriodSeconds": 0})

    def label(self, labels: dict[str, str | None]) -> None:
        """Sets the namespace's labels, removing those whose value is None."""
        http.api("PATCH", self._path, {"metadata": {"labels": labels}})

    def use_binaries(self, directory: Path, image_tag: str) -> None:
        """Makes new pods with the image tag `image_tag` run the binaries in `directory`."""
        annotations = {f"{BINARIES_ANNOTATION}.{image_tag}": str(directory)}
        http.api("PATCH", self._path, {"metadata": {"annotations": annotations}})

    @property
    def environment(self) -> dict[str, str]:
        """The environment variables that `run` passes to commands."""
        path = [str(ROOT / f"target/ci/helm{self.helm_version}/bin"), os.environ["BINARIES"], os.environ["PATH"]]
        inherited = {name: value for name, value in os.environ.items() if not name.startswith("ROLLCALL_")}
        return inherited | {"PATH": os.pathsep.join(path), "KUBECONFIG": str(self._kubeconfig)}

    def run(self, *command: str | Path, stdin: str = "", check: bool = True, quiet: bool = False) -> Result:
        """Runs a command outside any pod, where it can resolve Service names and is exempt from NetworkPolicies."""
        began, words = time.monotonic(), [str(word) for word in command]
        done = subprocess.run(
            words,
            input=stdin,
            capture_output=True,
            text=True,
            errors="replace",
            cwd=self.directory,
            env=self.environment,
            timeout=3 * TIMEOUT,
        )
        result = Result(done.returncode, done.stdout, done.stderr)
        if not quiet:
            log(f"$ {shlex.join(words)}  # exit code {result.code} after {time.monotonic() - began:.0f} s")
            if result.code != 0:
                print(result.output[-3000:])
        assert result.code == 0 or not check, f"{shlex.join(words)} exited with {result.code}: {result.output}"
        return result

    def kubectl(self, *arguments: str | Path, stdin: str = "", check: bool = True) -> Result:
        """Runs kubectl."""
        return self.run("kubectl", *arguments, stdin=stdin, check=check)

    def helm(self, *arguments: str | Path, check: bool = True) -> Result:
        """Runs Helm."""
        return self.run("helm", *arguments, check=check)

    def shell(self, script: str, *, check: bool = True) -> Result:
        """Runs a Bash script, such as a code block from the documentation, stopping at the first failure."""
        return self.run("bash", "-euo", "pipefail", "-c", script, check=check)

    def apply(self, manifest: Json) -> None:
        """Creates or updates an object."""
        self.kubectl("apply", "--filename=-", stdin=json.dumps(manifest))

    def create_claim(self, name: str) -> None:
        """Creates a PersistentVolumeClaim."""
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        http.api("POST", self._collection("persistentvolumeclaims"), {"metadata": {"name": name}, "spec": spec})

    def create_quota(self, hard: dict[str, str]) -> None:
        """Creates the ResourceQuota `quota`, and waits until it is enforced."""
        http.api("POST", self._collection("resourcequotas"), {"metadata": {"name": "quota"}, "spec": {"hard": hard}})
        wait_until(lambda: self.items("resourcequotas")[0]["status"].get("used"), "the quota is enforced")

    def deny_all_traffic(self) -> None:
        """Creates the NetworkPolicy `deny-all`, which denies all ingress and egress by default."""
        spec = {"podSelector": {}, "policyTypes": ["Ingress", "Egress"]}
        http.api("POST", self._collection("networkpolicies"), {"metadata": {"name": "deny-all"}, "spec": spec})

    def get(self, resource: str, name: str) -> Json | None:
        """Returns an object, or None if it does not exist.

        `resource` is a plural name such as `pods`.
        """
        return http.api("GET", f"{self._collection(resource)}/{name}")

    def require(self, resource: str, name: str) -> Json:
        """Returns an object, and asserts that it exists."""
        found = self.get(resource, name)
        assert found, f"{resource}/{name} does not exist"
        return found

    def items(self, resource: str) -> list[Json]:
        """Returns all objects of type `resource` in the namespace."""
        listing = http.api("GET", self._collection(resource))
        assert listing, f"unknown resource {resource}"
        return list(listing["items"])

    def secret(self, name: str, key: str) -> bytes:
        """Returns the decoded value of `key` in the Secret `name`."""
        return base64.b64decode(self.require("secrets", name)["data"][key])

    def run_pod(self, name: str, container: Json, volumes: list[Json] | None = None) -> None:
        """Starts a single-container pod that meets the `restricted` standard, and waits until it is running."""
        privileges = {"allowPrivilegeEscalation": False, "capabilities": {"drop": ["ALL"]}}
        identity = {"runAsNonRoot": True, "runAsUser": 10001, "runAsGroup": 10001}
        spec = {
            "securityContext": identity | {"seccompProfile": {"type": "RuntimeDefault"}},
            "containers": [{"name": name, "securityContext": privileges} | container],
            "volumes": volumes,
        }
        http.api("POST", self._collection("pods"), {"metadata": {"name": name}, "spec": spec})
        wait_until(lambda: self.require("pods", name)["status"]["phase"] == "Running", f"pod {name} runs")

    def wait_for_job(self, name: str) -> bool:
        """Waits until a Job has finished, and returns whether it succeeded."""

        def outcome() -> set[str]:
            conditions = self.require("jobs", name)["status"].get("conditions", [])
            return {one["type"] for one in conditions if one["status"] == "True"} & {"Complete", "Failed"}

        return wait_until(outcome, f"Job {name} has finished") == {"Complete"}

    def wait_for_no_pods(self) -> None:
        """Waits until all pods are gone."""
        wait_until(lambda: not self.items("pods"), "all pods are gone")

    def crash(self, pod: str, container: str = "rollcall", *, hold: bool = False) -> None:
        """Sends SIGKILL to a container.

        With `hold`, the container is not restarted until `resume` is called.
        """
        self._ask_kubelet(f"crash/{self.name}/{pod}/{container}{'?hold' if hold else ''}")

    def resume(self, pod: str, container: str = "rollcall") -> None:
        """Lets the kubelet restart a container that was killed by `crash` with `hold`."""
        self._ask_kubelet(f"resume/{self.name}/{pod}/{container}")

    def journal(self, *events: journal.Event, pod: str | None = None) -> list[journal.Entry]:
        """Returns the container events that the kubelet has recorded, including those of deleted pods.

        `events` and `pod` optionally filter the result.
        """
        entries = journal.read(self.cluster, self.name)
        return [one for one in entries if (not events or one.event in events) and pod in (None, one.pod)]

    def logs(self, pod: str, container: str = "*", *, prestop: bool = False) -> str:
        """Returns the output of containers, or of their preStop hooks, including those of deleted pods.

        `pod` and `container` are glob patterns.
        """
        files = (self.cluster.logs / self.name).glob(f"{pod}_*_{container}_{'prestop' if prestop else '[0-9]*'}.log")
        return "".join(file.read_text() for file in sorted(files, key=lambda file: file.stat().st_mtime))

    def _ask_kubelet(self, path: str) -> None:
        log(path)
        http.fetch(urllib.request.Request(f"{self.cluster.kubelet_url}/{path}", method="POST"))

    def _collection(self, resource: str) -> str:
        prefix = f"/apis/{GROUPS[resource]}/v1" if resource in GROUPS else "/api/v1"
        return f"{prefix}/namespaces/{self.name}/{resource}"

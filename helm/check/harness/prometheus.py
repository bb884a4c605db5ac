"""A real Prometheus that discovers the nodes of releases and evaluates their PrometheusRules."""

import json
import os
import socket
import subprocess
import urllib.error
import urllib.parse
from pathlib import Path
from typing import Self

from testcluster.config import Json
from testcluster.control_plane import ETCD_URL

from . import http
from .documents import ROOT
from .release import Release
from .scrape_config import scrape_config
from .waiting import wait_until

PROMTOOL = Path(os.environ["PROMETHEUS"]) / "promtool"
SERVER = ROOT / "target/ci/prometheus-server/bin/prometheus"


class Prometheus:
    """A context manager that runs Prometheus.

    It follows the monitors and rules in the namespaces of `releases`. It also scrapes etcd, which
    exports `process_…` and `grpc_server_…` metrics under the same names as a node.
    """

    def __init__(self, *releases: Release) -> None:
        self._namespaces = [release.namespace for release in releases]
        self._directory = self._namespaces[0].directory
        with socket.create_server(("127.0.0.1", 0)) as unused:
            self._address = f"127.0.0.1:{unused.getsockname()[1]}"

    def __enter__(self) -> Self:
        namespace = self._namespaces[0]
        monitors = self._items("servicemonitors") + self._items("podmonitors")
        jobs = [scrape_config(monitor, namespace.environment["KUBECONFIG"]) for monitor in monitors]
        etcd = {"job_name": "etcd", "static_configs": [{"targets": [ETCD_URL.removeprefix("http://")]}]}
        config = {
            # The timeout is generous because a debug build takes about half a second to serve a
            # scrape.
            "global": {"scrape_interval": "5s", "scrape_timeout": "5s", "evaluation_interval": "2s"},
            "rule_files": ["rules-*.json"],
            "scrape_configs": [*jobs, etcd],
        }
        for number, rules in enumerate(self._items("prometheusrules")):
            (self._directory / f"rules-{number}.json").write_text(json.dumps(rules["spec"]))
        (self._directory / "prometheus.yml").write_text(json.dumps(config))
        command = [str(SERVER), "--config.file=prometheus.yml", "--storage.tsdb.path=prometheus"]
        with (namespace.cluster.logs / namespace.name / "prometheus.log").open("wb") as log:
            self._process = subprocess.Popen(
                [*command, f"--web.listen-address={self._address}"], cwd=self._directory, stdout=log, stderr=log
            )
        wait_until(self._is_ready, "Prometheus is ready")
        return self

    def __exit__(self, *_: object) -> None:
        self._process.kill()
        self._process.wait()

    def get(self, path: str, **parameters: str) -> Json:
        """Queries the Prometheus HTTP API and returns the `data` field of the response."""
        url = f"http://{self._address}/api/v1/{path}?{urllib.parse.urlencode(parameters)}"
        try:
            return dict(json.loads(http.fetch(url))["data"])
        except urllib.error.HTTPError as error:
            raise AssertionError(f"{path} {parameters}: {error.read().decode()}") from None

    def query(self, expression: str) -> list[Json]:
        """Runs an instant query and returns the resulting series."""
        return list(self.get("query", query=expression)["result"])

    def wait_for(self, expression: str) -> None:
        """Waits until an expression returns at least one series."""
        wait_until(lambda: self.query(expression), expression)

    def _items(self, resource: str) -> list[Json]:
        return [one for namespace in self._namespaces for one in namespace.items(resource)]

    def _is_ready(self) -> bool:
        assert self._process.poll() is None, "Prometheus has exited: see prometheus.log"
        try:
            return bool(http.fetch(f"http://{self._address}/-/ready"))
        except OSError:
            return False

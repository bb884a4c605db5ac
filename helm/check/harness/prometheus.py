"""A real Prometheus that scrapes a release's nodes and evaluates its PrometheusRule."""

import json
import os
import socket
import subprocess
import urllib.error
import urllib.parse
from pathlib import Path
from typing import Self

from testcluster.config import Json, bracketed

from . import http
from .release import Release
from .waiting import wait_until

PROGRAMS = Path(os.environ["PROMETHEUS"])


class Prometheus:
    """A context manager that runs Prometheus.

    Scrape targets get the labels that the chart's ServiceMonitor or PodMonitor would add.
    """

    def __init__(self, release: Release) -> None:
        self._release, self._directory = release, release.namespace.directory
        self.rule_groups = release.namespace.require("prometheusrules", release.fullname)["spec"]["groups"]
        with socket.create_server(("127.0.0.1", 0)) as unused:
            self._address = f"127.0.0.1:{unused.getsockname()[1]}"

    def __enter__(self) -> Self:
        namespace = self._release.namespace
        targets = [
            {
                "targets": [f"{bracketed(namespace.require('pods', pod)['status']['podIP'])}:7403"],
                "labels": {"instance": pod, "namespace": namespace.name},
            }
            for pod in self._release.pod_uids()
        ]
        config = {
            # The timeout is generous because a debug build takes about half a second to serve a
            # scrape.
            "global": {"scrape_interval": "5s", "scrape_timeout": "5s", "evaluation_interval": "2s"},
            "rule_files": ["rules.json"],
            "scrape_configs": [{"job_name": self._release.fullname, "static_configs": targets}],
        }
        (self._directory / "rules.json").write_text(json.dumps({"groups": self.rule_groups}))
        (self._directory / "prometheus.yml").write_text(json.dumps(config))
        command = [str(PROGRAMS / "prometheus"), "--config.file=prometheus.yml", "--storage.tsdb.path=prometheus"]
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

    def _is_ready(self) -> bool:
        try:
            return bool(http.fetch(f"http://{self._address}/-/ready"))
        except OSError:
            return False

"""Tests the default health checks of cloud load balancers, which address a pod by IP and have no credentials."""

import pytest

UNIMPLEMENTED = 12


@pytest.mark.helm(4)
@pytest.mark.parametrize("scheme", ["http", "https"])
def test_default_health_checks_pass(namespace, release, scheme):
    if scheme == "https":
        release.secure()
    release.install({"replicas": 1})
    release.wait_settled()
    address = namespace.require("pods", "rollcall-0")["status"]["podIP"]
    curl = ["curl", "--silent", "--insecure", "--include"]
    http2 = "--http2" if scheme == "https" else "--http2-prior-knowledge"
    grpc = [http2, "--header", "content-type: application/grpc", "--header", "te: trailers", "--data", ""]

    for port in (7400, 7401):
        url = f"{scheme}://{address}:{port}"
        for version in ("--http1.1", http2):
            response = namespace.run(*curl, version, f"{url}/").stdout
            assert response.split()[1] == "200", response
        response = namespace.run(*curl, *grpc, f"{url}/AWS.ALB/healthcheck").stdout
        assert f"grpc-status: {UNIMPLEMENTED}" in response

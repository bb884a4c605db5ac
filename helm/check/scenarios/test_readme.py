"""Runs the commands in the chart's README and in the install guide as a reader would."""

import re

import pytest

from harness import CHART, INSTALL_GUIDE, RESTRICTED, ROOT, code_block, code_blocks

README = CHART / "README.md"
# Each string below identifies one code block in the README or the install guide.
NEEDS_DOCKER = {README: "kind create cluster", INSTALL_GUIDE: "docker push"}
FORWARD = "port-forward service/rollcall-api"
TRIAL = ["--set insecure=true", FORWARD, "ws://127.0.0.1"]
PRODUCTION = ["openssl rand", "selfSigned", "production.yaml", FORWARD, "wss://localhost"]

# Replaces `kubectl port-forward` with a relay to the Service, and kills background jobs when the
# script exits.
PRELUDE = """
trap 'kill $(jobs -p)' EXIT
kubectl() {
    [ "$1" != port-forward ] || exec busybox nc -ll -p "$3" -e busybox nc "${2#service/}.$NAMESPACE" "$3"
    command kubectl "$@"
}
"""


def follow(namespace, page, steps):
    """Runs the code blocks `steps` of `page` in one shell, and returns their output.

    The working directory mimics the repository root.
    """
    for directory in ("helm", "agent"):
        (namespace.directory / directory).symlink_to(ROOT / directory)
    script = "".join(code_block(page, step) for step in steps)
    return namespace.shell(f"NAMESPACE={namespace.name}{PRELUDE}{script}").stdout


# The commands use fixed local ports and cannot run in parallel, so a single test with a single Helm
# version covers both pages.
@pytest.mark.helm(4)
def test_trial_and_production_install_end_with_a_call(make_namespace):
    for page, steps in ((README, TRIAL), (INSTALL_GUIDE, PRODUCTION)):
        known = {code_block(page, step) for step in [NEEDS_DOCKER[page], *steps]}
        assert known == set(code_blocks(page)), f"{page.name} has a block that this test does not cover"

    trial = make_namespace(RESTRICTED)
    assert follow(trial, README, TRIAL).splitlines()[-1] == "3"
    trial.destroy()

    production = make_namespace(RESTRICTED)
    output = follow(production, INSTALL_GUIDE, PRODUCTION)
    assert output.splitlines()[-1] == "3"
    assert "WARNING" not in output
    production.kubectl("create", "job", "backup", "--from=cronjob/rollcall-backup")
    assert production.wait_for_job("backup")


@pytest.mark.parametrize("names", [[], ["localhost"]], ids=["default", "localhost"])
def test_console_url_in_the_notes_is_in_the_certificate(namespace, release, names):
    release.secure()
    notes = release.install({"replicas": 1, "tls": {"certManager": {"dnsNames": names}}}, "--wait").stdout
    [url] = re.findall(r"https://\S+/console/", notes)
    (namespace.directory / "ca.crt").write_bytes(namespace.secret("rollcall-tls", "ca.crt"))

    address = namespace.require("pods", "rollcall-0")["status"]["podIP"]
    page = namespace.run("curl", "-sS", "--fail", "--cacert", "ca.crt", "--connect-to", f"::{address}:", url)
    assert "<html" in page.stdout

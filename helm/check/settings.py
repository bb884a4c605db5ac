"""Validates every rendered node configuration with `rollcall config check`.

usage: settings.py BINARIES_DIRECTORY
"""

import pathlib
import subprocess
import sys
import tempfile

from rendering import Report, containers, of_kind, render, value_sets

report = Report()


def environment(pod, spec):
    """Returns the node's environment variables as Kubernetes would set them."""
    literal = {one["name"]: one["value"] for one in containers(spec)[0].get("env", []) if "value" in one}
    return {name: value.replace("$(POD_NAME)", pod).replace("$(POD_INDEX)", "0") for name, value in literal.items()}


def main():
    rollcall = pathlib.Path(sys.argv[1]) / "rollcall"
    checked = 0
    for name, values in value_sets():
        if name.startswith("bad-"):
            continue
        objects, _ = render(values)
        for one in of_kind(objects, "StatefulSet"):
            pod = f"{one['metadata']['name']}-0"
            with tempfile.NamedTemporaryFile("w", suffix=".toml") as file:
                file.write(one["spec"]["template"]["metadata"]["annotations"]["rollcall/config"])
                file.flush()
                # Skip the files that the configuration refers to, because they exist only in
                # Secrets.
                command = [rollcall, "config", "check", "--without-files", "--config", file.name]
                done = subprocess.run(command, env=environment(pod, one["spec"]["template"]["spec"]), capture_output=True, text=True)
            report.demand(done.returncode == 0, f"{name}: {pod}: {done.stdout}{done.stderr}")
            checked += 1
    print(f"{checked} configurations")
    report.exit("settings")


if __name__ == "__main__":
    main()

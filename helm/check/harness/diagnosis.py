"""Collects diagnostics from the namespace of a failed scenario."""

from .namespace import Namespace

LOG_FILES = 12
LOG_LINES = 12
LINE_WIDTH = 400


def describe(namespace: Namespace) -> str:
    """Returns a report of the workloads, warning events, kubelet journal and the tail of the newest logs."""
    workloads = namespace.run("kubectl", "get", "statefulsets,jobs,pods,pvc", check=False, quiet=True).output
    warnings = [
        f"{event['involvedObject']['name']}: {event['reason']}: {event.get('message')}"
        for event in namespace.items("events")
        # Omit this warning, which is harmless: every new pod waits briefly for its volume.
        if event["type"] == "Warning" and "unbound immediate" not in event.get("message", "")
    ]
    journal = [
        f"{one.time} {one.pod} {one.container} {one.event} {'' if one.code is None else one.code} {one.message}"
        for one in namespace.journal()
    ]
    directory = namespace.cluster.logs / namespace.name
    sections = {"workloads": workloads.splitlines(), "warnings": warnings[-10:], "kubelet": journal[-50:]}
    for file in sorted(directory.glob("*.log"), key=lambda file: file.stat().st_mtime)[-LOG_FILES:]:
        sections[file.name] = file.read_text(errors="replace").splitlines()[-LOG_LINES:]
    lines = [line[:LINE_WIDTH] for title, body in sections.items() for line in (f"--- {title}", *body)]
    return "\n".join([*lines, f"--- complete logs: {directory}"])

"""Records container lifecycle events in a journal that, unlike a pod's status, outlives the pod."""

import json
from dataclasses import asdict, dataclass
from datetime import datetime
from pathlib import Path
from typing import Literal

from .config import Config, Json

Event = Literal["waiting", "started", "ready", "unready", "unhealthy", "prestop", "killed", "exited", "error"]


@dataclass(frozen=True)
class Entry:
    """One container event.

    `prestop` and `exited` events have an exit code. `error` means that the simulation itself
    failed.
    """

    time: str
    pod: str
    uid: str
    container: str
    event: Event
    code: int | None
    message: str


class Journal:
    """Records the events of one pod, and provides the paths of its log files."""

    def __init__(self, config: Config, pod: Json) -> None:
        metadata = pod["metadata"]
        self._pod, self._uid = metadata["name"], metadata["uid"]
        self._directory: Path = config.logs / metadata["namespace"]
        self._directory.mkdir(exist_ok=True)

    def record(self, container: str, event: Event, code: int | None = None, message: str = "") -> None:
        """Appends an entry to the namespace's journal."""
        entry = Entry(f"{datetime.now():%H:%M:%S.%f}"[:-3], self._pod, self._uid, container, event, code, message)
        with (self._directory / "journal.jsonl").open("a") as file:
            file.write(json.dumps(asdict(entry)) + "\n")

    def log_file(self, container: str, run: int | Literal["prestop"]) -> Path:
        """Returns the log file of a container after `run` restarts, or of its preStop hook."""
        return self._directory / f"{self._pod}_{self._uid[:8]}_{container}_{run}.log"


def read(config: Config, namespace: str) -> list[Entry]:
    """Returns all journal entries of a namespace, oldest first."""
    path = config.logs / namespace / "journal.jsonl"
    lines = path.read_text().split("\n")[:-1] if path.exists() else []  # The last line may be incomplete.
    return [Entry(**json.loads(line)) for line in lines]

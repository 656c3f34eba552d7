"""Finds the clients and builds their drivers."""

import json
import os
import subprocess
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from .cluster import REPOSITORY

SCRIPT = "conformance-driver"
PYTHON_SCRIPT = Path(__file__).resolve().parents[1] / "python" / SCRIPT


@dataclass(frozen=True)
class Client:
    directory: Path

    @property
    def name(self) -> str:
        return self.directory.name


def find_clients() -> dict[str, Client]:
    """Returns the clients in the repository and in `RAFTQ_CONFORMANCE_CLIENTS`, by name."""
    directories = [REPOSITORY / "clients/python", *sorted(script.parent for script in REPOSITORY.glob(f"clients/*/{SCRIPT}"))]
    directories += [Path(path).resolve() for path in os.environ.get("RAFTQ_CONFORMANCE_CLIENTS", "").split(":") if path]
    return {directory.name: Client(directory) for directory in directories}


@cache
def driver_command(client: Client) -> tuple[str, ...]:
    """Builds the client's driver, and returns the driver's command line."""
    script = [PYTHON_SCRIPT, client.directory] if client.name == "python" else [client.directory / SCRIPT]
    output = subprocess.run(script, check=True, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE).stdout
    try:
        return tuple(json.loads(output))
    except ValueError:
        raise RuntimeError(f"cannot parse the output of {script[0]}: expected only a JSON array, got {output!r}") from None

"""Finds the clients and builds their drivers."""

import fcntl
import json
import os
import subprocess
import sys
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from local_cluster import ROOT, binary

from .messages import Json

SCRIPT = "conformance-driver"
SUITE = Path(__file__).resolve().parents[1]
PYTHON_SCRIPT = SUITE / "python" / SCRIPT
PYTHON_DRIVERS = {"python": "driver.py", "asyncio": "asyncio_driver.py", "python-process": "process_driver.py"}
CLI_DRIVERS = {"cli": "cli_driver.py", "worker": "worker_driver.py"}
CLIENTS_WITHOUT_WORKER = ("cli", "asyncio")
#: These clients implement only part of the driver protocol, so a scenario has to opt in.
PARTIAL_CLIENTS = (*CLIENTS_WITHOUT_WORKER, "worker", "python-process")
#: This variable names the directory in which the processes of one run record the drivers that they have built.
BUILDS_VARIABLE = "RAFTQ_CONFORMANCE_BUILDS"


@dataclass(frozen=True)
class Client:
    name: str
    directory: Path

    def runnable(self, spec: Json) -> Json:
        """Converts a job for one of the handlers to the form that this client's worker runs."""
        if self.name != "worker":
            return spec
        options = {name: value for name, value in spec.items() if name not in ("kind", "args")}
        # A time limit can expire while the interpreter is still starting, so the signal must already be blocked by then.
        handler = ["env", "--block-signal=TERM", sys.executable, "-IS", str(self.directory / "handler.py")]
        return options | {"argv": [*handler, spec["kind"], json.dumps(spec["args"])]}


def find_clients() -> dict[str, Client]:
    """Returns the clients in the repository and in `RAFTQ_CONFORMANCE_CLIENTS`, by name."""
    directories = [ROOT / "clients/python", *sorted(script.parent for script in ROOT.glob(f"clients/*/{SCRIPT}"))]
    directories += [Path(path).resolve() for path in os.environ.get("RAFTQ_CONFORMANCE_CLIENTS", "").split(":") if path]
    clients = {directory.name: Client(directory.name, directory) for directory in directories}
    clients |= {name: Client(name, clients["python"].directory) for name in PYTHON_DRIVERS}
    return clients | {name: Client(name, SUITE / "cli") for name in CLI_DRIVERS}


@cache
def driver_command(client: Client) -> tuple[str, ...]:
    """Returns the command line of the client's driver. The first process of a run that needs the driver builds it."""
    # A second build would rewrite files that the drivers of other processes are reading.
    with Path(os.environ[BUILDS_VARIABLE], client.name).open("a+") as record:
        fcntl.flock(record, fcntl.LOCK_EX)
        record.seek(0)
        if recorded_command := record.read():
            return tuple(json.loads(recorded_command))
        command = build_driver(client)
        json.dump(command, record)
        return command


def build_driver(client: Client) -> tuple[str, ...]:
    """Builds the client's driver, and returns the driver's command line."""
    if client.name in CLI_DRIVERS:
        return (sys.executable, str(client.directory / CLI_DRIVERS[client.name]), str(binary()))

    script: list[Path | str] = [client.directory / SCRIPT]
    if client.name in PYTHON_DRIVERS:
        script = [PYTHON_SCRIPT, client.directory, PYTHON_DRIVERS[client.name]]
    output = subprocess.run(script, check=True, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE).stdout
    try:
        return tuple(json.loads(output))
    except ValueError:
        raise RuntimeError(f"cannot parse the output of {script[0]}: expected only a JSON array, got {output!r}") from None

"""Runs the benchmark programs that use the TypeScript client."""

from __future__ import annotations

import json
import pathlib
import subprocess
import sys
from dataclasses import dataclass
from typing import Any

from .cluster import Cluster
from .processes import run_process

BENCHMARKS = pathlib.Path(__file__).resolve().parents[3] / "clients/typescript/benchmark"
PROGRAMS = BENCHMARKS / "workflows"
RUN_SECONDS_MAX = 600.0


@dataclass
class NodeJs:
    path: str

    @classmethod
    def set_up(cls, *peers: str) -> NodeJs:
        """Builds the client, and installs Node.js and the packages of `peers` if they are missing."""
        result = subprocess.run([str(PROGRAMS / "setup"), *peers], stdout=subprocess.PIPE, text=True)
        if result.returncode != 0:
            sys.exit("cannot build the TypeScript client: see the error above")
        return cls(result.stdout.splitlines()[-1])

    def version(self) -> str:
        return run_process([self.path, "--version"], RUN_SECONDS_MAX).strip()

    def run(self, program: str, *arguments: str) -> Any:
        """Returns the JSON value on the last line that the program prints."""
        output = run_process([self.path, PROGRAMS / program, *arguments], RUN_SECONDS_MAX, {"RESTATE_LOGGING": "ERROR"})
        return json.loads(output.splitlines()[-1])


def addresses(cluster: Cluster) -> list[str]:
    return [f"127.0.0.1:{node.client.port}" for node in cluster.nodes]

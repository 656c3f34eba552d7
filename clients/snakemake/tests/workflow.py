"""Runs Snakemake in a temporary directory."""

import re
import signal
import subprocess
import sys
from pathlib import Path
from textwrap import dedent

from local_cluster import Cluster, clean_environment
from runner.polling import PATIENCE_S, until
from runner.proxy import Proxy


class Workflow:
    def __init__(self, cluster: Cluster, directory: Path, log: str = "snakemake.log") -> None:
        self.cluster = cluster
        self.directory = directory
        self.proxy = Proxy(cluster.addresses.values())
        self.process: subprocess.Popen[bytes] | None = None
        self._log = directory / log

    def start(self, snakefile: str, *arguments: str, **variables: str) -> None:
        (self.directory / "Snakefile").write_text(dedent(snakefile))
        command = [sys.executable, "-m", "snakemake", "--executor", "raftq", "--jobs", "10", "--scheduler", "greedy"]
        command += ["--seconds-between-status-checks", "1", "--raftq-server", ",".join(self.proxy.addresses.values())]
        with self._log.open("w") as log:
            self.process = subprocess.Popen(
                [*command, *arguments],
                cwd=self.directory,
                env=clean_environment() | variables,
                stdout=log,
                stderr=log,
                # A test that a script starts in the background can inherit ignored signals.
                preexec_fn=lambda: [signal.signal(number, signal.SIG_DFL) for number in (signal.SIGINT, signal.SIGHUP)],
            )

    def wait(self) -> int:
        return self.process.wait(3 * PATIENCE_S)

    def log(self) -> str:
        return self._log.read_text()

    def wait_for_log(self, pattern: str) -> re.Match[str]:
        return until(f"{pattern!r} in the log", lambda: re.search(pattern, self.log()))

    def wait_for_file(self, name: str) -> None:
        until(f"the file {name}", (self.directory / name).exists)

    def jobs(self) -> list[dict]:
        ids = sorted(map(int, re.findall(r"as raftq job (\d+)", self.log())))
        return [self.cluster.request("GET", f"/v1/jobs/{job}") for job in ids]

    def close(self) -> None:
        if self.process:
            self.process.kill()
            self.process.wait()
            # Pytest shows this output if the test failed.
            print(self.log())
        self.proxy.close()

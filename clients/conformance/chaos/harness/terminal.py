"""A user of the real CLI, whose token has only the role `submit` by default."""

import json
import re
import shlex
import subprocess
import uuid
from pathlib import Path

from local_cluster import Cluster

from runner.messages import Json
from runner.polling import PATIENCE_S, until

from .api import Api

TRANSCRIPT_CHARACTERS = 600
CLAIM_MAX = 1000
SUMMARY = re.compile(r"jobs: \d+ kept.*")


class Terminal:
    def __init__(self, cluster: Cluster, directory: Path, token_file: Path | None = None) -> None:
        token_file = token_file or cluster.token_file("user", "submit")
        self.api = Api(cluster, token_file)
        self.worker_api = Api(cluster, cluster.token_file("machine", "work"))
        self._command = [str(cluster.program), "--timeout", f"{PATIENCE_S:.0f}s"]
        self._environment = cluster.client_environment(token_file)
        self._root = directory
        self._transcript: list[str] = []
        #: The standard error and the exit code of the last command.
        self.last_notes = ""
        self.last_exit_code = 0
        self.start_over()

    def close(self) -> None:
        self.api.close()
        self.worker_api.close()

    def start_over(self) -> None:
        """Switches to a new working directory, and to a new name for groups and queues."""
        self.name = f"n{uuid.uuid4().hex[:8]}"
        self.directory = self._root / self.name
        self.directory.mkdir()

    def take_transcript(self) -> str:
        transcript = "\n".join(self._transcript)
        self._transcript.clear()
        return transcript

    def run(self, *arguments: str, stdin: str = "", exit_codes: tuple[int, ...] = (0,), in_job: int | None = None) -> str:
        environment = {**self._environment, "RAFTQ_JOB_ID": str(in_job)} if in_job else self._environment
        result = subprocess.run(
            [*self._command, *arguments], cwd=self.directory, env=environment, input=stdin, capture_output=True, text=True
        )
        self.last_notes = result.stderr
        self.last_exit_code = result.returncode
        texts = (f"$ raftq {shlex.join(arguments)}", stdin, result.stdout, result.stderr)
        self._transcript += [text.strip()[:TRANSCRIPT_CHARACTERS] for text in texts if text]

        assert result.returncode in exit_codes, self.take_transcript()
        return result.stdout

    def run_on_screen(self, *arguments: str, columns: int) -> str:
        """Returns what a pseudo-terminal shows, without notes."""
        line = f"stty columns {columns} rows 50; {shlex.join([*self._command, '--color', 'never', *arguments])} 2>/dev/null"
        script = ["script", "-qec", line, "/dev/null"]
        return subprocess.run(script, env=self._environment, stdin=subprocess.DEVNULL, capture_output=True, text=True).stdout

    def submit_list(self, specs: list[Json], *options: str) -> None:
        lines = [json.dumps(spec | {"groups": [self.name]}) for spec in specs]
        self.run("submit", *options, "--file", "-", stdin="\n".join(lines))

    def submit_as_planned(self, specs: list[Json], *options: str) -> None:
        """Submits a list after a dry run, which must print the same summary."""
        self.submit_list(specs, *options, "--dry-run")
        plan = SUMMARY.findall(self.last_notes)
        assert plan, self.take_transcript()

        self.submit_list(specs, *options)
        assert SUMMARY.findall(self.last_notes) == plan, self.take_transcript()

    def results(self, *selection: str) -> list[str]:
        return self._sorted_results("results", *selection)

    def inputs(self, job: str) -> list[str]:
        return self._sorted_results("inputs", job)

    def _sorted_results(self, *command: str) -> list[str]:
        """A job without a result has its status in its place."""
        entries = map(json.loads, self.run(*command, exit_codes=(0, 1)).splitlines())
        return sorted(str(entry.get("result", entry["status"])) for entry in entries)

    def wait_until_idle(self) -> None:
        """Unlike `raftq wait`, this also returns if a job of the group waits for a failed job."""
        query = {"group": self.name, "status": "queued,reserved,running,canceling"}
        until("the group's jobs to end", lambda: not self.api.pages("/v1/jobs", "jobs", **query))

    def claim(self, count: int, **options: object) -> Json:
        """A claim for the current queue, whose jobs the test finishes itself, because thousands of commands would be slow."""
        return {"worker": {"id": self.name}, "queues": [self.name], "max": count, "start": True, "lease_ms": 3_600_000, **options}

    def echo_queued_jobs(self) -> None:
        while grants := self.worker_api.call("POST", "/v1/claim", self.claim(CLAIM_MAX))["jobs"]:
            items = [finish(grant, outcome="success", result=grant["op"].get("args")) for grant in grants]
            self.worker_api.call("POST", "/v1/leases", {"items": items})


def finish(grant: Json, **fields: object) -> Json:
    return {"do": "finish", "job": grant["job"]["id"], "lease": grant["lease"], **fields}

"""Stops the jobs that earlier runs left behind in a working directory, so that two jobs never write one output.

Each job belongs to a run group and a directory group. The directory group identifies the jobs of other runs, even after
`.snakemake` is deleted. Each Snakemake process holds a file lock, so an unlocked file indicates a dead run.
"""

import fcntl
import hashlib
import os
import re
import time
import uuid
from collections import defaultdict
from contextlib import suppress
from pathlib import Path

import raftq
from snakemake_interface_common.exceptions import WorkflowError
from snakemake_interface_executor_plugins.logging import LoggerExecutorInterface

RUN_GROUP = re.compile(r"snakemake-[0-9a-f]{12}")
UNFINISHED = "queued,delayed,blocked,buried,reserved,running,canceling"
ROLES_THAT_SEE_ALL_JOBS = {"read", "operate", "admin"}
POLL_INTERVAL_S = 0.5


class Run:
    """The current Snakemake run. The lock file stores the raftq user name, and is deleted only after a clean finish."""

    def __init__(self, client: raftq.Client, logger: LoggerExecutorInterface, state_directory: Path) -> None:
        self._client = client
        self._logger = logger
        self._directory = state_directory.resolve() / "raftq"
        self.group = f"snakemake-{uuid.uuid4().hex[:12]}"
        self.directory_group = f"snakemake-dir-{hashlib.sha256(os.fsencode(self._directory)).hexdigest()[:16]}"

    def start(self) -> None:
        """Returns once no dead run has an unfinished job. Raises `WorkflowError`, `raftq.Error` or `OSError`."""
        identity = self._client.request("GET", "/v1/auth")["you"]
        self._directory.mkdir(parents=True, exist_ok=True)
        dead_run_files = [file for file in self._directory.iterdir() if RUN_GROUP.fullmatch(file.name) and not _is_locked(file)]
        if identity and ROLES_THAT_SEE_ALL_JOBS.isdisjoint(identity["roles"]):
            for file in dead_run_files:
                _require_owner(file, identity["user"])

        self._stop_abandoned_jobs()
        for file in dead_run_files:
            with suppress(OSError):  # Another run was faster, or the file belongs to another user.
                file.unlink()

        self._lock(identity["user"] if identity else "")

    def finish(self) -> None:
        """Records that the run leaves no jobs behind."""
        (self._directory / self.group).unlink(missing_ok=True)

    def cancel(self, group: str, reason: str) -> None:
        request = {"do": "cancel", "kill": True, "reason": reason, "select": {"group": group}}
        page = self._client.request("POST", "/v1/jobs/bulk", request)
        while page["next"] is not None:
            page = self._client.request("POST", "/v1/jobs/bulk", {**request, "after": page["next"]})

    def _lock(self, user: str) -> None:
        # Lock before renaming, because other runs delete unlocked files. The descriptor stays open until the process exits.
        draft = self._directory / f".{self.group}"
        descriptor = os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o666)
        os.write(descriptor, user.encode())
        os.fsync(descriptor)

        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        except OSError as error:
            self._logger.info(f"cannot lock {draft}: {error}; another run in this directory would cancel this run's jobs")
        draft.rename(self._directory / self.group)

    def _stop_abandoned_jobs(self) -> None:
        abandoned = self._abandoned_jobs()
        for group, jobs in abandoned.items():
            self._logger.info(f"Canceling {len(jobs)} raftq jobs of the earlier run {group}, and waiting for them to stop.")
            # A token may see jobs that it can't cancel, such as another user's. The loop below reports those jobs.
            try:
                self.cancel(group, f"replaced by the Snakemake run {self.group}")
            except (raftq.Forbidden, raftq.Invalid) as error:
                if isinstance(error, raftq.Invalid) and error.details.get("field") != "group":
                    raise

        canceled = set(abandoned)
        while abandoned:
            abandoned = {group: jobs for group, jobs in self._abandoned_jobs().items() if group in canceled}
            for group, jobs in abandoned.items():
                if others := [job for job in jobs if job.status != "canceling"]:
                    raise WorkflowError(
                        f"cannot cancel raftq job {others[0].id} of an earlier run in this directory: it belongs to "
                        f"{others[0].fields['submitted_by']}; ask that user to run `raftq cancel --kill -g {group}`"
                    )
            if abandoned:
                time.sleep(POLL_INTERVAL_S)

    def _abandoned_jobs(self) -> dict[str, list[raftq.Job]]:
        """Returns the unfinished jobs of each dead run."""
        by_run: dict[str, list[raftq.Job]] = defaultdict(list)
        fields = "id,status,groups,submitted_by"
        for job in self._client.jobs(group=self.directory_group, members=None, status=UNFINISHED, fields=fields):
            for group in filter(RUN_GROUP.fullmatch, job.fields["groups"]):
                by_run[group].append(job)
        return {group: jobs for group, jobs in by_run.items() if not _is_locked(self._directory / group)}


def _is_locked(file: Path) -> bool:
    """Without the file, or on a file system without locks, the run counts as dead, which protects the outputs."""
    with suppress(FileNotFoundError), file.open("rb") as opened:
        try:
            fcntl.flock(opened, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except OSError as error:
            return isinstance(error, BlockingIOError)
    return False


def _require_owner(file: Path, user: str) -> None:
    """Rejects another user's dead run, whose jobs are invisible to `user`."""
    with suppress(FileNotFoundError):
        if (owner := file.read_text()) not in ("", user):
            raise WorkflowError(
                f"cannot see whether an earlier run in this directory still has raftq jobs: it belongs to {owner}; "
                f"ask that user to run `raftq cancel --kill -g {file.name}`, and then delete {file}"
            )

"""Submits Snakemake's jobs, polls their statuses, and cancels them."""

import os
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import suppress
from typing import Any, TypeVar

import raftq
from raftq.spec import Spec
from snakemake_interface_common.exceptions import WorkflowError
from snakemake_interface_executor_plugins.executors.base import SubmittedJobInfo
from snakemake_interface_executor_plugins.executors.remote import RemoteExecutor
from snakemake_interface_executor_plugins.jobs import JobExecutorInterface

from .labels import meta_of, priority_of
from .resources import ResourceError, named_resources_of, needs_of
from .runs import Run
from .settings import ExecutorSettings

T = TypeVar("T")

# A spec can contain a whole environment, so larger batches could exceed the request size limit.
SUBMISSION_BATCH = 50
# The server's limit for `ids` in a listing.
STATUS_BATCH = 1000
NAME_BYTES_MAX = 200
STDERR_LINES = 100
# Most jobs wait briefly, so the plugin explains only a wait that lasts this many status checks.
CHECKS_BEFORE_EXPLANATION = 3
# These variables describe the submitting shell. `raftq submit --env-inherit` omits them too.
SHELL_VARIABLES = ("PWD", "OLDPWD", "SHLVL", "_")


class Executor(RemoteExecutor):
    """Snakemake calls `check_active_jobs` from a background thread, and the other methods from the scheduler's thread."""

    def __post_init__(self) -> None:
        if self.workflow.remote_execution_settings.immediate_submit:
            raise WorkflowError("cannot use --immediate-submit with raftq: jobs would start before their inputs exist")

        self._settings: ExecutorSettings = self.executor_settings
        try:
            self._client = raftq.Client(
                self._settings.server, ca=self._settings.ca, token_file=self._settings.token_file, timeout=self._settings.timeout
            )
        except ValueError as error:
            raise WorkflowError(f"cannot configure the raftq client: {error}") from None

        self._run = Run(self._client, self.logger, self.workflow.persistence.aux_path)
        try:
            self._run.start()
        except (raftq.Error, OSError) as error:
            raise WorkflowError(f"cannot check for the raftq jobs of earlier runs: {error}") from None

        self._group = self._run.group
        #: The jobs that may still be active, including those whose submission has an unknown outcome.
        self._unfinished: set[int] = set()
        self._checks_while_waiting: Counter[int] = Counter()
        self._explained_rules: set[str] = set()
        self.logger.info(f"To list the jobs of this run: raftq list -g {self._group} -o id,status,name,meta")

    def run_job(self, job: JobExecutorInterface) -> None:
        self._submit([job])

    def run_jobs(self, jobs: list[JobExecutorInterface]) -> None:
        for batch in _batches(list(jobs), SUBMISSION_BATCH):
            for job in batch:
                self.run_job_pre(job)
            self._submit(batch)

    # The base class's annotation omits that this method is an asynchronous generator.
    async def check_active_jobs(  # type: ignore[override]
        self, active_jobs: list[SubmittedJobInfo]
    ) -> AsyncIterator[SubmittedJobInfo]:
        for batch in _batches(active_jobs, STATUS_BATCH):
            for info in self._check(batch):
                yield info

    def cancel_jobs(self, active_jobs: list[SubmittedJobInfo]) -> None:
        """Cancels the whole group, because `active_jobs` lacks the jobs that are being submitted or checked."""
        if not self._unfinished:
            return
        try:
            self._run.cancel(self._group, "Snakemake stopped")
            self._unfinished.clear()
        except raftq.Error as error:
            self.logger.error(f"cannot cancel the raftq jobs: {error}; run `raftq cancel --kill -g {self._group}`")

    def shutdown(self) -> None:
        super().shutdown()  # type: ignore[no-untyped-call]
        if not self._unfinished:
            self._run.finish()

    def print_job_error(self, job_info: SubmittedJobInfo, msg: str | None = None, **kwargs: Any) -> None:
        """Logs the cause separately, because Snakemake drops the message of a group job."""
        job_info.job.log_error(**kwargs)
        if msg:
            self.logger.error(msg)

    def _submit(self, jobs: Sequence[JobExecutorInterface]) -> None:
        specs: dict[JobExecutorInterface, Spec] = {}
        for job in jobs:
            try:
                specs[job] = self._spec(job)
            except ResourceError as error:
                self._reject(job, error)
        if not specs:
            return

        self._unfinished.update(job.jobid for job in specs)
        try:
            results = self._client.submit_each(specs.values())
        except raftq.Error as error:
            raise WorkflowError(f"cannot submit jobs to raftq: {error}") from None

        for job, result in zip(specs, results, strict=True):
            if isinstance(result, raftq.ApiError):
                self._reject(job, result)
            else:
                self.logger.info(f"Submitted job {job.jobid} as raftq job {result.id}.")
                self.report_job_submission(SubmittedJobInfo(job, external_jobid=str(result.id)))

    def _reject(self, job: JobExecutorInterface, cause: Exception) -> None:
        self._unfinished.discard(job.jobid)
        self.report_job_error(SubmittedJobInfo(job), f"cannot submit {job.name}: {cause}")

    def _spec(self, job: JobExecutorInterface) -> Spec:
        resources = dict(job.resources.items())
        spec: Spec = {
            "name": job.name.encode()[:NAME_BYTES_MAX].decode(errors="ignore"),
            "queue": str(resources.get("raftq_queue") or self._settings.queue),
            "groups": [self._group, self._run.directory_group],
            "priority": priority_of(job),
            "meta": meta_of(job),
            "needs": needs_of(job.threads, resources),
            "shell": self.format_job_exec(job),
            # The nested Snakemake applies `--directory` and `workdir:` again, so it starts where this process started.
            "cwd": str(self.workflow.workdir_init),
            "environment": self._inherited_variables(),
            "env": self._declared_variables(),
            # Snakemake's `--retries` submits a new job, so the failed job must finish instead of staying on hold.
            "on_failure": "error",
        }
        if named := named_resources_of(resources):
            spec["resources"] = named
        return spec

    def _declared_variables(self) -> dict[str, str]:
        """Early releases of Snakemake 9 report the variables of `--envvars`, but omit those of `envvars:`."""
        return {name: os.environ[name] for name in getattr(self.workflow, "envvars", ())} | dict(self.envvars())

    def _inherited_variables(self) -> dict[str, str]:
        if not self._settings.env_inherit:
            return {"PATH": os.environ.get("PATH", os.defpath)}
        return {
            name: value for name, value in os.environ.items() if name not in SHELL_VARIABLES and not name.startswith("RAFTQ_")
        }

    def _check(self, batch: Sequence[SubmittedJobInfo]) -> Sequence[SubmittedJobInfo]:
        """Reports the jobs that have finished, and returns the other jobs."""
        by_id = {int(info.external_jobid or 0): info for info in batch}
        try:
            jobs = list(self._client.jobs(ids=list(by_id), fields="id,status", archived=True))
        except (raftq.Unauthorized, raftq.Forbidden) as error:
            raise WorkflowError(f"cannot check the raftq jobs in group {self._group}: {error}") from None
        except raftq.Error as error:
            self.logger.error(f"cannot check the raftq jobs: {error}; retrying at the next status check")
            return batch

        def finished(job: raftq.Job) -> SubmittedJobInfo:
            info = by_id.pop(job.id)
            self._unfinished.discard(info.job.jobid)
            return info

        for job in jobs:
            if job.fields.get("missing"):
                self.report_job_error(finished(job), f"raftq job {job.id} was deleted")
            elif job.status == "success":
                self.report_job_success(finished(job))
            elif job.status in ("error", "canceled"):
                self.report_job_error(finished(job), _describe_failure(job))
            elif job.status in ("queued", "buried"):
                self._explain_wait(job, by_id[job.id].job.name)
        return list(by_id.values())

    def _explain_wait(self, job: raftq.Job, rule: str) -> None:
        """Logs once per rule why a job doesn't start. For example, no worker might have enough cores."""
        self._checks_while_waiting[job.id] += 1
        if self._checks_while_waiting[job.id] < CHECKS_BEFORE_EXPLANATION or rule in self._explained_rules:
            return
        with suppress(raftq.Error):
            self.logger.info(f"raftq job {job.id} ({rule}) is waiting: {'; '.join(job.explain())}")
            self._explained_rules.add(rule)


def _describe_failure(job: raftq.Job) -> str:
    lines = [f"raftq job {job.id} finished with status {job.status}."]
    # The status alone is enough to fail the rule, so the details are optional.
    with suppress(raftq.Error):
        failure = raftq.JobFailed(job.id, job.refresh().fields)
        if failure.reason:
            lines.append(f"Reason: {failure.reason} {failure.error}".strip())
        if stderr := failure.stderr.splitlines()[-STDERR_LINES:]:
            lines += ["End of standard error:", *(f"    {line}" for line in stderr)]
    return "\n".join([*lines, f"For the whole output, run `raftq logs {job.id}`."])


def _batches(items: Sequence[T], size: int) -> Iterator[Sequence[T]]:
    return (items[start : start + size] for start in range(0, len(items), size))

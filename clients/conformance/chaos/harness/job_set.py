"""A few jobs in known conditions, in a queue and a group of their own. The test acts as their worker."""

from collections.abc import Callable

from runner.messages import Json

from .api import Api
from .terminal import Terminal, finish

#: The argument of a workflow's first job, and of its later jobs.
FIRST_PAGE, LATER_PAGE = "first-page", "later-page"
RESULT = "the-result"
ERROR = "the-error"
#: `failed` has finished, whereas `buried` awaits a retry.
CONDITIONS = ("waiting", "on_hold", "buried", "failed", "canceled", "succeeded")
FINISHED_CONDITIONS = ("failed", "canceled", "succeeded")


class JobSet:
    def __init__(self, user: Terminal, admin: Api) -> None:
        user.start_over()
        self.name = user.name
        self.user = user
        self._admin = admin

    def add(self, condition: str, submitter: Api | None = None, **fields: object) -> int:
        (job,) = (submitter or self.user.api).submit([self._spec(condition, FIRST_PAGE) | {"groups": [self.name], **fields}])
        self._bring_into(condition, job)
        return job

    def add_workflow(self, condition: str) -> list[int]:
        """Returns a chain of three jobs, whose latest job is in this condition."""
        chain = [self.add("waiting")]
        for _ in range(2):
            self._finish(chain[-1], outcome="success", continue_as=self._spec(condition, LATER_PAGE))
            chain.append(self._admin.get(f"/v1/jobs/{chain[-1]}")["continued_as"])
        self._bring_into(condition, chain[-1])
        return chain

    def add_replaced(self) -> list[int]:
        """Returns a failed row of a table, and the corrected row that has taken its place."""
        row = self._spec("failed", FIRST_PAGE) | {"groups": [self.name], "unique": self.name}
        (old,) = self.user.api.submit([row], once=True, revisions=["wrong"])
        self._bring_into("failed", old)
        return [old, *self.user.api.submit([row], once=True, revisions=["corrected"])]

    def add_reader(self, job: int) -> int:
        """Returns a job in another queue, whose input is this job."""
        reader = {"kind": "sum", "queue": f"{self.name}-readers", "depends": [[job, ["success"]]]}
        return self.user.api.submit([reader])[0]

    def archive(self, job: int) -> None:
        self._admin.call("POST", f"/v1/jobs/{job}/archive", {})

    def delete(self, job: int) -> None:
        self._admin.call("DELETE", f"/v1/jobs/{job}")

    def snapshot(self, *extra_fields: str) -> list[Json]:
        """Describes every job without its ID, so that two sets can be compared."""
        fields = ["state", "priority", "retries", *extra_fields]
        query = {"queue": self.name, "archived": "true", "fields": ",".join(["id", "ops", *fields])}
        jobs = self._admin.pages("/v1/jobs", "jobs", **query)
        return [{"args": job["ops"][0]["args"]} | {field: job[field] for field in fields} for job in jobs]

    def unread_signals(self, job: int) -> list[Json]:
        return list(self._admin.get(f"/v1/jobs/{job}/steps/summary").get("signals", []))

    def _spec(self, condition: str, page: str) -> Json:
        on_failure = "bury" if condition == "buried" else "error"
        return {"kind": "page", "queue": self.name, "args": page, "retries": 0, "on_failure": on_failure}

    def _bring_into(self, condition: str, job: int) -> None:
        def fail() -> None:
            self._finish(job, outcome="failure", fail_reason="error", error=ERROR)

        changes: dict[str, Callable[[], object]] = {
            "waiting": lambda: None,
            "on_hold": lambda: self._admin.call("POST", f"/v1/jobs/{job}/hold", {}),
            "buried": fail,
            "failed": fail,
            "canceled": lambda: self._admin.call("POST", f"/v1/jobs/{job}/cancel", {}),
            "succeeded": lambda: self._finish(job, outcome="success", result=RESULT),
        }
        changes[condition]()

    def _finish(self, job: int, **outcome: object) -> None:
        worker = self.user.worker_api
        claim = {"worker": {"id": self.name}, "ids": [job], "start": True, "steps": True, "step_outcomes": True}
        (grant,) = worker.call("POST", "/v1/claim", claim | {"lease_ms": 3_600_000})["jobs"]

        (result,) = worker.call("POST", "/v1/leases", {"items": [finish(grant, receipt={}, **outcome)]})["results"]
        assert result["ok"], result

"""Archives and deletes the jobs of running stories, as retention, an operator and a second user would."""

import random
import threading
from collections import Counter

from .api import Api
from .story import Story

FINISHED_STATUSES = ("success", "error", "canceled")
#: How often a story is interrupted when it waits or calls a client.
INTERRUPTION_PROBABILITY = 0.4
#: How often an interruption archives all finished jobs of the cluster, as an idle week does.
WEEK_PROBABILITY = 0.05


class Housekeeper:
    """Archiving must change no story's outcome. A deletion can make a story fail visibly, but never give a wrong result."""

    def __init__(self, admin: Api, colleague: Api) -> None:
        self._admin = admin
        self._colleague = colleague
        #: Keeps another story's interruption from coming between a dry run and its real run.
        self._lock = threading.Lock()
        #: The number of jobs that each action has changed.
        self.counts: Counter[str] = Counter()

    def attend(self, story: Story, verbs: list[str]) -> None:
        choices = random.Random(f"housekeeping {story.name}")

        def interrupt() -> None:
            if story.jobs and choices.random() < INTERRUPTION_PROBABILITY:
                self._interrupt(story, choices.choice(verbs), choices)

        story.interruption = interrupt

    def _interrupt(self, story: Story, verb: str, choices: random.Random) -> None:
        jobs = sorted(story.jobs)
        listed = self._admin.get("/v1/jobs", ids=",".join(map(str, jobs)), fields="id,status")["jobs"]
        finished = [job["id"] for job in listed if job.get("status") in FINISHED_STATUSES]
        if not finished:
            return

        intrusion = {"do": choices.choice(["cancel", "retry", "delete"]), "select": {"ids": jobs}}
        assert not story.request("POST", "/v1/jobs/bulk", intrusion, self._colleague)["changed"], "another user changed a job"

        with self._lock:
            if choices.random() < WEEK_PROBABILITY:
                story.request("POST", "/v1/archive", {"all": True}, self._admin)
            self._change(story, verb, choices.choice(finished))

    def _change(self, story: Story, verb: str, job: int) -> None:
        request = {"do": verb, "select": {"ids": [job]}}
        prediction = story.request("POST", "/v1/jobs/bulk", request | {"dry_run": True}, self._admin)
        outcome = story.request("POST", "/v1/jobs/bulk", request, self._admin)

        self.counts[verb] += outcome["changed"]
        story.has_lost_jobs |= verb == "delete" and outcome["changed"] > 0

        # Retention can delete a job of the ephemeral queue at any moment.
        is_gone = any(result["error"]["code"] == "not_found" for result in outcome["results"] if not result["ok"])
        assert is_gone or prediction["would_change"] == outcome["changed"], f"the dry run of {request} was wrong"

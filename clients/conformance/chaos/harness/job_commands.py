"""Classifies every route and CLI command that takes jobs. `test_names.py` fails if one is missing."""

import json
import re
from collections.abc import Iterator
from enum import Enum, auto
from typing import Any, NamedTuple

from local_cluster import ROOT

SPECIFICATION = json.loads((ROOT / "src/api/openapi.json").read_text())
#: A parameter or a field of a request body with one of these names addresses existing jobs.
SELECTING_FIELDS = {"ids", "select", "filter", "unique", "group"}
#: The same for a command's help.
SELECTING_HELP = re.compile(
    r"^Job selection:|^ +[<\[]IDS?[>\]].*\bjob|--(unique|group) <|^Usage: raftq group", re.MULTILINE | re.IGNORECASE
)


class Role(Enum):
    """What the ID of a job that has continued means to a command."""

    CHANGES_WORKFLOW = auto()
    READS_WORKFLOW = auto()
    RERUNS_WORKFLOW = auto()
    CHANGES_JOB = auto()
    READS_JOB = auto()


class Command(NamedTuple):
    role: Role
    #: A condition of a job in which the command has something to do or to report.
    condition: str
    #: A command line or a request. `$id` is a job and `$reader` its dependent. `$jobs` is a selection in either form.
    template: str


def bulk(role: Role, condition: str, verb: str, **fields: object) -> Command:
    return Command(role, condition, f'POST /v1/jobs/bulk {json.dumps({"do": verb, **fields})[:-1]}, "select": $jobs}}')


COMMANDS = {
    "raftq retry": Command(Role.CHANGES_WORKFLOW, "failed", "raftq retry $jobs --state failed"),
    "raftq hold": Command(Role.CHANGES_WORKFLOW, "waiting", "raftq hold $jobs"),
    "raftq unhold": Command(Role.CHANGES_WORKFLOW, "on_hold", "raftq unhold $jobs"),
    "raftq cancel": Command(Role.CHANGES_WORKFLOW, "waiting", "raftq cancel $jobs"),
    "raftq edit": Command(Role.CHANGES_WORKFLOW, "waiting", "raftq edit $jobs --retries 7"),
    "raftq signal": Command(Role.CHANGES_WORKFLOW, "waiting", "raftq signal $id approval"),
    "raftq rerun": Command(Role.RERUNS_WORKFLOW, "succeeded", "raftq rerun $jobs"),
    "raftq archive": Command(Role.CHANGES_JOB, "succeeded", "raftq archive $jobs"),
    "raftq delete": Command(Role.CHANGES_JOB, "succeeded", "raftq delete $jobs"),
    "raftq wait": Command(Role.READS_WORKFLOW, "failed", "raftq wait $jobs"),
    "raftq result": Command(Role.READS_WORKFLOW, "succeeded", "raftq result $id"),
    "raftq results": Command(Role.READS_WORKFLOW, "succeeded", "raftq results $selection"),
    "raftq inputs": Command(Role.READS_WORKFLOW, "succeeded", "raftq inputs $reader"),
    "raftq watch": Command(Role.READS_WORKFLOW, "failed", "raftq watch $jobs"),
    "raftq list": Command(Role.READS_JOB, "failed", "raftq list $jobs -o id,error_line"),
    "raftq show": Command(Role.READS_JOB, "failed", "raftq show $jobs"),
    "raftq logs": Command(Role.READS_JOB, "failed", "raftq logs $jobs"),
    "raftq why": Command(Role.READS_JOB, "failed", "raftq why $jobs"),
    "retryJob": Command(Role.CHANGES_WORKFLOW, "failed", "POST /v1/jobs/$id/retry {}"),
    "holdJob": Command(Role.CHANGES_WORKFLOW, "waiting", "POST /v1/jobs/$id/hold {}"),
    "unholdJob": Command(Role.CHANGES_WORKFLOW, "on_hold", "POST /v1/jobs/$id/unhold {}"),
    "cancelJob": Command(Role.CHANGES_WORKFLOW, "waiting", "POST /v1/jobs/$id/cancel {}"),
    "setPriority": Command(Role.CHANGES_WORKFLOW, "waiting", 'POST /v1/jobs/$id/priority {"priority": 7}'),
    "editJob": Command(Role.CHANGES_WORKFLOW, "waiting", 'PATCH /v1/jobs/$id {"retries": 7}'),
    "sendSignal": Command(Role.CHANGES_WORKFLOW, "waiting", 'POST /v1/jobs/$id/signals {"name": "approval"}'),
    "changeJobs retry": bulk(Role.CHANGES_WORKFLOW, "buried", "retry"),
    "changeJobs kick": bulk(Role.CHANGES_WORKFLOW, "buried", "kick"),
    "changeJobs hold": bulk(Role.CHANGES_WORKFLOW, "waiting", "hold"),
    "changeJobs unhold": bulk(Role.CHANGES_WORKFLOW, "on_hold", "unhold"),
    "changeJobs cancel": bulk(Role.CHANGES_WORKFLOW, "waiting", "cancel"),
    "changeJobs priority": bulk(Role.CHANGES_WORKFLOW, "waiting", "priority", priority=7),
    "changeJobs edit": bulk(Role.CHANGES_WORKFLOW, "waiting", "edit", set={"retries": 7}),
    "changeJobs archive": bulk(Role.CHANGES_JOB, "succeeded", "archive"),
    "changeJobs delete": bulk(Role.CHANGES_JOB, "succeeded", "delete"),
    "rerunJob": Command(Role.RERUNS_WORKFLOW, "succeeded", "POST /v1/jobs/$id/rerun {}"),
    "rerunJobs": Command(Role.RERUNS_WORKFLOW, "succeeded", 'POST /v1/jobs/rerun {"ids": [$id]}'),
    "archiveJob": Command(Role.CHANGES_JOB, "succeeded", "POST /v1/jobs/$id/archive {}"),
    "deleteJob": Command(Role.CHANGES_JOB, "succeeded", "DELETE /v1/jobs/$id"),
    "listInputs": Command(Role.READS_WORKFLOW, "succeeded", "GET /v1/jobs/$reader/inputs"),
    "listGroupResults": Command(Role.READS_WORKFLOW, "succeeded", "GET /v1/groups/$group/results"),
    "listJobs": Command(Role.READS_JOB, "failed", "GET /v1/jobs?ids=$id&fields=id,ops"),
    "showJob": Command(Role.READS_JOB, "failed", "GET /v1/jobs/$id"),
    "waitJob": Command(Role.READS_JOB, "failed", "GET /v1/jobs/$id/wait?timeout_ms=0"),
    "whyJob": Command(Role.READS_JOB, "failed", "GET /v1/jobs/$id/why"),
    "showLog": Command(Role.READS_JOB, "failed", "GET /v1/jobs/$id/log"),
    "showOutput": Command(Role.READS_JOB, "failed", "GET /v1/jobs/$id/output"),
    "showGraph": Command(Role.READS_JOB, "failed", "GET /v1/jobs/$id/graph"),
    "listDependencies": Command(Role.READS_JOB, "failed", "GET /v1/jobs/$id/dependencies"),
    "listSteps": Command(Role.READS_JOB, "failed", "GET /v1/jobs/$id/steps"),
    "summarizeSteps": Command(Role.READS_JOB, "failed", "GET /v1/jobs/$id/steps/summary"),
    "readStream": Command(Role.READS_JOB, "failed", "GET /v1/jobs/$id/stream"),
}

#: The remaining commands, by the reason why job sets do not apply to them.
EXEMPTIONS = {
    "A worker addresses the job of its lease": ["claim", "keepStdout", "keepStderr", "replaySteps"],
    "A history belongs to one job, whose steps a check of a deploy replays": ["readHistory"],
    "The response has the bytes of one attempt": ["readStdout", "readStderr"],
    "The CLI's commands above resolve their selections through this route": ["selectJobs"],
    "A key names only a live job, which the story `entity` follows through continuations": ["signalByKey"],
    "The report counts unresolved failures, and archiving is how a user dismisses one": ["raftq failures", "listFailures"],
    "The jobs are new, and the tests of repeated scripts cover the jobs that they reuse": [
        *("raftq submit", "raftq schedule create", "submitJobs", "planRows", "replaceMembers"),
    ],
    "The command concerns a group's counters and batches instead of its jobs": [
        *("raftq group", "raftq group list", "raftq group show", "raftq group new-batch"),
        *("showGroup", "resetGroup", "startBatch"),
    ],
}


def commands_that_take_jobs() -> set[str]:
    """Reads the generated references, whose freshness other tests check."""
    names = {name for name, text in cli_help().items() if SELECTING_HELP.search(text)}

    for path, operations in SPECIFICATION["paths"].items():
        for operation in operations.values():
            if re.match(r"/v1/(jobs|groups/)", path) or SELECTING_FIELDS.intersection(_request_fields(operation)):
                names.add(operation["operationId"])

    verbs = SPECIFICATION["components"]["schemas"]["BulkVerb"]["enum"]
    return names - {"changeJobs"} | {f"changeJobs {verb}" for verb in verbs}


def cli_help() -> dict[str, str]:
    sections = re.split(r"^#+ `(raftq [a-z -]+)`$", (ROOT / "docs/reference/cli.md").read_text(), flags=re.MULTILINE)
    return dict(zip(sections[1::2], sections[2::2], strict=True))


def _request_fields(operation: dict[str, Any]) -> Iterator[str]:
    yield from (parameter.get("name", "") for parameter in operation.get("parameters", []))

    body = operation.get("requestBody", {}).get("content", {}).get("application/json", {}).get("schema", {})
    schema = SPECIFICATION["components"]["schemas"].get(body.get("$ref", "").rpartition("/")[2], body)
    yield from schema.get("properties", {})

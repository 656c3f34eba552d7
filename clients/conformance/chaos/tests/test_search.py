"""A user finds a job by whatever its submitter attached, and a failure by its cause."""

import random
import re
import string
import uuid
from contextlib import closing

from chaos.harness.terminal import Terminal, finish
from chaos.promises import Promise

#: Each place in which a submitter can put a text, by the name that a filter has for it.
ATTACHMENTS = {
    "name": lambda text: {"name": text},
    "unique": lambda text: {"unique": text},
    "groups": lambda text: {"groups": [text]},
    "limits": lambda text: {"limits": [f"{text}:1"]},
    "tenant": lambda text: {"tenant": text},
    "comment": lambda text: {"comment": text},
    "reasons.text": lambda text: {"reason": text},
    "meta.order": lambda text: {"meta": {"order": text}},
    "params.sample": lambda text: {"params": {"sample": text}},
    "body": lambda text: {"body": text},
    "args.kwargs.to": lambda text: {"args": {"kwargs": {"to": [text]}}},
    "args.env.stage": lambda text: {"args": {"env": {"stage": text}}},
}
IDENTIFIERS = [
    lambda choices: str(uuid.UUID(int=choices.getrandbits(128))),
    lambda choices: f"10.0.{choices.randrange(256)}.7:{choices.randrange(65536)}",
    lambda choices: f"{word(choices)}@example.com",
    lambda choices: repr(word(choices) + choices.choice(["", " jr", "'s", "7"])),
    lambda choices: f"https://example.com/{word(choices)}",
    lambda choices: f"/data/{word(choices)}.csv",
]
CAUSES_LISTED = 50


def word(choices):
    return "".join(choices.choices(string.ascii_lowercase, k=choices.randint(8, 14)))


def select(terminal, **selection):
    return [job["id"] for job in terminal.api.pages("/v1/jobs", "jobs", **{"queue": terminal.name, "fields": "id", **selection})]


def fail_jobs(terminal, errors):
    """Returns the ID of the job that has failed with each error."""
    jobs = terminal.api.submit([{"kind": "bill", "queue": terminal.name, "retries": 0, "args": error} for error in errors])
    grants = terminal.worker_api.call("POST", "/v1/claim", terminal.claim(len(errors)))["jobs"]
    items = [finish(grant, outcome="failure", fail_reason="exception", error=grant["op"]["args"]) for grant in grants]
    terminal.worker_api.call("POST", "/v1/leases", {"items": items})
    return jobs


def test_search_finds_job_by_any_attachment(terminal, verdict, seed):
    choices = random.Random(seed)
    # The request escapes the letter that is not ASCII.
    texts = {field: f"Zoë-{word(choices)}" for field in ATTACHMENTS}
    jobs = terminal.api.submit(
        [{"kind": "mail", "queue": terminal.name, **ATTACHMENTS[field](text)} for field, text in texts.items()]
    )

    for job, (field, text) in zip(jobs, texts.items(), strict=True):
        searches = [{"words": text}, {"search": text.upper()}, {"search": f"{field} = {text}", "filter": "id > 0"}]
        found = {str(search): select(terminal, **search) for search in searches}
        verdict.compare(Promise.COMPLETE_SEARCH, {"submitted": [job], **found}, field)


def test_search_skips_secrets_and_generated_values(terminal, verdict):
    job = int(
        terminal.run("submit", "-q", terminal.name, "--once", "--cwd", "/", "--env", "PASSWORD=swordfish", "--shell", "true")
    )
    view = terminal.api.get(f"/v1/jobs/{job}")

    for text, expected in (("swordfish", []), (view["submitted_by"], []), (view["unique"][-8:], []), (view["unique"], [job])):
        verdict.compare(Promise.COMPLETE_SEARCH, {text: select(terminal, words=text), "expected": expected}, "")


def test_one_bug_is_one_cause_whatever_its_identifiers(node, terminal, verdict, seed, repetitions):
    choices = random.Random(seed)
    for _ in range(repetitions):
        terminal.start_over()
        bugs = [fail_jobs(terminal, [f"No module named '{module}'"] * 2) for module in ("numpy", "torch")]
        bugs.append(fail_jobs(terminal, [f"cat: {word(choices)}.csv: No such file or directory" for _ in range(12)]))
        for first in IDENTIFIERS:
            second = choices.choice(IDENTIFIERS)
            verb = word(choices)
            bugs.append(
                fail_jobs(
                    terminal, [f"can't {verb} {first(choices)} of {second(choices)}" for _ in range(choices.randint(8, 40))]
                )
            )

        causes = node.request("GET", f"/v1/failures?queue={terminal.name}")["groups"]
        reported = sorted((cause["count"], select(terminal, **cause["select"])) for cause in causes)
        verdict.compare(Promise.ONE_CAUSE, {"bugs": sorted((len(jobs), jobs) for jobs in bugs), "causes": reported}, str(causes))


def test_cause_with_varying_status_shows_each_status_with_its_count(node, terminal, tmp_path):
    # The newest job, which is the group's example, has the rare status.
    statuses = [503] * 26 + [410] * 4
    fail_jobs(terminal, [f"order {uuid.uuid4()} failed with status code {status}" for status in statuses])

    with closing(Terminal(node, tmp_path, node.admin_token_file)) as operator:
        reports = [operator.run(*options, "failures", "-q", terminal.name) + operator.last_notes for options in ([], ["--human"])]
        reports.append(operator.run("--human", "failures", "--verbose", "-q", terminal.name))

    for report in reports:
        assert re.search(
            r"26 jobs: order # failed with status code 503.*4 jobs: order # failed with status code 410", report, re.DOTALL
        )
    assert len(select(terminal, words="status code 410")) == 4


def test_shortened_report_counts_omitted_causes(node, terminal, verdict, seed):
    choices = random.Random(seed)
    bugs = fail_jobs(terminal, [word(choices) for _ in range(CAUSES_LISTED + choices.randint(1, 9))])

    report = node.request("GET", f"/v1/failures?queue={terminal.name}")
    verdict.compare(Promise.ONE_CAUSE, {"bugs": len(bugs), "causes": len(report["groups"]) + report["omitted_groups"]}, "")

    # These causes would crowd out those of other tests.
    terminal.run("delete", "-q", terminal.name)

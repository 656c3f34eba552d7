"""A card, its list and its buttons cover the same jobs, and those are the jobs that the CLI covers."""

import json
import pathlib

import pytest
from cluster import Cluster, Node
from leases import call, claim
from page import Page, row

FAIL_ONCE = "test $RAFTQ_ATTEMPT = 2"


def listed(node: Node, *selector: str) -> list[int]:
    """Returns the jobs that `raftq list` prints, newest first."""
    lines = node.cli("list", *selector, "-o", "id").split()
    return sorted((int(line) for line in lines if line != "id"), reverse=True)


def would_change(node: Node, *command: str) -> int:
    return json.loads(node.cli("--json", *command, "--dry-run"))["would_change"]


def expect_group(page: Page, node: Node, failed: list[int]) -> None:
    """Checks the card and the lists of the group `g` against the CLI. `failed` are the failed jobs of its batch."""
    batch = listed(node, "-g", "g", "--format", "csv")
    page.open("jobs?group=g")
    page.see_jobs(*batch)
    page.see(".group", f"of {len(batch)} job", f"{len(failed)} failed")

    page.click(".group .legend a.failed")
    page.see_jobs(*reversed(failed))
    assert listed(node, "-g", "g", "--state", "failed", "--format", "csv") == failed[::-1]


def retry_group(page: Page, jobs: list[int]) -> None:
    page.click(".group button", "Retry failed")
    page.confirm(f"Retry job {jobs[0]}" if len(jobs) == 1 else f"Retry {len(jobs)} jobs")
    page.see("#notice", "queued for retry")


def rerun(node: Node, job: int, shell: str = "true") -> int:
    copy = node.request("POST", f"jobs/{job}/rerun", {"set": {"shell": shell}})["id"]
    node.wait_for("success", copy)
    return copy


@pytest.mark.parametrize("groups", [["g"], []])
def test_retry_after_rerun_skips_the_replaced_job(page: Page, node: Node, groups: list[str]) -> None:
    replaced, *failed = node.submit_all([{"shell": FAIL_ONCE, "groups": groups}] * 3)
    node.wait_for("buried", replaced, *failed)
    rerun(node, replaced)
    assert would_change(node, "retry", "--state", "failed") == 2
    if groups:
        expect_group(page, node, failed)

    page.open(f"jobs/{replaced}")
    page.see(row(replaced), "replaced")
    page.see(".panel .callout", "no longer counts")
    assert "Retry" not in page.see(".panel .actions")

    page.open("queues/default")
    page.click("button", "Retry failed")
    page.see("dialog", "Retry 2 jobs?", "skips 1 job: replaced")
    page.confirm("Back")

    page.open()
    page.see_all(".failure .amount", ["2"])
    page.click(".failure .headline")
    page.see_jobs(*reversed(failed))

    page.open()
    page.click(".failure button", "Retry")
    page.confirm("Retry 2 jobs")
    node.wait_for("success", *failed)
    assert node.field("attempts", replaced) == [1]


def test_retry_job_rerun_during_dialog_skips_it_and_later_failures(page: Page, node: Node) -> None:
    replaced, failed = (node.submit_failure("boom", groups=["g"]) for _ in range(2))
    page.open("groups")
    page.click("button", "Retry failed")
    page.see("dialog", "Retry 2 jobs?")

    rerun(node, replaced)
    unseen = node.submit_failure("boom", groups=["g"])
    page.confirm("Retry 2 jobs")

    page.see("#notice", f"Job {failed} queued for retry", "Skipped 1 job")
    assert node.field("attempts", replaced, unseen) == [1, 1]


def test_retry_root_cause_after_correction_runs_only_the_dependents(page: Page, node: Node) -> None:
    broken = node.submit_failure("boom", name="extract", on_failure="error")
    middle = node.submit_after(broken, name="transform")
    last = node.submit_after(middle)
    node.wait_for("error", middle, last)
    rerun(node, broken)

    page.open(f"jobs/{last}")
    page.see(".callout", "extract, which failed and was replaced")
    page.click(".panel button", "Retry transform")
    page.confirm("Retry 2 jobs")

    node.wait_for("success", middle, last)
    assert node.field("attempts", broken) == [1]


def test_retry_selection_adds_canceled_dependents_only_on_request(page: Page, node: Node) -> None:
    first = node.submit(shell=FAIL_ONCE, on_failure="error", groups=["g"])
    dependent = node.submit_after(first)
    node.wait_for("error", dependent)

    page.open("groups")
    page.click("button", "Retry failed")
    page.see("dialog", f"Retry job {first}?")
    page.confirm("Retry with 1 dependent job")
    node.wait_for("success", first, dependent)


def test_list_after_resubmission_and_prune_has_only_current_rows(page: Page, node: Node, tmp_path: pathlib.Path) -> None:
    def submit(rows: str, loss: float) -> list[int]:
        (tmp_path / "rows.csv").write_text("\n".join(["n", *rows]))
        script = f"""test {{n}} -lt 3 && echo '{{"loss": {loss}}}' > "$RAFTQ_RESULT_FILE" """
        table = ("--table", "rows.csv", "--key", "n", "--prune")
        jobs = [int(job) for job in node.cli("submit", "-g", "g", *table, "--shell", script, directory=tmp_path).split()]
        node.wait_for("success", *jobs[:2])
        if jobs[2:]:
            node.wait_for("buried", *jobs[2:])
        return jobs

    old = submit("1234", 0.1)
    *_, failed = submit("123", 0.9)
    expect_group(page, node, [failed])

    page.open("jobs?group=g")
    page.search("result.loss < 0.5")
    page.see(".empty", "No matching jobs")
    assert listed(node, "-g", "g", "--filter", "result.loss < 0.5") == []

    page.choose("Batches", "All batches, with replaced jobs")
    page.see_jobs(old[1], old[0])
    page.see(row(old[0]), "replaced")
    page.see_none(".group")

    page.open("jobs?group=g")
    assert would_change(node, "retry", "-g", "g", "--state", "failed") == 1
    retry_group(page, [failed])

    kept, _ = submit("12", 0.9)
    page.open(f"jobs/{kept}")
    assert "no longer counts" not in page.see(".panel", f"Job {kept}", "Result")
    submit("2", 0.9)
    page.see(".panel .callout", "no longer counts")


def test_retry_group_after_archive_includes_archived_failures(page: Page, node: Node) -> None:
    failed = node.submit_all([{"shell": FAIL_ONCE, "groups": ["g"], "on_failure": "error"}] * 4)
    node.wait_for("error", *failed)
    for job in failed[:2]:
        node.act("archive", job)
    assert would_change(node, "retry", "-g", "g", "--state", "failed") == 4

    expect_group(page, node, failed)
    retry_group(page, failed)
    node.wait_for("success", *failed)


def test_retry_group_after_new_batch_covers_the_batches_that_it_shows(page: Page, node: Node) -> None:
    earlier = [node.submit_failure("boom", groups=["g"]) for _ in range(3)]
    node.cli("group", "new-batch", "g")
    failed = node.submit_failure("boom", groups=["g"])

    expect_group(page, node, [failed])
    retry_group(page, [failed])
    page.expect(lambda: node.field("attempts", *earlier, failed), [1, 1, 1, 2])
    node.wait_for("buried", failed)

    page.open("jobs?group=g&members=current")
    page.see_jobs(*listed(node, "-g", "g"))
    page.click("thead input")
    page.click(".selection-bar button", "Retry")
    page.see("dialog", f"Retry {would_change(node, 'retry', '-g', 'g')} jobs?", "Retry 4 jobs")


def test_open_workflow_that_failed_after_continuing_shows_its_failure(page: Page, node: Node) -> None:
    spec = {"kind": "cart", "queue": "carts"}
    first = node.submit(**spec, groups=["g"])
    dependent = node.submit_after(first)
    for _ in range(2):
        call(node, claim(node, "carts"), "finish", outcome="success", continue_as=spec, receipt={})
    call(node, claim(node, "carts"), "suspend", steps=[{"name": "checkout", "type": "signal"}])

    page.open(f"jobs/{first}")
    page.click(".steps button", "Send signal")
    page.confirm("Send")
    lease = claim(node, "carts", wait_ms=30_000)
    call(node, lease, "finish", outcome="failure", fail_reason="error", error="card declined", retryable=False, receipt={})
    page.see(".panel .callout", "card declined")

    page.open(f"jobs/{dependent}")
    page.see(".graph-node.failed", f"{first} · failed")

    assert would_change(node, "retry", "-g", "g", "--state", "failed") == 1
    expect_group(page, node, [lease["job"]])
    retry_group(page, [lease["job"]])


def test_cancel_group_of_failed_jobs_cancels_them(page: Page, node: Node) -> None:
    jobs = [node.submit_failure("boom", groups=["g"]) for _ in range(2)]
    page.open("groups")
    page.see(".group", "0 of 2 jobs succeeded")

    page.click("button", "Cancel group")
    page.confirm("Cancel 2 jobs")
    node.wait_for("canceled", *jobs)


def test_open_overview_with_queue_token_ignores_failures_of_other_queues(page: Page, cluster: Cluster, node: Node) -> None:
    node.submit_failure("boom")
    node.submit_delayed(queue="mail")
    cluster.require_tokens()

    page.open()
    page.log_in(cluster.create_token("ann", "operate", "--queue", "mail"))
    page.see(".health-pill", "Healthy")
    page.see(".attention", "All clear")

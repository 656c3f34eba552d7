"""The job panel: a job's details and the actions on one job."""

import pathlib

import pytest
from browser import ENTER
from cluster import Cluster, Node, wait_command
from page import Page, row

MARKUP = '<img src=x onerror="window.hacked=1"><b>bold</b>'
OUTPUT = "pre[aria-label=Output]"


def test_follow_job_with_markup_shows_text_until_success(page: Page, node: Node, gate: pathlib.Path) -> None:
    shell = f"echo '{MARKUP}'; {wait_command(gate)}; echo done"
    page.open("jobs")
    job = node.submit(name=MARKUP, shell=shell, meta={"big": 12345678901234567890123})

    page.click(f"{row(job)} b")
    page.see(".panel > header", "running", MARKUP)
    page.see(OUTPUT, MARKUP)

    gate.unlink()
    page.see(".panel > header", "succeeded")
    page.see_all(OUTPUT, [f"{MARKUP}\ndone"])
    page.see(".command", shell)
    page.see(".panel dd", "12345678901234567890123")
    assert not page.browser.run("return window.hacked || document.querySelector('main img, h2 b, pre b')")

    page.reload()
    page.see(".panel h2", f"Job {job}")
    page.browser.call("POST", "/back", {})
    page.see_none(".panel")


def test_change_priority_invalid_value_keeps_error_and_undo_restores(page: Page, node: Node) -> None:
    job = node.submit_delayed()
    page.open(f"jobs/{job}")

    page.click(".panel button", "Priority")
    page.fill_dialog("Priority", "urgent-ish\n")
    error = page.see("dialog [role=alert]", "priority")
    page.wait_for_refresh("/v1/queues")
    assert page.see("dialog [role=alert]") == error

    page.fill_dialog("Priority", "-7\n")
    page.expect(lambda: node.field("priority", job), [-7])

    page.click("#notice button", "Undo")
    page.expect(lambda: node.field("priority", job), [0])


def test_reschedule_changes_start_time_and_start_requires_confirmation(page: Page, node: Node) -> None:
    job = node.submit_delayed()
    [original] = node.field("ready_at", job)
    page.open(f"jobs/{job}")

    page.click(".panel button", "Reschedule")
    page.see("dialog")
    chosen = page.browser.run("return Date.parse(document.querySelector('dialog input').value = '2099-01-02T03:04')")
    page.confirm("Save")
    page.see(".panel .callout", "Starts 2 Jan 2099 03:04")
    assert node.field("ready_at", job) == [chosen]

    page.click("#notice button", "Undo")
    # A delay uses the cluster clock, so its wall-clock time differs slightly between reads.
    page.expect(lambda: node.field("ready_at", job), [pytest.approx(original, abs=1_000)])

    assert "Retry" not in page.see(".panel .actions", "Start now")
    page.click(".panel button", "Start now")
    page.see("dialog", f"Start job {job} now?")
    assert node.field("status", job) == ["delayed"]
    page.confirm("Start now")
    page.see(".panel > header", "succeeded")


def test_hold_and_unhold_change_status(page: Page, node: Node) -> None:
    failed = node.submit_failure("boom")
    waiting = node.submit(sleep=0, queue="idle")

    for job, status in ((failed, "failed"), (waiting, "waiting")):
        page.open(f"jobs/{job}")
        page.see(".panel > header", f"Job {job}", status)
        page.click(".panel button", "Hold")
        page.see(".panel > header", "on hold")

    page.click(".panel button.primary", "Unhold")
    page.see(".panel > header", "waiting")


def test_cancel_running_job_warns_and_stops_it(page: Page, node: Node) -> None:
    job = node.submit(sleep=3600)
    node.wait_for("running", job)
    page.open(f"jobs/{job}")
    page.click(".panel button", "Cancel")
    page.see("dialog", "1 running command will receive SIGTERM")
    page.confirm(f"Cancel job {job}")
    page.see(".panel > header", "canceled")


def test_retry_rejected_by_server_shows_error_until_dismissed(page: Page, node: Node) -> None:
    job = node.submit_delayed(unique="report")
    node.act("cancel", job)
    node.submit_delayed(unique="report")
    page.open(f"jobs/{job}")

    page.click(".panel button", "Retry")
    page.see("#error", f"Cannot retry job {job}", "unique key")

    page.click("#error button")
    page.see_none("#error")


def test_show_running_job_has_progress_time_and_memory(page: Page, node: Node, gate: pathlib.Path) -> None:
    shell = f"test $RAFTQ_ATTEMPT = 2 || exit 1; echo '::raftq progress 0.4 half the orders'; {wait_command(gate)}"
    job = node.submit(shell=shell, retries=1, backoff={"base_ms": 1}, max_ram_mb=2048, timeout_s=3600)

    for route, place in (("jobs", row(job)), ("", ".running-jobs"), (f"jobs/{job}", ".panel")):
        page.open(route)
        page.see(place, "40 % · half the orders", " of 1 h", "MB of 2 GB")
        assert page.browser.run("return document.querySelector(`${arguments[0]} progress`).value", place) == 0.4

    is_bar_whole = """
      const bar = document.querySelector("td progress");
      return bar?.offsetWidth > 40 && bar.getBoundingClientRect().right <= bar.closest("td").getBoundingClientRect().right;
    """
    page.expect(lambda: page.browser.run(is_bar_whole))

    page.see(".attempts", "Run 1: exit code 1")
    times = node.get(f"jobs/{job}?fields=started_at,run_started_at,run_ms")
    assert times["run_started_at"] > times["started_at"]
    assert times["run_ms"] is None


def test_submit_from_dialog_keeps_input_on_error_and_opens_job(page: Page, node: Node) -> None:
    page.open("jobs")
    page.click("button", "New job")
    page.fill_dialog("Command", "pwd")
    page.fill_dialog("Working directory", "relative")
    page.browser.press(ENTER)
    page.see("dialog [role=alert]")

    page.fill_dialog("Working directory", "/")
    page.confirm("Submit")
    page.see_all(OUTPUT, ["/"])

    page.click(".panel button", "Rerun")
    page.see("#notice", "Job 1 resubmitted as job 2")
    node.wait_for("success", 2)


def test_show_oversized_job_is_on_hold_and_can_be_resized(page: Page, node: Node) -> None:
    node.request("PUT", "policy", {"bury_impossible": True})
    job = node.submit(sleep=0, needs={"ram_mb": 9000 * 1024})
    node.wait_for("buried", job)
    page.open("queues")
    page.see(".banner.warning", f"Job {job} needs")
    page.click(".banner a", "Show")
    assert "ailed" not in page.see(".panel .callout", "Why the job is waiting", "of memory")
    page.see(row(job), "on hold", "starts when a worker has enough resources")
    page.see_all(".tabs :is(.failed, .on-hold) .count", ["0", "1"])

    page.click(".banner button")
    page.see_none(".banner")
    page.reload()
    page.see(".health-pill", "1 warning")
    assert page.browser.texts(".banner") == []

    page.click(".panel button", "Edit resources")
    page.fill_dialog("Memory", "1\n")
    page.expect(lambda: node.field("needs", job)[0]["ram_mb"], 1)
    page.see(".panel > header", "succeeded")


def test_open_unknown_job_says_so(page: Page) -> None:
    page.open("jobs/999")
    page.see(".panel", "Job 999 does not exist")


def test_hold_delayed_job_and_undo_keeps_start_time(page: Page, node: Node) -> None:
    job = node.submit_delayed()
    page.open(f"jobs/{job}")
    page.click(".panel button", "Hold")
    page.see(".panel > header", "on hold")
    page.click("#notice button", "Undo")
    page.see("#notice", f"Restored job {job}.")
    assert node.field("status", job) == ["delayed"]


def test_show_job_with_named_resources_lists_and_edits_them(page: Page, node: Node) -> None:
    job = node.submit_delayed(tenant="acme", resources={"gpu": 0.5, "license": 2}, index=0, params={"lr": 0.01, "net": "<b>"})
    page.open(f"jobs/{job}")
    page.see("[data-key=parameters]", "lr 0.01 net <b>")
    page.see(row(job), "#0", "0.5 GPU", "license × 2")
    page.see(".panel dl", "Index 0", "0.5 GPU, license × 2", "Tenant acme")

    page.click(".panel button", "Edit resources")
    page.fill_dialog("Resource license", "0")
    page.fill_dialog("GPUs", "1.5\n")
    page.see("dialog [role=alert]", "GPUs: expected")

    page.fill_dialog("GPUs", "2\n")
    page.expect(lambda: node.field("resources", job), [{"gpu": 2}])


def test_show_missing_program_says_command_did_not_start(page: Page, node: Node) -> None:
    job = node.submit(argv=["no-such-program"])
    page.open(f"jobs/{job}")
    page.see(".panel .callout", "Failed: program not found", "The command did not start.")
    page.see(".milestones", "failed")


def test_show_replaced_job_links_to_successor_and_offers_no_retry(page: Page, node: Node) -> None:
    job = node.submit_delayed()
    node.act("cancel", job)
    page.open("cluster")
    # The stub for the job also matches the path of its graph, which therefore needs its own stub.
    page.stub("/graph", node.get(f"jobs/{job}/graph"))
    page.stub(f"/v1/jobs/{job}", node.get(f"jobs/{job}") | {"replaced_by": 77})

    page.open(f"jobs/{job}")

    page.see(".panel .callout a[href='#/jobs/77']", "job 77")
    assert "Retry" not in page.see(".panel .actions", "Rerun")


def test_edit_and_retry_command_keeps_output_and_gpu_of_earlier_attempt(page: Page, cluster: Cluster, node: Node) -> None:
    cluster.start_worker("lab", "--queue", "train", "--gpus", "3")
    job = node.submit(shell="echo 'test_total FAILED'; exit 1", queue="train", resources={"gpu": 1})
    page.open(f"jobs/{job}")
    page.see(".panel .callout", "exit code 1", "test_total FAILED")

    page.click(".panel button", "Edit and retry")
    page.fill_dialog("Command", "echo passed")
    page.confirm("Save and retry")
    page.see_all(OUTPUT, ["passed"])
    page.see(".panel > header", "succeeded")

    page.click(".attempts button", "Show output")
    page.see(".attempts li.failed", "Run 1: exit code 1", "GPU ", "test_total FAILED")
    download = "return fetch(document.querySelector('.attempts a[download]').href).then((response) => response.text())"
    assert page.browser.run(download) == "test_total FAILED\n"

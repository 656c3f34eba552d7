"""What jobs produce: the timeline of a workflow, a stream, and the results of a sweep."""

import pathlib

import pytest
from cluster import Node
from leases import call, claim
from page import Page, row

# The edges of each bar, as fractions of the axis.
BARS = """
const axis = document.querySelector(".step-axis > div").getBoundingClientRect();
return [...document.querySelectorAll(".step-track > span")]
  .map((bar) => bar.getBoundingClientRect())
  .flatMap(({ left, right }) => [left, right].map((edge) => (edge - axis.left) / axis.width));
"""


def test_open_workflow_draws_only_stored_times(page: Page, node: Node) -> None:
    job = node.submit(kind="report", queue="reports", retries=0)
    lease = claim(node, "reports", step_outcomes=True)
    steps = [{"name": "query", "type": "run", "wall_ms": 80_000}, {"name": "logo", "type": "run", "wall_ms": 20_000}]
    call(node, lease, "record", steps=steps, running=[{"name": "render"}])
    page.open(f"jobs/{job}")
    page.see(".step:has(.step-track[aria-label^=Since])", "running", "render")

    # The end time of an interrupted step is unknown.
    call(node, lease, "finish", outcome="failure", fail_reason="time")
    page.see(".step:not(:has(.step-track))", "interrupted", "render")
    page.see(".step-axis", "+1 min 20 s")
    for width, theme in ((1400, "light"), (360, "dark")):
        page.browser.emulate(width, 800, theme)
        page.expect(lambda: page.browser.run(BARS), pytest.approx([0, 1, 0.75, 1], abs=0.01))
    page.audit()


def test_open_stream_joins_tokens_and_marks_repetition(page: Page, node: Node) -> None:
    job = node.submit(kind="chat", queue="chats", retries=1, backoff={"base_ms": 1, "cap_ms": 1})
    lease = claim(node, "chats")
    call(node, lease, "touch", log=[{"value": "<b>Hel"}, {"text": "asking the model"}])
    page.open(f"jobs/{job}")
    page.see_all(".stream-text", ["<b>Hel"])
    call(node, lease, "touch", log=[{"value": "lo"}, {"value": 2**53 + 1}])
    first_run = ["<b>Hello", str(2**53 + 1)]
    page.see_all(".stream-text > *", first_run)

    # The second run fills more than one page.
    call(node, lease, "finish", outcome="failure", fail_reason="error")
    lease = claim(node, "chats", wait_ms=30_000)
    for _ in range(11):
        call(node, lease, "touch", log=[{"value": "ha", "step": "reply"}] * 100)
    call(node, lease, "finish", outcome="success", log=[{"text": "all sent"}])
    page.reload()
    page.see_all(".stream-text > *", [*first_run, "The job ran again, so values can repeat", "Step reply", "ha" * 1100])
    assert "Hel" not in page.see("pre[aria-label=Log]", "asking the model", "all sent")
    page.audit()

    page.click(".value-stream input")
    page.see(".stream-text", '"<b>Hel" "lo"')


def test_list_sweep_shows_results_and_reads_each_once(page: Page, node: Node) -> None:
    specs = [{"kind": "train", "queue": "gpu", "index": index, "params": {"lr": f"0.{index}"}} for index in (1, 2, 3)]
    first, second, third = node.submit_all(specs)
    call(node, claim(node, "gpu"), "finish", outcome="success", result={"loss": 1.23456789e-9, "seed": 2**53 + 1})
    call(node, claim(node, "gpu"), "finish", outcome="success", result={"loss": 0.5})
    page.open("jobs")
    page.see_all("th.result", ["lr", "loss", "seed"])
    page.see_all(f"{row(first)} .result", ["0.1", "1.23457e-9", str(2**53 + 1)])
    page.see_all(f"{row(second)} .result", ["0.2", "5.00000e-1", ""])

    call(node, claim(node, "gpu"), "finish", outcome="success", result="diverged")
    page.see(f"{row(third)} .result", "diverged")
    page.wait_for_refresh("/v1/queues")
    assert [path for path in page.browser.run("return test.requests") if "outcome" in path] == []
    page.audit()

    page.search("loss < 0.5")
    page.see(".empty", "try result.loss")

    page.open("jobs")
    page.browser.emulate(360, 800, "dark")
    page.see(f"{row(first)} .details", "loss 1.23457e-9", "lr=0.1")


def test_sort_and_download_sweep_cover_all_pages_like_the_cli(page: Page, node: Node, tmp_path: pathlib.Path) -> None:
    notes = ["=1+1", "-5", "-2+3", 'say "a,b"', "a;-b\n@c,=d", " =1", "x=1"]
    params = [{"size": str(index * 7 % 60), "name": notes[index % len(notes)]} for index in range(60)]
    node.submit_all([{"kind": "train", "queue": "gpu", "groups": ["g"], "params": values} for values in params])
    for index in range(55):
        result = {"val": {"loss": index * 13 % 55 / 8 + 0.001}, "seed": 2**53 + index, "shape": [1, index]}
        call(node, claim(node, "gpu"), "finish", outcome="success", result=result)

    def sorted_jobs(sort: str) -> list[int]:
        return [int(job) for job in node.cli("list", "-g", "g", "--sort", sort, "-o", "id").split()]

    page.open("jobs?group=g")
    page.click("th.result a", "size")
    page.see_jobs(*sorted_jobs("params.size")[:50])

    page.click("th.result a", "val.loss")
    page.see("th[aria-sort=ascending]", "val.loss")
    page.click("th.result a", "val.loss")
    page.see_jobs(*sorted_jobs("-result.val.loss")[:50])
    page.click("a", "Next")
    page.see_jobs(*sorted_jobs("-result.val.loss")[50:])

    page.browser.devtools("Browser.setDownloadBehavior", behavior="allow", downloadPath=str(tmp_path))
    page.click("button", "Download CSV")
    exported = node.cli("list", "-g", "g", "--sort", "-result.val.loss", "--format", "csv")
    page.expect(lambda: [file.read_text() for file in tmp_path.glob("g.csv")], [exported])


def test_list_function_calls_omits_only_secrets_and_names_filters_that_match(page: Page, node: Node) -> None:
    def spec(size: int) -> dict[str, object]:
        config = {"$raftq": "typed", "value": {"depth": size}}
        secrets = dict.fromkeys(("token", "accessToken", "HF_TOKEN", "tokenValue", "dbpassword"), "hidden")
        invocation = {"function": "tasks:fit", "args": [config], "kwargs": {"lr": size, "tokenizer": "bpe", **secrets}}
        return {"kind": "python:tasks:fit", "queue": "gpu", "groups": ["g"], "args": invocation}

    small, _ = node.submit_all([spec(1), spec(2)])
    page.open("jobs?group=g")
    page.see_all("th.result", ["depth", "lr", "tokenizer"])

    for path in ("params.depth", "params.lr"):
        page.see(f"th.result a[title$='use {path}.']")
        page.search(f"{path} < 2")
        page.see_jobs(small)
        page.search("lr < 2")
        page.see(".empty", "params.lr")
        page.open("jobs?group=g")

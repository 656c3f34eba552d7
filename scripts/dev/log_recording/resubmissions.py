"""The scenarios for lists that are submitted again: reopened batches, changed inputs and keyed rows (level 14)."""

from __future__ import annotations

from .batches import expose_outcome, member, submit_callbacks
from .node import DAY_MS, Json, Node, after, task


def days(group: str, *numbers: int) -> list[Json]:
    return [member(group, unique=f"{group} {number}") for number in numbers]


def merge(group: str) -> Json:
    """Returns a callback that a resubmission can find."""
    return task("callback", unique=f"{group} merge", depends=after(f"group:{group}", "success"))


def table(**revisions: str) -> dict[str, Json]:
    return {key: task("member", body=revision, params={"sample": key}, retries=0) for key, revision in revisions.items()}


def reopened_batches(node: Node) -> None:
    """Ends a batch in each way, and then submits an overlapping list in one request or in several."""
    for ending in ("callback", "reset", "batches", "archive", "delete"):
        for shape, requests in {"whole": [[2, 3]], "split": [[2], [3]], "reversed": [[3], [2]]}.items():
            group = f"window-{ending}-{shape}"
            first, second = node.submit(*days(group, 1, 2), once=True)
            # The callback shows whether this failure still belongs to the batch.
            node.fail(node.claim(ids=[first]))
            node.succeed(node.claim(ids=[second]))

            node.submit(task("callback", depends=after(f"group:{group}")))
            if ending in ("reset", "batches"):
                node.call("POST", f"/v1/groups/{group}/{ending}", {})
            elif ending != "callback":
                node.bulk(ending, {"ids": [first]})

            for numbers in requests:
                node.submit(*days(group, *numbers), once=True)
            node.submit(merge(group), once=True)
        node.finish_all("member", "callback")


def idle_batches(node: Node) -> None:
    jobs = node.submit(*days("idle", 1, 2), once=True) + node.submit_keyed("idle-table", table(a="1", b="1"))
    node.fail(node.claim(ids=jobs[::2]))
    node.finish_all("member")
    node.restart(node.level, DAY_MS)

    node.submit(*days("idle", 2, 3), on_conflict="skip_succeeded")
    node.submit_keyed("idle-table", table(c="1"))
    for group in ("idle", "idle-table"):
        expose_outcome(node, group)


def repeated_callbacks(node: Node) -> None:
    """Submits a list and its callback again after each kind of change to the batch."""
    for change in ("none", "add", "rerun", "delete", "archive", "remove", "reset"):
        group = f"merged-{change}"
        first, *_ = node.submit(*days(group, 1, 2), merge(group), once=True)
        node.finish_all("member", "callback")

        if change == "add":
            node.submit(*days(group, 3), once=True)
        elif change == "rerun":
            node.act(first, "rerun")
        elif change == "remove":
            node.call("POST", f"/v1/groups/{group}/replace", {"jobs": [{"old": first}]})
        elif change == "reset":
            node.call("POST", f"/v1/groups/{group}/reset", {})
        elif change != "none":
            node.bulk(change, {"ids": [first]})

        node.submit(*days(group, 2), once=True)
        node.submit(merge(group), once=True)
    node.finish_all("member", "callback")


def bring_to(node: Node, job: int, state: str) -> list[Json]:
    """Moves a ready job to a state. Returns its lease if it is still running."""
    lease = [] if state == "waiting" else node.claim(ids=[job])
    if state in ("waiting", "running"):
        return lease

    if state == "failed":
        node.fail(lease, retryable=False)
    else:
        node.succeed(lease, result=job)
    if state in ("archived", "deleted"):
        node.bulk("archive" if state == "archived" else "delete", {"ids": [job]})
    return []


def changed_inputs(node: Node) -> None:
    """Submits a pipeline again with another input, for each state of its first job."""
    for state in ("waiting", "running", "failed", "succeeded", "archived", "deleted"):
        old_input, new_input = node.submit(task("member"), task("member"))
        node.finish_all("member")
        invoice = task("callback", unique=f"invoice {state}")
        mail = task("callback", unique=f"mail {state}", depends=after(-1, "success"))
        alert = task("callback", unique=f"alert {state}", depends=after(-2, "error"))
        first, *_ = node.submit({**invoice, "depends": after(old_input, "success")}, mail, alert, once=True)
        lease = bring_to(node, first, state)

        for depends in (after(old_input, "success"), after(new_input, "success"), []):
            node.submit({**invoice, "depends": depends}, mail, alert, once=True)
        node.succeed(lease)
        node.finish_all("callback")


def repaired_inputs(node: Node) -> None:
    """Repairs a failed input in each way, while one dependent waits and another has been canceled."""
    for repair in ("retry", "rerun", "resubmit", "replace"):
        # A failed job keeps its unique key, which would prevent a rerun.
        key = {} if repair == "rerun" else {"unique": f"input {repair}"}
        spec = task("member", groups=[f"input-{repair}"], retries=0, **key)
        (source,) = node.submit(spec)
        reader = task("callback", depends=after(source, "success"))
        _, canceled = node.submit(reader, reader)
        node.act(canceled, "cancel")
        node.fail(node.claim(ids=[source]))

        if repair in ("retry", "rerun"):
            node.act(source, repair)
        else:
            node.submit(spec, on_conflict="replace" if repair == "replace" else "add_if_failed")
        node.act(canceled, "retry")
        node.submit(reader)
        node.finish_all("member", "callback")

        for _ in range(2):
            node.act(source, "rerun")
        node.submit(reader)
        node.call("DELETE", f"/v1/jobs/{source}")
        node.finish_all("member", "callback")


def corrected_rows(node: Node) -> None:
    """Corrects and restores a keyed row that has a child, for each state of the row's job."""
    for state in ("waiting", "running", "failed", "succeeded", "archived", "deleted"):
        group = f"samples-{state}"
        wrong, _ = node.submit_keyed(group, table(a="200", b="1"))
        node.submit(merge(group), task("callback", unique=f"{group} plot", depends=after(wrong, "success")), once=True)
        lease = bring_to(node, wrong, state)
        node.call("POST", "/v1/jobs", {"jobs": [member(group)]}, raftq_parent_job=str(wrong))

        node.submit_keyed(group, table(a="20", b="1", c="1"))
        node.finish_all("member")
        node.report(lease, "release", cause="interrupted")
        node.act(wrong, "retry")
        node.finish_all("member", "callback")

        node.submit_keyed(group, table(a="200"))
        node.submit(merge(group), once=True)
        node.finish_all("member", "callback")


def pruned_rows(node: Node) -> None:
    running, failed, parent, waiting, _ = node.submit_keyed("pruned", table(a="1", b="1", c="1", d="1", e="1"))
    lease = node.claim(ids=[running])
    node.fail(node.claim(ids=[failed]))
    node.succeed(node.claim(ids=[parent]), jobs=[task("member")])
    submit_callbacks(node, "pruned")

    node.call("POST", "/v1/groups/pruned/replace", {"jobs": [{"old": job} for job in (running, failed, parent, waiting)]})
    node.report(lease, "release", cause="interrupted")
    node.finish_all("member", "callback")

    node.call("POST", "/v1/groups/pruned/reset", {})
    node.submit_keyed("pruned", table(a="1", c="2", e="1"))
    expose_outcome(node, "pruned")


def retained_inputs(node: Node) -> None:
    node.put("/v1/queues/inputs", delete_after_ms=60_000)
    inputs = node.submit(task("inputs"), task("inputs", groups=["retained"]), task("inputs"), task("inputs"))
    sources: list[int | str] = [inputs[0], "group:retained", inputs[2]]
    node.submit(*(task("readers", depends=after(source, "success")) for source in sources))
    node.finish_all("inputs")
    node.call("DELETE", f"/v1/jobs/{inputs[2]}")
    node.restart(node.level, 120_000)

    # A new dependency is rejected once its input is gone.
    for _ in range(2):
        node.pass_time(1500)
        node.submit(*(task("readers", depends=after(job)) for job in inputs))
        node.finish_all("readers")


SCENARIOS = [
    idle_batches,
    retained_inputs,
    reopened_batches,
    repeated_callbacks,
    changed_inputs,
    repaired_inputs,
    corrected_rows,
    pruned_rows,
]

"""The scenarios for edits, replacements and retention at level 12."""

from __future__ import annotations

from .node import DAY_MS, Node, after, task


def start_time_edits(node: Node) -> None:
    (dependency,) = node.submit(task("elsewhere"))
    delayed = task("edited", delay_ms=DAY_MS)
    jobs = node.submit(delayed, delayed, task("edited"), task("edited", depends=after(dependency)), delayed)
    node.act(jobs[4], "bury")

    node.edit(jobs[0], delay_ms=None)
    node.edit(jobs[1], delay_ms=None, run_at_ms=node.now_ms() - 1000)
    node.bulk("edit", {"ids": jobs[2:4]}, set={"delay_ms": DAY_MS})
    node.edit(jobs[4], delay_ms=10)

    node.act(jobs[4], "kick")
    node.wait_for_tick()
    node.finish_all("elsewhere", "edited")


def planned_replacements(node: Node) -> None:
    """Submits two specs with the same key, the second of which cannot replace the first."""
    for atomic in (False, True):
        spec = task("planned", unique=f"planned-{atomic}", on_conflict="replace")
        node.submit(task("planned"), spec, {**spec, "depends": after(-2)}, atomic=atomic)
        node.submit(spec, {**spec, "queue": "elsewhere"}, atomic=atomic)
        node.finish_all("planned", "elsewhere")


def retention(node: Node) -> None:
    """Lets a backlog of plain and other jobs expire. The requests for single jobs expose how far each tick got."""
    others = [task("expired", name="named"), task("expired", groups=["expired"]), task("expired", body="x" * 5000)]
    jobs = node.submit(*[task("expired")] * 700, *others) + node.submit(*[task("expired")] * 700, *others)
    node.finish_all("expired")
    node.bulk("archive", {"ids": jobs[:50]})
    node.submit(task("elsewhere", depends=after(jobs[60]), delay_ms=DAY_MS))

    node.pass_time(1100)
    node.put("/v1/policy", archive_after_ms=1000, delete_after_ms=1000)
    for _ in range(8):
        node.submit(*(task("elsewhere", depends=after(job)) for job in jobs[::100]))
        node.wait_for_tick()

    node.put("/v1/policy", archive_after_ms=30 * DAY_MS, delete_after_ms=60 * DAY_MS)
    node.finish_all("elsewhere")


SCENARIOS = [start_time_edits, planned_replacements, retention]

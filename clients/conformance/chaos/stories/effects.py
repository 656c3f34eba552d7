"""Judges what a workflow's steps and undos have done, from the events of its handlers."""

from collections import Counter

from runner.messages import Json

from ..harness.story import Story
from ..promises import Promise


def check_no_repeats(story: Story, job: int) -> None:
    """A step without a `result` returns its lease, so any later run of its code has repeated a committed step."""
    steps = story.steps(job)
    runs = Counter((event["name"], event["lease"]) for event in story.events(job, "step"))
    committed = {name: step["result"] for name, step in steps.items() if type(step.get("result")) is int}
    repeated = {name for (name, lease), count in runs.items() if count > 1 or lease > committed.get(name, lease)}
    story.expect(Promise.DURABLE_STEPS, not repeated, f"{repeated} ran again after they had committed")


def check_undos(story: Story, job: int, undoable: set[str]) -> None:
    """Requires that a job which has ended has either succeeded and undone nothing, or undone every started step in reverse."""
    status = story.finished(job)["status"]
    steps = story.steps(job)
    if status == "success":
        story.expect(Promise.UNDO, not story.events(job, "undo"), "the job succeeded after an undo")
        return

    stored = {name for name, step in steps.items() if step["status"] == "success"}
    started = undoable & (stored | {event["name"] for event in story.events(job, "step")})
    skipped = {name for name in started if steps.get(name, {}).get("undo") != "done"}
    story.expect(Promise.UNDO, not skipped, f"the job ended as {status} without undoing {skipped}")
    story.until("the events of all undos", lambda: all(story.events(job, "undo", name=name) for name in started - skipped))

    # A worker that has lost its lease can be late, so the leases give the order.
    undos: list[Json] = sorted(story.events(job, "undo"), key=lambda event: event["lease"])
    runs = [(event["name"], event["lease"]) for event in undos]
    positions = [steps[name]["position"] for name, _ in runs]
    is_ordered = positions == sorted(positions, reverse=True) and len(set(runs)) == len(runs)
    story.expect(Promise.UNDO, is_ordered, f"the undos ran as {runs}")

    late = [event["name"] for event in story.events(job, "step") if undos and event["lease"] >= undos[0]["lease"]]
    story.expect(Promise.UNDO, not late, f"{late} started after an undo")
    wrong = [
        event
        for event in undos
        if steps[event["name"]]["type"] == "run" and event["result"] != steps[event["name"]].get("result")
    ]
    story.expect(Promise.UNDO, not wrong, f"these undos did not get their step's result: {wrong}")

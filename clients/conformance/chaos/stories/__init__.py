"""The plots from which the chaos test generates its stories."""

from collections.abc import Callable
from typing import NamedTuple

from ..harness.story import STREAM_LANGUAGES, Story
from ..promises import Promise
from . import commands, deploys, edits, leases, programs, sagas, signals

LANGUAGES = ("python", "typescript", "go", "rust")


class Plot(NamedTuple):
    play: Callable[[Story], None]
    #: The promise that is violated if the story gets stuck, or if one of its calls or assertions fails.
    promise: Promise
    #: The number of stories per language in each round.
    weight: int = 1
    languages: tuple[str, ...] = LANGUAGES
    #: Whether the story judges a list of jobs, from which a deleted job is rightly absent.
    lists_jobs: bool = False


PLOTS = [
    Plot(sagas.canceled_saga, Promise.UNDO, 4),
    Plot(sagas.failing_saga, Promise.UNDO, 3),
    Plot(edits.edited_workflow, Promise.FAITHFUL_REPLAYS, 4),
    Plot(sagas.nested_sagas, Promise.UNDO, lists_jobs=True),
    Plot(signals.cart, Promise.ORDERED_SIGNALS, 2),
    Plot(signals.renamed_wait, Promise.ORDERED_SIGNALS),
    Plot(signals.batcher, Promise.NO_LOST_SIGNALS, lists_jobs=True),
    Plot(signals.failed_recipient, Promise.NO_LOST_SIGNALS),
    Plot(signals.entity, Promise.CONTINUATIONS, 2, STREAM_LANGUAGES),
    Plot(programs.branches, Promise.TRANSPARENT_SUSPENSION, 4),
    Plot(programs.deadline, Promise.INDEPENDENT_BACKOFF),
    Plot(programs.failed_child, Promise.OWNED_FAILURES),
    Plot(commands.batch, Promise.COMPLETE_CALLBACKS),
    Plot(commands.archived_member, Promise.COMPLETE_CALLBACKS, lists_jobs=True),
    Plot(commands.canceled_command, Promise.FINAL_CANCELLATION),
    Plot(commands.late_job, Promise.START_DEADLINES),
    Plot(commands.schedule, Promise.SCHEDULED_ONCE, lists_jobs=True),
    Plot(leases.late_result, Promise.EXCLUSIVE_LEASES, 2, ("python",)),
    Plot(leases.fair_queue, Promise.REPLICA_CONSISTENCY, 2, ("python",)),
    Plot(deploys.declared_queue, Promise.ATOMIC_DEPLOYS, languages=("python",)),
]
#: These would starve the other stories, so only a soak plays them, one at a time after the faults.
HEAVY_PLOTS = [Plot(sagas.saga_with_full_history, Promise.UNDO), Plot(programs.long_history, Promise.DURABLE_STEPS)]

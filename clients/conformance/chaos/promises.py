"""What an application can rely on, and how a test reports a violation."""

from dataclasses import dataclass
from enum import Enum


class Promise(Enum):
    """Each value is the name of a property in docs/about/guarantees.md."""

    EXCLUSIVE_LEASES = "Exclusive leases"
    REPLICA_CONSISTENCY = "Replica consistency"
    FINAL_CANCELLATION = "Final cancellation"
    NO_LOST_JOBS = "No lost jobs"
    DURABLE_STEPS = "Durable steps"
    COMPLETE_CALLBACKS = "Complete callbacks"
    SCHEDULED_ONCE = "One job per occurrence"
    RESILIENT_WORKERS = "Resilient workers"
    ORDERED_SIGNALS = "Ordered signals"
    NO_LOST_SIGNALS = "No lost signals"
    CONTINUATIONS = "Transparent continuations"
    COMPLETE_STREAMS = "Complete streams"
    FAITHFUL_REPLAYS = "Faithful replays"
    UNDO = "Reliable undo"
    STEP_BOUNDARY = "Prompt cancellation"
    INDEPENDENT_BACKOFF = "Independent backoff"
    TRANSPARENT_SUSPENSION = "Transparent suspension"
    OWNED_FAILURES = "Owned failures"
    ANY_SIZE = "Independence of size"
    ANY_SPLIT = "Independence of splitting"
    CONVERGENT_TABLES = "Convergent tables"
    CONVERGENT_PIPELINES = "Convergent pipelines"
    CURRENT_INPUTS = "Current inputs"
    RUN_OUTCOMES = "Outcomes of runs"
    FUNCTION_ROUTING = "Function routing"
    START_DEADLINES = "Start deadlines"
    VISIBLE_HOLDERS = "Visible lease holders"
    EXPLAINED_WAITS = "Explained waits"
    VISIBLE_ATTEMPTS = "Visible attempts"
    ONE_VOCABULARY = "One vocabulary"
    ATOMIC_DEPLOYS = "Atomic deploys"
    UNKNOWN_NAMES = "Unknown names"
    COMPLETE_SEARCH = "Complete search"
    ONE_CAUSE = "One cause per bug"


@dataclass(frozen=True)
class Violation:
    promise: Promise
    summary: str
    history: str

    def __str__(self) -> str:
        return f"VIOLATION of '{self.promise.value}': {self.summary}\n{self.history}\n"


class Verdict:
    """Collects the violations of one test, so that the first does not hide the others."""

    def __init__(self) -> None:
        self.violations: list[Violation] = []

    def add(self, promise: Promise, summary: str, history: str) -> None:
        self.violations.append(Violation(promise, summary, history))

    def compare(self, promise: Promise, outcomes: dict[str, object], history: str) -> None:
        """Requires the same outcome from each way of doing the same thing."""
        first, *others = outcomes.values()
        if any(other != first for other in others):
            self.add(promise, "; ".join(f"{way}: {outcome}" for way, outcome in outcomes.items()), history)

"""What a reader does around the commands of a released page."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from pathlib import Path

OMIT = ""
EXPECT_FAILURE = 'COMMAND\necho "exit code $?"'


@dataclass(frozen=True)
class Walkthrough:
    """Pages whose commands run in one shell, with a new node."""

    pages: list[str]
    #: Shell code that creates the state that the pages assume.
    setup: str = ""
    #: The shell code around each `COMMAND` that matches a pattern.
    wrappers: dict[str, str] = field(default_factory=dict)
    #: The file in which the reader saves the first Python block.
    module: str | None = None
    starts_nodes: bool = False

    def adapt(self, command: str) -> str:
        wrapper = next((wrapper for pattern, wrapper in self.wrappers.items() if re.search(pattern, command)), "COMMAND")
        return wrapper.replace("COMMAND", command)


def until(condition: str) -> str:
    return f"until ({condition}) >/dev/null 2>&1; do sleep 0.1; done"


AWAIT_POOL = until("raftq worker list | grep pool-1")

WALKTHROUGHS = [
    Walkthrough(
        ["docs/getting-started.md"],
        setup="export RAFTQ_PROFILE=test",
        wrappers={
            "^mkdir raftq-tutorial ": "COMMAND\nmv ../tasks.py .",
            "^raftq node --data-dir ": f"RAFTQ_API=127.0.0.1:7401 RAFTQ_PEER=127.0.0.1:7501 COMMAND\n{until('raftq list')}",
            "^raftq cluster init ": "unset RAFTQ_SERVER\nCOMMAND --api 127.0.0.1:7401 --peer 127.0.0.1:7501",
            "cat data.csv$": EXPECT_FAILURE,
            # The suite `typescript` runs that language's program.
            r"^pip install |\bnpm |^node ": OMIT,
            # A dying process can still create files.
            "rm -r ": until("COMMAND"),
        },
        module="tasks.py",
        starts_nodes=True,
    ),
    Walkthrough(
        ["README.md"],
        # The quick start builds the checkout.
        setup='mkdir -p target/debug && ln -s "$HOME/bin/raftq" target/debug',
        wrappers={"^scripts/": OMIT},
    ),
    Walkthrough(
        ["docs/guides/submitting-jobs.md", "docs/guides/managing-jobs.md"],
        # The pool has finished the first page's jobs by the time a reader lists them.
        wrappers={"^raftq list -g parts ": "raftq wait -q default >&2\nCOMMAND"},
    ),
    Walkthrough(
        ["docs/guides/workflows.md"],
        setup=f"""
            raftq-python worker orders &
            python3 -c 'from orders import order; order.delay("ann", ["book"])'
            {until("raftq list 1 -o status | grep -E 'blocked|delayed' && raftq why 1 | grep approval")}
        """,
    ),
    Walkthrough(
        ["docs/guides/workers.md"],
        setup="""
            raftq submit -q mail --text hello
            curl -fsS 127.0.0.1:7401/v1/claim -H 'content-type: application/json' \
              -d '{"worker": {"id": "w1"}, "queues": ["mail"], "start": true}'
        """,
        wrappers={
            "^raftq worker --queue ": f"COMMAND &\n{until('raftq worker list | grep gpu-1')}\n{AWAIT_POOL}",
            " w1$": EXPECT_FAILURE,
        },
    ),
    # Job 1 is the autoscaler's, which needs Slurm.
    Walkthrough(
        ["docs/guides/slurm-and-lsf.md"],
        setup=f"raftq submit -q raftq-runners -- true\n{AWAIT_POOL}",
        wrappers={"^raftq runners ": OMIT},
    ),
    # The release's Python tests run the programs of these two pages.
    Walkthrough(["docs/clients/http.md"], wrappers={"^openapi-python-client ": OMIT}),
    Walkthrough(["docs/clients/writing-a-worker.md"], wrappers={"^python3 | --wait$": OMIT}),
    Walkthrough(["docs/reference/job-environment.md"]),
]


def list_walkthroughs(tree: Path) -> list[Walkthrough]:
    """Adds the guides that need nothing but a node."""
    listed = {page for walkthrough in WALKTHROUGHS for page in walkthrough.pages}
    guides = [str(path.relative_to(tree)) for path in sorted(tree.glob("docs/guides/*.md")) if "```console" in path.read_text()]
    return WALKTHROUGHS + [Walkthrough([page]) for page in guides if page not in listed]

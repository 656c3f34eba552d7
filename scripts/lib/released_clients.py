"""Opens the work that released client libraries have left, which `scripts/dev/release_recording/clients.py` has recorded."""

from __future__ import annotations

import json
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from local_cluster import ROOT, TEST_PROFILE, Cluster

FIXTURES = ROOT / "tests/fixtures/released"
#: The commits of the releases that have such a fixture.
RELEASES = sorted(archive.parent.name for archive in FIXTURES.glob("*/clients.tar.gz"))


@contextmanager
def stored_node(release: str, directory: Path) -> Iterator[tuple[Cluster, Any]]:
    """Unpacks the fixture into `directory`, and runs today's node on it. Yields the node and the recorded answers."""
    subprocess.run(["tar", "-xzf", FIXTURES / release / "clients.tar.gz", "--no-same-owner", "-C", directory], check=True)
    (directory / "data1").rename(directory / "node1")
    answers = json.loads((directory / "answers.json").read_text())

    # The clock continues where the recording has ended, so that no stored schedule or delay is due.
    clock = {"RAFTQ_TEST_WALL_OFFSET_MS": str(answers["stopped_at"] - round(time.time() * 1000))}
    with Cluster(directory, 1, settings=f"[pool]\nsize = 0\n{TEST_PROFILE}", variables=clock) as node:
        yield node, answers

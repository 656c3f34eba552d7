"""Disks that hang, through the library that the cluster tests preload into nodes."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

SOURCE = Path(__file__).parents[4] / "tests/cluster/harness/faults.c"


class Disks:
    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._library = directory / "faults.so"
        directory.mkdir()
        subprocess.run(["cc", "-shared", "-fPIC", "-O1", "-DONLY_DISKS", "-o", self._library, SOURCE, "-ldl"], check=True)

    def variables(self, node: int) -> dict[str, str]:
        """Returns the environment of a node whose disk can hang."""
        return {"LD_PRELOAD": str(self._library), "FAULTS": str(self._controls(node))}

    @contextmanager
    def hung(self, node: int) -> Iterator[None]:
        """Blocks the node's file syncs and its log."""
        control = self._controls(node) / "hang"
        control.parent.mkdir(exist_ok=True)
        control.touch()
        try:
            yield
        finally:
            control.unlink()

    def _controls(self, node: int) -> Path:
        return self._directory / f"node{node}"

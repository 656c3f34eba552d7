"""Disks that hang or fill up and clocks that are wrong, through the library that the cluster tests preload into nodes."""

import subprocess
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

SOURCE = Path(__file__).parents[4] / "tests/cluster/harness/faults.c"
#: Well beyond the difference that the nodes tolerate.
CLOCK_ERROR_S = 60


class Machines:
    """The machines of the nodes that a `JoinedCluster` keeps in `directory`."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._library = directory / "faults.so"
        subprocess.run(["cc", "-shared", "-fPIC", "-O1", "-DCACHED_JUMP", "-o", self._library, SOURCE, "-ldl"], check=True)

    def variables(self, node: int) -> dict[str, str]:
        """Returns the environment of a node whose machine can fail."""
        return {"LD_PRELOAD": str(self._library), "FAULTS": str(self._controls(node))}

    def hung_disk(self, node: int) -> AbstractContextManager[None]:
        """Blocks the node's file syncs and its log."""
        return self._fault(node, "hang", "")

    def small_disk(self, node: int, size_bytes: int) -> AbstractContextManager[None]:
        """Makes the node see a disk of this size that holds only its data. No write fails."""
        return self._fault(node, "size", f"{size_bytes} {self._directory}/node{node}/data")

    def wrong_clock(self, node: int) -> AbstractContextManager[None]:
        return self._fault(node, "jump", str(CLOCK_ERROR_S))

    @contextmanager
    def _fault(self, node: int, name: str, setting: str) -> Iterator[None]:
        control = self._controls(node) / name
        control.parent.mkdir(exist_ok=True)
        # The node must not read a partial file.
        draft = control.with_suffix(".new")
        draft.write_text(setting)
        draft.rename(control)
        try:
            yield
        finally:
            control.unlink()

    def _controls(self, node: int) -> Path:
        return self._directory / f"faults{node}"

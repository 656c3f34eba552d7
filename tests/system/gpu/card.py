"""The card under test, and the programs that use it."""

from __future__ import annotations

import os
import subprocess
import time
from collections.abc import Callable
from pathlib import Path

UUID = f"GPU-{os.environ['RAFTQ_TEST_GPU']}"
#: An interpreter that has PyTorch.
PYTHON = os.environ["RAFTQ_TEST_PYTHON"]
PROGRAMS = Path(__file__).parent / "programs"
TIMEOUT_S = 120
#: An idle card has less in use than one CUDA context needs.
IDLE_MIB = 100


def memory_mib(field: str) -> int:
    """Returns the card's `used` or `total` memory."""
    query = ["nvidia-smi", f"--id={UUID}", f"--query-gpu=memory.{field}", "--format=csv,noheader,nounits"]
    return int(subprocess.check_output(query, timeout=TIMEOUT_S))


def is_idle() -> bool:
    return memory_mib("used") < IDLE_MIB


def until(description: str, holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + TIMEOUT_S
    while not holds():
        assert time.monotonic() < deadline, f"timed out after {TIMEOUT_S} s: {description}"
        time.sleep(0.05)

"""hold.py FRACTION: fills a part of the card, creates `holding.PID`, and exits once the file `release` exists."""

import os
import sys
import time
from pathlib import Path

import torch


def allocate(fraction: float) -> torch.Tensor:
    return torch.ones(int(fraction * torch.cuda.get_device_properties(0).total_memory), dtype=torch.uint8, device="cuda")


def hold(fraction: float) -> None:
    block = allocate(fraction)
    Path(f"holding.{os.getpid()}").touch()
    while not Path("release").exists():
        time.sleep(0.05)
    del block


if __name__ == "__main__":
    hold(float(sys.argv[1]))

"""Trains until it is stopped. The trainer and each of its two data loader processes create `training.PID`."""

import os
from pathlib import Path

import torch


def announce(_worker: int = 0) -> None:
    Path(f"training.{os.getpid()}").touch()


if __name__ == "__main__":
    loader = torch.utils.data.DataLoader(
        torch.randn(4096, 256), batch_size=64, num_workers=2, pin_memory=True, persistent_workers=True, worker_init_fn=announce
    )
    model = torch.nn.Linear(256, 1).cuda()
    announce()
    while True:
        for rows in loader:
            model(rows.cuda()).sum().backward()

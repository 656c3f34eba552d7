"""The functions of the Python worker."""

import contextlib
import functools
import os

import hold
import raftq
import torch

client = raftq.Client()


@functools.cache
def model() -> torch.nn.Module:
    return torch.nn.Linear(4, 1).cuda()


@client.task("predict")
def predict() -> list[float]:
    """Returns the process ID, and a value that depends on the model's random weights."""
    return [os.getpid(), model()(torch.ones(4, device="cuda")).item()]


@client.task("count_devices")
def count_devices() -> int:
    return torch.cuda.device_count()


@client.task("load_data")
def load_data() -> float:
    loader = torch.utils.data.DataLoader(torch.ones(256, 4), batch_size=64, num_workers=2, pin_memory=True)
    return sum(rows.cuda().sum().item() for rows in loader)


@client.task("hold_memory")
def hold_memory(fraction: float) -> None:
    hold.hold(fraction)


@client.task("fill")
def fill(fraction: float) -> int:
    return hold.allocate(fraction)[-1].item()


@client.task("index_out_of_bounds")
def index_out_of_bounds() -> float:
    """Trips an assertion in a kernel, which breaks the CUDA context."""
    return torch.ones(4, device="cuda")[torch.tensor([9], device="cuda")].item()


@client.task("catch_kernel_error")
def catch_kernel_error() -> None:
    with contextlib.suppress(RuntimeError):
        index_out_of_bounds()


@client.task("miss_kernel_error")
def miss_kernel_error() -> None:
    """Returns without waiting for the kernel."""
    torch.ones(4, device="cuda")[torch.tensor([9], device="cuda")]

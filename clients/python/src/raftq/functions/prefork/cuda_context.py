"""Checks whether this process can still use CUDA.

After an error such as an illegal memory access, every later CUDA call of the process fails. The function that caused the error
can still succeed, because kernels run asynchronously, or because it caught the exception. The check asks the driver instead of
a framework, since all libraries that use the CUDA runtime share each device's primary context.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable

DRIVER = "libcuda.so.1"
CUDA_ERROR_NOT_INITIALIZED = 3
# How long the kernels that a function has left running have to finish.
SYNCHRONIZE_S = 5.0


class _DriverError(Exception):
    def __init__(self, code: int) -> None:
        self.code = code


def find_problem() -> str | None:
    """Waits for the pending GPU work, and returns why the process is unusable, if it is. Never loads or initializes CUDA."""
    try:
        import ctypes  # noqa: PLC0415  Some Python builds have no ctypes.

        driver = ctypes.CDLL(DRIVER, mode=os.RTLD_NOLOAD)
    except (ImportError, OSError):
        return None

    def call(function: str, *arguments: object) -> None:
        if code := getattr(driver, function)(*arguments):
            raise _DriverError(code)

    # A separate thread bounds the wait, and leaves the current context of the function's thread unchanged.
    outcomes: list[str | None] = []
    thread = threading.Thread(target=lambda: outcomes.append(_check(call)), name="raftq CUDA check", daemon=True)
    thread.start()
    thread.join(SYNCHRONIZE_S)
    return outcomes[0] if outcomes else "left work running on the GPU"


def _check(call: Callable[..., None]) -> str | None:
    from ctypes import c_int, c_uint, c_void_p, pointer  # noqa: PLC0415

    count, device, is_active, flags, context = c_int(), c_int(), c_int(), c_uint(), c_void_p()
    try:
        call("cuDeviceGetCount", pointer(count))
        for ordinal in range(count.value):
            call("cuDeviceGet", pointer(device), ordinal)
            call("cuDevicePrimaryCtxGetState", device, pointer(flags), pointer(is_active))
            if is_active.value:  # Retaining an inactive context would create it.
                call("cuDevicePrimaryCtxRetain", pointer(context), device)
                call("cuCtxSetCurrent", context)
                call("cuCtxSynchronize")
                call("cuDevicePrimaryCtxRelease", device)
    except _DriverError as error:
        if error.code != CUDA_ERROR_NOT_INITIALIZED:
            return f"left CUDA unusable (error {error.code})"
    return None

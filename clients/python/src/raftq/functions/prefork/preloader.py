"""The process that imports the application once for `--preload`, and forks the child processes.

The children share the imported code's memory, and start in milliseconds. The worker can't fork them itself, because it has
threads and never imports user code. This process runs neither jobs nor lifespan hooks, so every child starts from the same state.
"""

from __future__ import annotations

import gc
import os
import signal
import socket
import sys
from contextlib import suppress

from . import messages, watchdog
from .channel import RESULTS_VARIABLE, Channel
from .child import flush_output, inherited_socket, load_application, serve
from .orphans import become_subreaper


def _fork_on_request(channel: Channel, descriptor_socket: socket.socket) -> list[int] | None:
    """Returns in each new child, with the descriptors of its channels. Returns `None` here, once the worker has disconnected."""
    with suppress(EOFError, OSError):
        channel.send(messages.Ready({}))
        while (request := channel.receive()) is not None:
            descriptors = socket.recv_fds(descriptor_socket, 1, 2)[1] if isinstance(request, messages.Fork) else []
            try:
                result = _handle(request)
            except OSError as error:
                channel.send(messages.PreloaderError(str(error)))
            else:
                if isinstance(request, messages.Fork) and result == 0:
                    return descriptors
                channel.send(messages.PreloaderResult(result))

            for descriptor in descriptors:
                os.close(descriptor)
    return None


def _handle(request: messages.Message) -> int | None:
    if isinstance(request, messages.Fork):
        flush_output()  # Each child would otherwise print the buffered output again.
        return os.fork()
    if isinstance(request, messages.CheckExit):
        return watchdog.has_exited(request.pid)
    if isinstance(request, messages.Reap):
        return os.waitstatus_to_exitcode(os.waitpid(request.pid, 0)[1])
    return None


def _reseed_numpy() -> None:
    """Python reseeds `random` after a fork, but NumPy would draw the same numbers in every child."""
    if "numpy.random" in sys.modules:
        sys.modules["numpy.random"].seed()


def main() -> None:
    """The entry point: `python -m raftq.functions.prefork.preloader FD MODULE...`."""
    channel_descriptor, *modules = sys.argv[1:]
    channel = Channel(inherited_socket(channel_descriptor))
    descriptor_socket = inherited_socket(os.environ.pop(RESULTS_VARIABLE))
    client = load_application(channel, modules)
    if client is None:
        return

    # The collector writes to every object that it examines, which would give each child its own copy of the heap.
    gc.collect()
    gc.freeze()

    # A service manager signals all of a worker's processes, and the worker decides what happens to them.
    on_sigterm = signal.signal(signal.SIGTERM, signal.SIG_IGN)
    descriptors = _fork_on_request(channel, descriptor_socket)
    channel.close()
    descriptor_socket.close()

    if descriptors is not None:
        os.setsid()
        signal.signal(signal.SIGTERM, on_sigterm or signal.SIG_DFL)
        become_subreaper()
        _reseed_numpy()
        commands, results = (Channel(inherited_socket(descriptor)) for descriptor in descriptors)
        serve(commands, results, client)


if __name__ == "__main__":
    main()

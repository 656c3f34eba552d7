"""The `raftq-python worker MODULE` command, which runs the functions that the given modules register."""

from __future__ import annotations

import argparse
import logging
import sys
from contextlib import closing

from .client import Client
from .errors import ApiError
from .functions.loader import LoadError, load
from .functions.schedules import sync_in_background
from .worker import Worker, orphan_reaper
from .worker.prefork import autoreload
from .worker.prefork.dispatcher import Dispatcher
from .worker.prefork.pool import ProcessPool, RecyclePolicy

log = logging.getLogger("raftq")


def main(arguments: list[str] | None = None) -> int:
    """Runs the command. Returns 0 after a requested stop, and 2 after a usage error or a rejected claim."""
    parser = argparse.ArgumentParser(prog="raftq-python", description="Runs Python functions that are jobs of raftq.")
    commands = parser.add_subparsers(required=True, metavar="COMMAND")
    worker = commands.add_parser("worker", help="run the functions that modules decorate with @client.task")
    worker.add_argument("modules", nargs="+", metavar="MODULE", help="a module to import, such as my.module")
    worker.add_argument("-q", "--queue", help="queues to take jobs from, with commas; default: those of the functions")
    worker.add_argument("--slots", type=int, default=8, help="functions at once (default: %(default)s)")
    worker.add_argument("--threads", action="store_true", help="run them in threads of one process, and not in processes")
    worker.add_argument("--grace", type=float, default=5, help="seconds for functions to end on SIGTERM (default: %(default)s)")
    worker.add_argument("--name", help="what `raftq workers` calls it")
    worker.add_argument("--jobs-per-process", type=int, metavar="N", help="replace a process after so many jobs")
    worker.add_argument("--ram-per-process", type=_megabytes, metavar="SIZE", help="replace one that has more memory: 500M, 2G")
    worker.add_argument("--reload", action="store_true", help="for development: start anew when a Python file here has changed")
    # Marks the process that `--reload` starts.
    worker.add_argument("--loaded", action="store_true", help=argparse.SUPPRESS)
    args = parser.parse_args(arguments)
    logging.basicConfig(level=logging.INFO, format="%(asctime)s %(levelname)s %(message)s")
    try:
        if args.reload and not args.loaded:
            command, *options = sys.argv[1:] if arguments is None else arguments
            return autoreload.run([sys.executable, "-m", "raftq", command, "--loaded", *options])
        if not args.threads:
            _reduce_logging_cost()
            return _run_in_processes(args)
        if arguments is None:
            orphan_reaper.reexec_with_marker(sys.argv[1:])
            orphan_reaper.watch()
        return _run_in_threads(args)
    except LoadError as error:
        parser.error(str(error))
    except ApiError as error:
        log.error("the cluster refuses this worker: %s", error)
        return 2
    except KeyboardInterrupt:
        return 130


def _reduce_logging_cost() -> None:
    """Makes the per-job log line cheaper. This process runs no user code, so no format needs thread or source information."""
    logging.logThreads = logging.logProcesses = logging.logMultiprocessing = False
    logging._srcfile = None  # noqa: SLF001  The logging documentation recommends this optimization.


def _run_in_processes(args: argparse.Namespace) -> int:
    replace = RecyclePolicy(args.jobs_per_process, args.ram_per_process)
    with closing(ProcessPool(args.modules, args.slots, replace)) as pool:
        found = pool.found
        client = Client(**found["client"])
        with _worker(client, args, found["queues"], found["kinds"], in_processes=True) as worker:
            sync_in_background(client, found["schedules"])
            Dispatcher(pool, worker).run()
            worker.check()
    return 0


def _run_in_threads(args: argparse.Namespace) -> int:
    client = load(args.modules)
    functions = client.functions
    if functions.limits:
        log.warning("a thread can't be stopped, so these have no time limit: %s", ", ".join(functions.limits))
    with _worker(client, args, functions.queues, functions.kinds) as worker:
        sync_in_background(client, functions.schedules)
        worker.run(functions.run)
    return 0


def _worker(
    client: Client, args: argparse.Namespace, queues: list[str], kinds: list[str], *, in_processes: bool = False
) -> Worker:
    if args.queue:
        queues = args.queue.split(",")
    log.info("%s run jobs from %s", ", ".join(args.modules), ", ".join(queues))
    return Worker(client, queues, kinds, args.slots, lease=None, grace=args.grace, name=args.name, in_processes=in_processes)


def _megabytes(text: str) -> int:
    """Parses a size such as `500M` or `2G`."""
    number, unit = text[:-1], text[-1:].upper()
    if not number.isdecimal() or unit not in ("M", "G"):
        raise argparse.ArgumentTypeError(f"{text!r} is no size: write 500M or 2G")
    return int(number) << (10 if unit == "G" else 0)


if __name__ == "__main__":
    sys.exit(main())

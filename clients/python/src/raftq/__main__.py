"""The `raftq-python` command. Its main subcommand, `worker`, runs the functions that the given modules register."""

from __future__ import annotations

import argparse
import logging
import os
import sys
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from pathlib import Path

from . import _commands
from ._transport.contact import CONTACT_TIMEOUT_S
from .client import Client
from .errors import ApiError
from .functions.loader import LoadError, load
from .functions.prefork import autoreload
from .functions.prefork.dispatcher import Dispatcher
from .functions.prefork.pool import ProcessPool, RecyclePolicy
from .functions.startup import started
from .worker import Worker, log_setup, orphan_reaper
from .worker._main_thread import has_gevent_threads
from .worker.gpus import device_ids
from .worker.lifespan import SHUTDOWN_S
from .worker.resources import check_resource
from .worker.workflow.worker_link import HISTORY_CACHE_MB, PENDING_WORK_S

log = logging.getLogger("raftq")

# How long a worker loads its modules before it reports the delay.
_SLOW_LOAD_S = 5.0


def main(arguments: list[str] | None = None) -> int:
    """Runs the command. Returns 0 after a requested stop, 1 if a lifespan hook broke, and 2 after a usage or startup error."""
    parser = argparse.ArgumentParser(prog="raftq-python", description="Runs Python functions as raftq jobs.")
    commands = parser.add_subparsers(dest="command", required=True, metavar="COMMAND")

    worker = commands.add_parser("worker", help="run the functions that the modules register with @client.task")
    _add_modules_argument(worker)
    _add_worker_options(worker)

    dev = commands.add_parser(
        "dev",
        help="run a temporary node, and a worker that reloads on changes",
        usage="%(prog)s [-h] [--api HOST:PORT] [OPTION ...] [MODULE ...]",
        epilog="Accepts the modules and options of `worker`.",
    )
    dev.add_argument(
        "--api", default=_commands.DEV_ADDRESS, metavar="HOST:PORT", help="the node's address (default: %(default)s)"
    )

    deploy = commands.add_parser("deploy", help="declare the application's schedules, limits and queue settings")
    _add_modules_argument(deploy)
    _add_deploy_options(deploy)

    args, worker_arguments = parser.parse_known_args(arguments)
    if args.command == "dev":
        # Only the worker's parser can tell a module from the value of a worker's option.
        _check_arguments(parser, worker.parse_args(worker_arguments, args))
        return _commands.dev(args, worker_arguments)

    # The other commands forward nothing, so they must reject unknown arguments.
    args = parser.parse_args(arguments)
    return _commands.deploy(args) if args.command == "deploy" else _work(parser, args, arguments)


def _add_modules_argument(command: argparse.ArgumentParser) -> None:
    count = "*" if os.environ.get("DJANGO_SETTINGS_MODULE") else "+"
    command.add_argument("modules", nargs=count, metavar="MODULE", help="a module to import (default: the Django project)")


def _add_deploy_options(deploy: argparse.ArgumentParser) -> None:
    deploy.add_argument("--app", required=True, metavar="NAME", help="the application that owns the schedules and limits")
    deploy.add_argument("--prune", action="store_true", help="remove what the application no longer declares")
    deploy.add_argument("--force", action="store_true", help="prune even if no function was loaded, or an import failed")
    deploy.add_argument("--dry-run", action="store_true", help="list the changes without making them")
    # The address of the node that `dev` has started.
    deploy.add_argument("--only-at", help=argparse.SUPPRESS)


def _add_worker_options(worker: argparse.ArgumentParser) -> None:
    worker.add_argument("-q", "--queue", help="comma-separated queues to serve (default: the queues of the functions)")
    worker.add_argument("--slots", type=int, default=8, help="the number of concurrent functions (default: %(default)s)")
    worker.add_argument("--threads", action="store_true", help="run functions in threads instead of child processes")
    worker.add_argument("--preload", action="store_true", help="import the modules once, and fork the child processes")
    worker.add_argument(
        "--grace", type=float, default=5, help="seconds to let functions finish after SIGTERM (default: %(default)s)"
    )
    worker.add_argument("--name", help="the name shown in `raftq worker list`")

    worker.add_argument("--gpus", type=_gpus, default=[], metavar="IDS", help="the GPUs to assign to jobs, such as 0,1, or auto")
    worker.add_argument(
        "--resource",
        type=_resources,
        action="extend",
        default=[],
        metavar="NAME[=AMOUNT]",
        help="a named resource that jobs can request, or a label without an amount (repeatable)",
    )

    worker.add_argument("--jobs-per-process", type=int, metavar="N", help="replace a child process after N jobs")
    worker.add_argument(
        "--ram-per-process", type=_megabytes, metavar="SIZE", help="replace a child process above SIZE, such as 500M"
    )

    worker.add_argument(
        "--pending-work-timeout",
        type=_positive_seconds,
        default=PENDING_WORK_S,
        metavar="SECONDS",
        help="how long a waiting workflow can do other work outside its steps (default: %(default)g)",
    )
    worker.add_argument(
        "--history-cache",
        type=_megabytes,
        default=HISTORY_CACHE_MB,
        metavar="SIZE",
        help="the memory per process for the steps of suspended workflows (default: %(default)sM)",
    )

    worker.add_argument(
        "--contact-timeout",
        type=_positive_seconds,
        default=CONTACT_TIMEOUT_S,
        metavar="SECONDS",
        help="log an error after this long without a response from the cluster (default: %(default)g)",
    )
    worker.add_argument(
        "--exit-when-stuck",
        type=_positive_seconds,
        default=0,
        metavar="SECONDS",
        help="with --threads, wait this long before exiting once functions that ignore their stop have left no usable slot",
    )
    worker.add_argument("--ready-file", type=_ready_file, metavar="PATH", help="create this file once the worker can claim jobs")

    worker.add_argument("--reload", action="store_true", help="restart when a Python file changes (for development)")
    # Marks the process that `--reload` starts.
    worker.add_argument("--loaded", action="store_true", help=argparse.SUPPRESS)


def _work(parser: argparse.ArgumentParser, args: argparse.Namespace, arguments: list[str] | None) -> int:
    _check_arguments(parser, args)
    if args.threads and (args.loaded or not args.reload):
        log_setup.install_fallback_handler()
    else:
        # This process imports no user code, so there is no application configuration to respect.
        logging.basicConfig(level=logging.INFO, handlers=[log_setup.default_handler()])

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
        return _run_in_threads(args, arguments)
    except LoadError as error:
        parser.error(str(error))
    except ApiError as error:
        log.error("cannot run jobs: %s", error)
        return 2
    except KeyboardInterrupt:
        return 130


def _check_arguments(parser: argparse.ArgumentParser, args: argparse.Namespace) -> None:
    if len(dict(args.resource)) < len(args.resource):
        parser.error("invalid --resource: expected each name only once")
    if args.preload and (args.threads or args.gpus):
        parser.error("cannot combine --preload with --threads or --gpus: remove --preload")
    if os.name == "nt":
        parser.error("cannot start a worker on Windows: workers require Linux or macOS; use WSL or a container")


def _reduce_logging_cost() -> None:
    """Makes the per-job log line cheaper. This process runs no user code, so no format needs thread or source information."""
    logging.logThreads = logging.logProcesses = logging.logMultiprocessing = False
    logging._srcfile = None  # noqa: SLF001  The logging documentation recommends this optimization.


def _run_in_processes(args: argparse.Namespace) -> int:
    recycle_policy = RecyclePolicy(args.jobs_per_process, args.ram_per_process)
    with _warning_if_slow(args.modules):
        pool = ProcessPool(args.modules, args.slots, recycle_policy, has_gpus=bool(args.gpus), preloads=args.preload)

    with closing(pool):
        configuration = pool.found
        client = Client(**configuration["client"])
        worker = _worker(client, args, configuration["queues"], configuration["kinds"], in_processes=True)
        with started(client, worker, configuration["schedules"], args.ready_file):
            Dispatcher(pool, worker).run()
            worker.check()
    return 0


def _run_in_threads(args: argparse.Namespace, arguments: list[str] | None = None) -> int:
    command_line = sys.argv[1:] if arguments is None else arguments
    with _warning_if_slow(args.modules), _restarting_for_gevent(command_line):
        client = load(args.modules)
    log_setup.set_default_levels()

    functions = client.functions
    if functions.blocking_limits:
        log.warning(
            "cannot stop a thread, so these functions can outrun their time limits: %s", ", ".join(functions.blocking_limits)
        )
    if args.gpus:
        log.warning("threads share one device list, so each function must use only the devices in raftq.current_task().gpus")

    worker = _worker(client, args, functions.queues, functions.kinds)

    # A coroutine that blocks the shared loop would keep asynchronous shutdown code from ever finishing.
    shutdown_limit = threading.Timer(SHUTDOWN_S, _abandon_shutdown)
    shutdown_limit.daemon = True
    with ExitStack() as stack:
        stack.callback(shutdown_limit.cancel)
        try:
            stack.enter_context(functions.lifespan.running(worker.stop))
        except Exception as error:
            log.exception("cannot start a lifespan hook")
            raise LoadError(f"cannot start a lifespan hook: {error!r}") from None

        stack.callback(shutdown_limit.start)
        stack.enter_context(started(client, worker, functions.schedules, args.ready_file))
        worker._run_in_slots(functions.run_in_thread)  # noqa: SLF001  Nothing can add middleware to this worker itself.
    return 1 if functions.lifespan.is_aborted else 0


@contextmanager
def _warning_if_slow(modules: list[str]) -> Iterator[None]:
    """Warns once if loading the modules is slow. A time limit would break programs that load a lot of data on import."""
    message = (
        "still loading %s after %g s, so this worker runs no jobs yet; "
        'if a module waits for a job when it is imported, move that code under `if __name__ == "__main__":`'
    )
    timer = threading.Timer(_SLOW_LOAD_S, log.warning, (message, _describe(modules), _SLOW_LOAD_S))
    timer.daemon = True
    timer.start()
    try:
        yield
    finally:
        timer.cancel()


@contextmanager
def _restarting_for_gevent(arguments: list[str]) -> Iterator[None]:
    """Starts over if the block patches threads with gevent, which works only before this package creates its locks and queues."""
    was_patched = has_gevent_threads()
    try:
        yield
    finally:
        if has_gevent_threads() and not was_patched:
            os.execv(sys.executable, [sys.executable, "-m", "gevent.monkey", "--module", "raftq", *arguments])  # noqa: S606


def _describe(modules: list[str]) -> str:
    return ", ".join(modules) or "the Django project"


def _abandon_shutdown() -> None:
    log.error("cannot shut down the lifespan hooks: they are still running after %g s", SHUTDOWN_S)
    os._exit(1)


def _worker(
    client: Client, args: argparse.Namespace, queues: list[str], kinds: list[str], *, in_processes: bool = False
) -> Worker:
    if args.queue:
        queues = args.queue.split(",")
    log.info("running the functions of %s from the queues %s", _describe(args.modules), ", ".join(queues))
    return Worker(
        client,
        queues,
        kinds,
        args.slots,
        lease=None,
        grace=args.grace,
        name=args.name,
        in_processes=in_processes,
        gpus=args.gpus,
        resources=dict(args.resource),
        pending_work_timeout=args.pending_work_timeout,
        history_cache_mb=args.history_cache,
        contact_timeout=args.contact_timeout,
        exit_when_stuck=args.exit_when_stuck,
    )


def _ready_file(text: str) -> Path:
    """Checks that the file can be created, and removes the file of a worker that was killed."""
    path = Path(text).absolute()
    try:
        path.touch()
        if not path.is_file() or path.stat().st_size:
            raise argparse.ArgumentTypeError(f"cannot use {text}: it exists and is not an empty file")
        path.unlink()
    except OSError as error:
        raise argparse.ArgumentTypeError(f"cannot create {text}: {error.strerror}") from None
    return path


def _gpus(text: str) -> list[str]:
    try:
        return device_ids(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None


def _resources(text: str) -> list[tuple[str, float | bool]]:
    """Parses a comma-separated list such as `license=2,avx512`."""
    resources: list[tuple[str, float | bool]] = []
    for name, separator, amount in (entry.partition("=") for entry in text.split(",")):
        try:
            resources.append((name, float(amount) if separator else True))
        except ValueError:
            raise argparse.ArgumentTypeError(f"invalid amount {amount!r} for {name}: expected a number") from None

        try:
            check_resource(*resources[-1])
        except ValueError as error:
            raise argparse.ArgumentTypeError(str(error)) from None
    return resources


def _positive_seconds(text: str) -> float:
    with suppress(ValueError):
        if float(text) > 0:
            return float(text)
    raise argparse.ArgumentTypeError(f"invalid duration {text!r}: expected a positive number of seconds")


def _megabytes(text: str) -> int:
    """Parses a size such as `500M` or `2G`."""
    number = text[:-1]
    unit = text[-1:].upper()
    if not number.isdecimal() or unit not in ("M", "G"):
        raise argparse.ArgumentTypeError(f"invalid size {text!r}: expected a value such as 500M or 2G")
    return int(number) << (10 if unit == "G" else 0)


if __name__ == "__main__":
    sys.exit(main())

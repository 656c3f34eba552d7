"""Keeps the module paths and names of earlier releases working, in imports, in pickles and with `python -m`.

An import hook maps each former path to the current module object, so that classes and module state exist only once. As the
modules of this package load, the hook also makes their former names resolve. Nothing else in the package uses these names.
"""

from __future__ import annotations

import importlib
import sys
from collections.abc import Sequence
from importlib.abc import Loader
from importlib.machinery import ModuleSpec
from operator import attrgetter
from types import CodeType, ModuleType
from typing import Any, cast

#: The current path of each module that has moved.
MOVED_MODULES = {
    "raftq._transport.http11": "raftq._wire.http11",
    "raftq._transport.request": "raftq._wire.request",
    "raftq.attempts": "raftq._transport.retry",
    "raftq.call": "raftq._wire.request",
    "raftq.calls": "raftq._endpoints",
    "raftq.cancels": "raftq.worker.stop_watcher",
    "raftq.channel": "raftq.functions.prefork.channel",
    "raftq.child": "raftq.functions.prefork.child",
    "raftq.clock": "raftq._transport.clock",
    "raftq.connection": "raftq._transport.connection",
    "raftq.credentials": "raftq._transport.credentials",
    "raftq.guard": "raftq.functions.prefork.watchdog",
    "raftq.handover": "raftq.worker.release_on_exit",
    "raftq.kinds": "raftq.functions.routing",
    "raftq.leftovers": "raftq.worker.orphan_reaper",
    "raftq.line": "raftq._transport.session",
    "raftq.modules": "raftq.functions.loader",
    "raftq.names": "raftq.functions.naming",
    "raftq.nodes": "raftq._transport.nodes",
    "raftq.options": "raftq.functions.options",
    "raftq.processes": "raftq.functions.prefork.pool",
    "raftq.registry": "raftq.worker.heartbeat",
    "raftq.reload": "raftq.functions.prefork.autoreload",
    "raftq.reports": "raftq.worker.lease_keeper",
    "raftq.run": "raftq.functions.prefork.execution",
    "raftq.runs": "raftq.functions.prefork.dispatcher",
    "raftq.schedules": "raftq.functions.schedules",
    "raftq.security": "raftq._transport.tls",
    "raftq.settings": "raftq._pickling",
    "raftq.signals": "raftq.worker.signals",
    "raftq.slots": "raftq.worker.slots",
    "raftq.stage": "raftq.testing",
    "raftq.streams": "raftq._output",
    "raftq.task": "raftq.worker.task",
    "raftq.taskflow.follower": "raftq.taskflow.watcher",
    "raftq.wire": "raftq._wire.http11",
    "raftq.worker.cancel_poller": "raftq.worker.stop_watcher",
    "raftq.worker.prefork": "raftq.functions.prefork",
    "raftq.worker.prefork.autoreload": "raftq.functions.prefork.autoreload",
    "raftq.worker.prefork.channel": "raftq.functions.prefork.channel",
    "raftq.worker.prefork.child": "raftq.functions.prefork.child",
    "raftq.worker.prefork.dispatcher": "raftq.functions.prefork.dispatcher",
    "raftq.worker.prefork.execution": "raftq.functions.prefork.execution",
    "raftq.worker.prefork.launch": "raftq.functions.prefork.launch",
    "raftq.worker.prefork.orphans": "raftq.functions.prefork.orphans",
    "raftq.worker.prefork.pool": "raftq.functions.prefork.pool",
    "raftq.worker.prefork.preloader": "raftq.functions.prefork.preloader",
    "raftq.worker.prefork.watchdog": "raftq.functions.prefork.watchdog",
    "raftq.worker.workflow.run": "raftq.worker.workflow.legacy.run",
    "raftq.worker.workflow.scheduler": "raftq.worker.workflow.legacy.scheduler",
}

#: The current names for each former module-level name. If there are several, a module contains only one of them.
RENAMED = {
    "Answer": ["Response"],
    "Around": ["Middleware"],
    "Attempts": ["RetryState", "FakeExecution"],
    "Broken": ["TransportFailure"],
    "Call": ["Request", "Invocation"],
    "CancelPoller": ["StopWatcher"],
    "Cancels": ["StopWatcher"],
    "Child": ["ChildProcess", "ChildRunner"],
    "Closed": ["SessionClosed"],
    "Events": ["EventStream"],
    "Follower": ["BoardWatcher"],
    "Following": ["OutputFollower"],
    "Functions": ["FunctionRegistry"],
    "Guard": ["Watchdog"],
    "Head": ["ResponseHead"],
    "Holder": ["LeaseHolder"],
    "Keys": ["IdempotencyKeys"],
    "Line": ["Session"],
    "Loan": ["SlotLoan"],
    "Nodes": ["NodeSelector"],
    "Parser": ["EventParser"],
    "Piece": ["Chunk"],
    "Processes": ["ProcessPool"],
    "Reader": ["ResponseParser"],
    "Reading": ["OutputReader"],
    "Registry": ["Heartbeat"],
    "Remade": ["PicklableClient"],
    "Replace": ["RecyclePolicy"],
    "Report": ["LeaseCall"],
    "Reports": ["LeaseKeeper"],
    "Route": ["StreamFailover"],
    "Run": ["Execution"],
    "Runs": ["Dispatcher"],
    "Security": ["TlsConfig"],
    "Slots": ["SlotThreads"],
    "Stage": ["FakeCluster"],
    "Unread": ["UnreadMessage"],
    "Untrusted": ["UntrustedCertificate"],
    "Waiting": ["JobWaiter"],
    "Workers": ["WorkerDirectory"],
    "Wrong": ["LoadError"],
    "AT_REST": ["SETTLED"],
    "BUSY_POLL_S": ["WITHDRAW_INTERVAL_S"],
    "COMMON": ["GENERIC_KIND"],
    "DYING_S": ["EXIT_WAIT_S"],
    "ENDED": ["EXPIRED"],
    "FOLLOWS_MAX": ["REDIRECTS_MAX"],
    "FROM_THE_LOG": ["STORED_ERRORS"],
    "GREET_S": ["HANDSHAKE_S"],
    "HEAR_S": ["ACKNOWLEDGE_S"],
    "LEFT_OUT": ["EXCLUDED"],
    "LEFT_S": ["TERM_WAIT_S"],
    "LOOK_S": ["POLL_INTERVAL_S"],
    "LOST": ["LEASE_LOST_CODES"],
    "NEWS_BYTES_MAX": ["UPDATE_BYTES_MAX"],
    "NEWS_S": ["UPDATE_INTERVAL_S"],
    "NEXT_END_S": ["COHORT_GAP_S"],
    "OUT_OF_REACH_S": ["UNREACHABLE_S"],
    "OWN": ["CLIENT_OPTIONS"],
    "PASSING": ["TRANSIENT_CODES"],
    "PATIENCE_S": ["CONNECT_WINDOW_S", "RECONNECT_WINDOW_S", "STALL_WARNING_S"],
    "PIECE": ["CHUNK_SIZE"],
    "PROGRAMS": ["MAIN_MODULES"],
    "REST_S": ["LEASE_MARGIN_S"],
    "TOGETHER_S": ["COHORT_WINDOW_S"],
    "all_or_error": ["raise_first_error"],
    "any_request": ["custom_request"],
    "as_sent": ["serialize_spec"],
    "attempt": ["run_guarded"],
    "body_of": ["decode_body"],
    "calls": ["endpoints"],
    "canceling": ["stops"],
    "chained": ["build_chain"],
    "checked": ["validate"],
    "define": ["sync_in_background"],
    "define_all": ["sync_schedules"],
    "end_all": ["kill_marked"],
    "end_tree": ["kill_tree"],
    "explained": ["format_traceback", "explain_tls_error"],
    "forked": ["fork_callbacks"],
    "guard": ["watchdog"],
    "handled": ["invoke_handler"],
    "in_ms": ["times_to_ms"],
    "is_whole": ["is_complete"],
    "leftovers": ["orphan_reaper"],
    "line_value": ["header_value"],
    "loan": ["current_loan"],
    "mark": ["reexec_with_marker"],
    "mine": ["current_marker"],
    "name_of": ["qualified_name"],
    "nothing": ["empty_chunk"],
    "others": ["default_loan"],
    "own": ["function_options"],
    "piece": ["chunk_request"],
    "raw": ["get_raw"],
    "refuse_late": ["reject_expired"],
    "reload": ["autoreload"],
    "same": ["identity"],
    "verb": ["job_action"],
    "why_unknown": ["unimportable_reason"],
    "yields": ["is_generator_function"],
    "_Around": ["SyncContext"],
    "_Call": ["_Request"],
    "_Line": ["_Session"],
    "_adopt": ["_become_subreaper"],
    "_ends_program": ["_is_shutdown"],
    "_error_of": ["_parse_error"],
    "_has_ended": ["_wait_for_exit"],
    "_helpers": ["_multiprocessing_helpers"],
    "_import_below": ["_import_submodules"],
    "_import_deep": ["_import_optional"],
    "_imported": ["_import_required"],
    "_is_open": ["_is_world_readable"],
    "_is_typed_in": ["_is_interactive"],
    "_kept": ["_processes"],
    "_leader_of": ["_parse_leader"],
    "_log_fast": ["_reduce_logging_cost"],
    "_new": ["_priority_field"],
    "_of_certificate": ["_explain_certificate"],
    "_piece": ["_parse_chunk"],
    "_printable": ["printable"],
    "_refusals": ["_errors"],
    "_start": ["head"],
    "_submitted_or_not": ["_submitted_or_error"],
}

#: Names that a module no longer defines or imports, and where they are now.
RELOCATED = {
    "raftq.__main__.Function": "raftq.functions.Function",
    "raftq.__main__.KIND": "raftq.functions.routing.GENERIC_KIND",
    "raftq.__main__._clients": "raftq.functions.loader._clients",
    "raftq.__main__.define": "raftq.functions.schedules.sync_in_background",
    "raftq._transport.credentials._version": "raftq._transport.tls.file_version",
    "raftq._transport.nodes.address": "raftq._transport.resolver.address",
    "raftq.aio.CONNECT_S": "raftq._transport.connection.CONNECT_S",
    "raftq.aio.GREET_S": "raftq._transport.connection.HANDSHAKE_S",
    "raftq.aio._Streams": "raftq._transport.async_connection.Streams",
    "raftq.aio._connect": "raftq._transport.async_connection.connect",
    "raftq.aio.address": "raftq._transport.resolver.address",
    "raftq.aio.explained": "raftq._transport.tls.explain_tls_error",
    "raftq.aio.with_index": "raftq.group.with_index",
    "raftq.client.Options": "raftq.spec.Options",
    "raftq.client.loan": "raftq.worker.slots.current_loan",
    "raftq.client.with_index": "raftq.group.with_index",
    "raftq.events.Head": "raftq._wire.http11.ResponseHead",
    "raftq.events.ResponseHead": "raftq._wire.http11.ResponseHead",
    "raftq.events.chunks": "raftq._wire.http11.chunks",
    "raftq.events.read_head": "raftq._wire.http11.read_head",
    "raftq.functions.Around": "raftq.worker.middleware.Middleware",
    "raftq.functions.Forbidden": "raftq.errors.Forbidden",
    "raftq.functions.KIND": "raftq.functions.routing.GENERIC_KIND",
    "raftq.functions.NAME_BYTES_MAX": "raftq.functions.naming.NAME_BYTES_MAX",
    "raftq.functions.Options": "raftq.spec.Options",
    "raftq.functions._Around": "raftq.worker.middleware.SyncContext",
    "raftq.functions._awaited": "asyncio.run",
    "raftq.functions._job_name": "raftq.functions.naming.job_name",
    "raftq.functions._run_again_if_failed": "raftq.functions._legacy.retry_if_failed",
    "raftq.functions.calls": "raftq._endpoints",
    "raftq.functions.chained": "raftq.functions.chain.build_chain",
    "raftq.functions.origin_of": "raftq.functions.naming.origin_of",
    "raftq.functions.prefork.child.DYING_S": "raftq.functions.prefork.orphans.EXIT_WAIT_S",
    "raftq.functions.prefork.child.Fail": "raftq.worker.task.Fail",
    "raftq.functions.prefork.child.LEFT_S": "raftq.functions.prefork.orphans.TERM_WAIT_S",
    "raftq.functions.prefork.child.PR_SET_CHILD_SUBREAPER": "raftq.functions.prefork.orphans.PR_SET_CHILD_SUBREAPER",
    "raftq.functions.prefork.child._adopt": "raftq.functions.prefork.orphans.become_subreaper",
    "raftq.functions.prefork.child._helpers": "raftq.functions.prefork.orphans._multiprocessing_helpers",
    "raftq.functions.prefork.child.descendants": "raftq.functions.prefork.watchdog.descendants",
    "raftq.functions.prefork.child.forked": "raftq.worker.signals.fork_callbacks",
    "raftq.functions.prefork.child.now": "raftq._transport.clock.now",
    "raftq.functions.prefork.child.reap": "raftq.functions.prefork.watchdog.reap",
    "raftq.functions.prefork.dispatcher.LENT_MAX": "raftq.worker.slots.LENT_MAX",
    "raftq.functions.prefork.dispatcher.TOO_DEEP": "raftq.worker.slots.TOO_DEEP",
    "raftq.functions.prefork.execution.Lend": "raftq._slot_loan.Lend",
    "raftq.functions.prefork.pool.LENT_MAX": "raftq.worker.slots.LENT_MAX",
    "raftq.functions.prefork.pool.RESULTS_VARIABLE": "raftq.functions.prefork.channel.RESULTS_VARIABLE",
    "raftq.functions.prefork.pool.device_environment": "raftq.worker.gpus.device_environment",
    "raftq.functions.schedules.NotFound": "raftq.errors.NotFound",
    "raftq.functions.schedules.to_json": "raftq._wire.request.to_json",
    "raftq.worker.Fail": "raftq.worker.task.Fail",
    "raftq.worker.Forbidden": "raftq.errors.Forbidden",
    "raftq.worker._handled": "raftq.worker.task.invoke_handler",
    "raftq.worker.event_loop.log": "raftq.worker.log",
    "raftq.worker.lease_keeper.to_json": "raftq._wire.request.to_json",
    "raftq.worker.release_on_exit.Client": "raftq.client.Client",
    "raftq.worker.resources.DETECTION_TIMEOUT_S": "raftq.worker.gpu_hardware.DETECTION_TIMEOUT_S",
    "raftq.worker.resources.DEVICE_VARIABLES": "raftq.worker.gpus.DEVICE_VARIABLES",
    "raftq.worker.resources.device_environment": "raftq.worker.gpus.device_environment",
    "raftq.worker.resources.device_ids": "raftq.worker.gpus.device_ids",
    "raftq.worker.slots.Lend": "raftq._slot_loan.Lend",
    "raftq.worker.slots.Loan": "raftq._slot_loan.SlotLoan",
    "raftq.worker.slots.SlotLoan": "raftq._slot_loan.SlotLoan",
    "raftq.worker.slots.blocking_wait": "raftq._slot_loan.blocking_wait",
    "raftq.worker.slots.default_loan": "raftq._slot_loan.default_loan",
    "raftq.worker.slots.others": "raftq._slot_loan.default_loan",
    "raftq.worker.stop_watcher.Forbidden": "raftq.errors.Forbidden",
    "raftq.worker.stop_watcher.Unauthorized": "raftq.errors.Unauthorized",
    "raftq.worker.task.ELLIPSIS": "raftq.worker.error_text.ELLIPSIS",
    "raftq.worker.task.LEVELS_MAX": "raftq.worker.updates.LEVELS_MAX",
    "raftq.worker.task.LOG_BYTES_MAX": "raftq.worker.updates.LOG_BYTES_MAX",
    "raftq.worker.task.NEWS_BYTES_MAX": "raftq.worker.updates.UPDATE_BYTES_MAX",
    "raftq.worker.task.PACKAGE": "raftq.worker.error_text.PACKAGE",
    "raftq.worker.task.REASON_BYTES_MAX": "raftq.worker.error_text.REASON_BYTES_MAX",
    "raftq.worker.task.UPDATE_BYTES_MAX": "raftq.worker.updates.UPDATE_BYTES_MAX",
    "raftq.worker.task.WorkflowMethods": "raftq.worker.workflow.methods.WorkflowMethods",
    "raftq.worker.task._end": "raftq.worker.error_text.tail",
    "raftq.worker.task._is_too_deep": "raftq.worker.updates._is_too_deep",
    "raftq.worker.task._newest": "raftq.worker.updates._newest",
    "raftq.worker.workflow.legacy.run.ChildCall": "raftq.functions.ChildCall",
    "raftq.worker.workflow.legacy.run.Error": "raftq.worker.workflow.rules.Error",
    "raftq.worker.workflow.legacy.run.FunctionValues": "raftq.functions.values.FunctionValues",
    "raftq.worker.workflow.legacy.run.INVALID_STEP": "raftq.worker.workflow.rules.INVALID_STEP",
    "raftq.worker.workflow.legacy.run.NAME_BYTES_MAX": "raftq.worker.workflow.rules.NAME_BYTES_MAX",
    "raftq.worker.workflow.legacy.run.OUTAGE_ERRORS": "raftq.worker.workflow.rules.OUTAGE_ERRORS",
    "raftq.worker.workflow.legacy.run.PAUSE_S": "raftq.worker.workflow.rules.PAUSE_S",
    "raftq.worker.workflow.legacy.run.Rebuild": "raftq.worker.workflow.rules.Rebuild",
    "raftq.worker.workflow.legacy.run.ResultDiscarded": "raftq.worker.workflow.rules.ResultDiscarded",
    "raftq.worker.workflow.legacy.run.StepType": "raftq.worker.workflow.rules.StepType",
    "raftq.worker.workflow.legacy.run.Stopped": "raftq.worker.workflow.rules.Stopped",
    "raftq.worker.workflow.legacy.run.serialize_spec": "raftq.worker.workflow.rules.serialize_spec",
    "raftq.worker.workflow.legacy.scheduler.SETTLE_ITERATIONS": "raftq.worker.workflow.settling.SETTLE_ITERATIONS",
    "raftq.worker.workflow.rules.ChildCall": "raftq.functions.ChildCall",
    "raftq.worker.workflow.rules.FunctionValues": "raftq.functions.values.FunctionValues",
}

#: The former and current names of methods and attributes, by class.
RENAMED_MEMBERS = {
    "raftq._output.OutputFollower": {"refused": "on_error"},
    "raftq._output.OutputReader": {"taken": "consume", "refused": "on_error", "is_under_way": "is_started"},
    "raftq._transport.credentials.Credentials": {"heard": "warn_of_expiry"},
    "raftq._transport.nodes.NodeSelector": {"out_of_reach": "unreachable_leader", "is_out_of_reach": "is_unreachable"},
    "raftq._transport.retry.RetryState": {"answered": "on_response", "broke": "on_failure"},
    "raftq.client.Client": {"line": "session", "stage": "fake_cluster"},
    "raftq.events.StreamFailover": {"heard": "on_data"},
    "raftq.functions.routing.WorkerDirectory": {"may_know": "may_serve"},
    "raftq.job.JobWaiter": {"explained": "timeout_message", "LOOK_S": "MIN_TIMEOUT_S"},
    "raftq.testing.FakeCluster": {"answer": "respond"},
    "raftq.functions.prefork.execution.Execution": {
        "hear": "read_messages",
        "look_at": "check_at",
        "is_fit": "is_reusable",
        "has_left": "has_exited",
        "look": "check",
    },
    "raftq.functions.prefork.pool.ProcessPool": {"is_worn": "needs_recycling", "start_again": "start_with_retry"},
}


#: The entries of `RENAMED` that apply to each loaded module.
_aliases: dict[str, dict[str, str]] = {}
#: The values that assignments to each former name have replaced.
_overridden: dict[str, list[object]] = {}


def install() -> None:
    """Installs the import hook. Call this function before importing any other module of the package."""
    sys.modules["raftq"].__class__ = _CompatibleModule
    if _Finder not in sys.meta_path:
        sys.meta_path.insert(0, _Finder)


class _CompatibleModule(ModuleType):
    """A module that also accepts its former names, including when `mock.patch` assigns to them."""

    def __getattr__(self, name: str) -> Any:
        current = _current_name(self, name)
        if current != name:
            return getattr(self, current)

        path = f"{self.__name__}.{name}"
        if path in RELOCATED:
            module, _, current = RELOCATED[path].rpartition(".")
            return getattr(importlib.import_module(module), current)
        if path in MOVED_MODULES:
            return importlib.import_module(path)
        raise AttributeError(f"module {self.__name__!r} has no attribute {name!r}")

    def __setattr__(self, name: str, value: object) -> None:
        current = _current_name(self, name)
        if current != name:
            _overridden.setdefault(f"{self.__name__}.{name}", []).append(getattr(self, current))
        super().__setattr__(current, value)

    def __delattr__(self, name: str) -> None:
        # A former name is not in the module's dictionary, so patching tools undo an assignment by deleting the name.
        previous = _overridden.get(f"{self.__name__}.{name}")
        if previous:
            super().__setattr__(_current_name(self, name), previous.pop())
        else:
            super().__delattr__(name)


def _current_name(module: ModuleType, name: str) -> str:
    return _aliases.get(module.__name__, {}).get(name, name)


class _Finder:
    """Finds the modules of this package, by their current or former paths."""

    @staticmethod
    def find_spec(name: str, path: Sequence[str] | None, target: ModuleType | None = None) -> ModuleSpec | None:
        if not name.startswith("raftq."):
            return None
        if name in MOVED_MODULES:
            return ModuleSpec(name, _AliasLoader())

        # The other finders do the search, so that the package still loads from a zip file or a frozen application.
        for finder in sys.meta_path:
            if finder is _Finder or not hasattr(finder, "find_spec"):
                continue
            spec = finder.find_spec(name, path, target)
            if spec is not None:
                if hasattr(spec.loader, "exec_module"):
                    spec.loader = cast("Loader", _ExtendingLoader(spec.loader))
                return spec
        return None


class _AliasLoader(Loader):
    """Loads a former path as an alias of the current module."""

    def exec_module(self, module: ModuleType) -> None:
        sys.modules[module.__name__] = importlib.import_module(MOVED_MODULES[module.__name__])

    def get_code(self, name: str) -> CodeType:
        """Returns the program for `python -m`. A worker that started before an upgrade launches its children this way."""
        source = f"import runpy; runpy.run_module({MOVED_MODULES[name]!r}, run_name='__main__', alter_sys=True)"
        return compile(source, __file__, "exec")


class _ExtendingLoader:
    """Loads a module with its regular loader, and then adds the former names."""

    def __init__(self, loader: Any) -> None:
        self._loader = loader

    def __getattr__(self, name: str) -> Any:
        return getattr(self._loader, name)

    def exec_module(self, module: ModuleType) -> None:
        self._loader.exec_module(module)
        namespace = vars(module)
        _aliases[module.__name__] = {
            former: current
            for former, candidates in RENAMED.items()
            for current in candidates
            if current in namespace and former not in namespace
        }
        module.__class__ = _CompatibleModule
        for path, members in RENAMED_MEMBERS.items():
            module_name, _, class_name = path.rpartition(".")
            if module_name == module.__name__:
                _add_former_members(getattr(module, class_name), members)


def _add_former_members(owner: type, members: dict[str, str]) -> None:
    for former, current in members.items():
        if current in vars(owner):
            setattr(owner, former, vars(owner)[current])
        else:
            setattr(owner, former, _attribute_alias(current))


def _attribute_alias(current: str) -> property:
    return property(attrgetter(current), lambda instance, value: setattr(instance, current, value))

"""The conformance handlers as a command for `raftq worker`.

The arguments are the job's kind and its `args` in JSON. The command starts with SIGTERM blocked.
"""

import json
import os
import signal
import sys
import time

DRIVER_PID = int(os.environ["CONFORMANCE_DRIVER_PID"])
#: raftq doesn't retry a command that exits with this code.
PERMANENT_FAILURE = 126


def emit(event: str, **fields: object) -> None:
    # A short write to a pipe is atomic, so every command can write directly to the driver's standard output.
    with open(f"/proc/{DRIVER_PID}/fd/1", "w") as output:
        output.write(json.dumps({"event": event, "job": int(os.environ["RAFTQ_JOB_ID"]), **fields}) + "\n")


def hold(path: str, *, ignore_signal: bool) -> None:
    while not os.path.exists(path):
        if not ignore_signal and signal.SIGTERM in signal.sigpending():
            emit("interrupted")
            signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGTERM])
        time.sleep(0.01)


def main() -> None:
    kind = sys.argv[1]
    args = json.loads(sys.argv[2])
    emit("started", attempt=int(os.environ["RAFTQ_ATTEMPT"]), lease=int(os.environ["RAFTQ_LEASE"]), pid=os.getpid())

    match kind:
        case "echo":
            with open(os.environ["RAFTQ_RESULT_FILE"], "w") as result:
                json.dump(args, result)
        case "fail":
            print(args["message"], file=sys.stderr)
            sys.exit(PERMANENT_FAILURE if args["permanent"] else 1)
        case "hold" | "block":
            hold(args["path"], ignore_signal=kind == "block")
        case "report":
            print(f"::raftq progress {args['progress']['percent']}%\n::raftq log {args['log']}", flush=True)
            hold(args["path"], ignore_signal=False)
        case "exit":
            os.kill(DRIVER_PID, signal.SIGUSR1)
            signal.pause()
        case _:
            sys.exit(f"cannot run the job: a command has no handler for {kind}")

    emit("ended")


if __name__ == "__main__":
    main()

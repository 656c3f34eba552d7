"""The conformance driver of `raftq worker`, whose jobs run `handler.py`. The only argument is the `raftq` binary."""

import json
import os
import signal
import subprocess
import sys
import threading
from typing import Any

Json = dict[str, Any]

CRASH_STATUS = 70


def emit(message: Json) -> None:
    os.write(sys.stdout.fileno(), json.dumps(message).encode() + b"\n")


def start_worker(request: Json) -> subprocess.Popen[bytes]:
    command = [sys.argv[1], "worker", "--queue", request["queue"], "--slots", str(request["slots"])]
    command += ["--pass-env", "CONFORMANCE_DRIVER_PID"]
    environment = os.environ | {"CONFORMANCE_DRIVER_PID": str(os.getpid())}
    worker = subprocess.Popen(command, env=environment, stdin=subprocess.DEVNULL, stdout=sys.stderr)

    def crash(*_: object) -> None:
        worker.kill()
        os._exit(CRASH_STATUS)

    def report_exit() -> None:
        status = worker.wait()
        error = {"code": "driver_error", "message": f"the worker exited with status {status}"}
        emit({"event": "stopped", "error": error if status else None})
        os._exit(0)

    # The `exit` handler sends this signal.
    signal.signal(signal.SIGUSR1, crash)
    threading.Thread(target=report_exit, daemon=True).start()
    return worker


def main() -> None:
    worker = None
    for line in sys.stdin:
        request = json.loads(line)
        if request["op"] == "work":
            worker = start_worker(request)
        elif request["op"] == "stop" and worker:
            worker.terminate()
        elif request["op"] != "ping":
            sys.exit(f"cannot run the op {request['op']}: the driver supports only ping, work and stop")
        emit({"id": request["id"], "ok": {}})

    if worker:
        worker.kill()


if __name__ == "__main__":
    main()

"""The partial conformance driver of the command line. The only argument is the `raftq` binary."""

import json
import os
import subprocess
import sys
import threading
from typing import Any

Json = dict[str, Any]

output_lock = threading.Lock()


class CommandError(Exception):
    """A command failed with the error object in `args[0]`."""


def run(*arguments: object, timeout_ms: object = os.environ["CONFORMANCE_TIMEOUT_MS"]) -> Json:
    command = [sys.argv[1], "--json", "--timeout", f"{timeout_ms}ms", *map(str, arguments)]
    result = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    if result.returncode != 0:
        raise CommandError(json.loads(result.stderr.splitlines()[-1])["error"])
    return dict(json.loads(result.stdout))


def call(request: Json) -> Json:
    match request["op"]:
        case "submit":
            job = request["job"]
            submitted = run("submit", "--queue", job["queue"], "--kind", job["kind"], "--args", json.dumps(job["args"]))
            return {"job": submitted["id"], "existed": submitted["existed"]}
        case "get":
            return {"status": run("show", request["job"])["status"]}
        case "wait":
            run("wait", request["job"], timeout_ms=request["timeout_ms"])
            return {"result": None}
    raise CommandError({"code": "unsupported", "message": f"the driver lacks the op {request['op']}"})


def respond(request: Json) -> None:
    try:
        response = {"ok": call(request)}
    except CommandError as failure:
        error = failure.args[0]
        if error["code"] == "protocol":
            error = error | {"code": "unexpected_response"}
        response = {"error": error}
    except (ValueError, LookupError) as failure:
        response = {"error": {"code": "driver_error", "message": repr(failure)}}

    with output_lock:
        print(json.dumps({"id": request["id"], **response}), flush=True)


if __name__ == "__main__":
    for line in sys.stdin:
        threading.Thread(target=respond, args=(json.loads(line),), daemon=True).start()

"""An application behaves the same with the production guide's roles as with an administrator's token."""

import json
import random
import subprocess
import sys
import uuid

from chaos.promises import Promise
from runner.clients import find_clients
from runner.polling import PATIENCE_S, until

FUNCTIONS = ["resize", "mail", "bill", "export"]


def module(queue, functions):
    definitions = [f"@client.task({name!r}, queue={queue!r})\ndef {name}(): pass\n" for name in functions]
    return "import raftq\nclient = raftq.Client()\n" + "".join(definitions)


def call_during_deploy(node, directory, deployed, calls, web_token, worker_token):
    """The web process already has all functions. Returns those whose calls the older worker has claimed."""
    queue = f"q{uuid.uuid4().hex[:8]}"
    (directory / f"{queue}.py").write_text(module(queue, deployed))

    def python(token_file, *arguments):
        environment = node.client_environment(token_file) | {"PYTHONPATH": str(find_clients()["python"].directory / "src")}
        return {"args": [sys.executable, *arguments], "cwd": directory, "env": environment}

    # The same calls are made before the worker starts, and while it runs.
    script = module(queue, FUNCTIONS) + f"print([function.delay().id for function in [{', '.join(calls)}]])\n"
    jobs = json.loads(subprocess.check_output(**python(web_token, "-c", script)))

    # With one slot, the worker has passed all other calls when it finishes the last one.
    script += f"{deployed[0]}.delay().get({PATIENCE_S})"
    with subprocess.Popen(**python(worker_token, "-m", "raftq", "worker", queue, "--slots", "1")) as worker:
        try:
            until("the worker to register", lambda: queue in json.dumps(node.request("GET", "/v1/workers")))
            jobs += json.loads(subprocess.check_output(**python(web_token, "-c", script)))
        finally:
            worker.terminate()

    return sorted({name for name, job in zip(calls * 2, jobs, strict=True) if node.request("GET", f"/v1/jobs/{job}")["attempts"]})


def test_calls_with_narrow_roles_reach_same_workers(node, verdict, seed, tmp_path):
    choices = random.Random(seed)
    deployed = choices.sample(FUNCTIONS, choices.randint(1, len(FUNCTIONS) - 1))
    calls = choices.sample(FUNCTIONS, len(FUNCTIONS))
    tokens = {
        "claimed as an administrator": (node.admin_token_file, node.admin_token_file),
        "claimed with narrow roles": (node.token_file("web", "submit"), node.token_file("worker", "work,submit")),
    }

    outcomes = {way: call_during_deploy(node, tmp_path, deployed, calls, *files) for way, files in tokens.items()}
    verdict.compare(Promise.FUNCTION_ROUTING, {"deployed": sorted(deployed), **outcomes}, f"calls: {calls}")

"""Shell commands and schedules that wait in a paused queue of the pool.

Each succeeds only with the shell options and the checks of its release. tests/cluster/upgrade/released.rs runs them.
"""

from __future__ import annotations

from .cluster import Cluster

QUEUE = "shell"
COMMANDS = {
    "shell-failure": ["--shell", "false; echo done"],
    "shell-pipe": ["--shell", "false | true; echo done"],
    "shell-unset": ["--shell", 'echo "done$UNSET"'],
    "shell-directory": ["--shell", "cd /no/such/directory; echo done"],
    "shell-background": ["--shell", "sh -c 'sleep 600 >/dev/null 2>&1 &'; echo done"],
    "shell-venv": ["--env", "VIRTUAL_ENV=/srv/venv", "--shell", 'case "$PATH" in /srv/venv*) ;; *) echo done ;; esac'],
    "shell-output": ["--group", QUEUE, "--key", "output", "--output", "/srv/never-written", "--shell", "echo done"],
}


def record(cluster: Cluster) -> None:
    cluster.put(f"/v1/queues/{QUEUE}", paused=True)
    cluster.put("/v1/pool", queues=[*cluster.get("/v1/pool")["queues"], QUEUE])
    for name, arguments in COMMANDS.items():
        cluster.cli("submit", "--queue", QUEUE, "--name", name, *arguments)
        if "--key" not in arguments:
            cluster.cli("schedule", "create", name, "--every", "500d", "--queue", QUEUE, *arguments)

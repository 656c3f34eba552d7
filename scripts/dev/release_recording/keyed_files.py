"""Keyed jobs with inputs and outputs. tests/cluster/upgrade/keyed_files.rs recreates their files, and submits them again."""

from __future__ import annotations

import json
import os
import pathlib
from typing import Any

from .cluster import ENVIRONMENT, FORMED, Cluster, fixed_directory

#: The jobs and their records have absolute paths.
DIRECTORY = pathlib.Path("/tmp/raftq-keyed-files")
SCRIPT_MODE = 0o755
STEPS = [
    {"as": "index", "groups": ["steps"], "shell": "ls data > index.txt", "inputs": ["data"], "outputs": ["index.txt"]},
    {
        "as": "count",
        "groups": ["steps"],
        "shell": "mkdir -p counts; awk -f bin/count.awk index.txt > counts/all.txt",
        "depends": [["@index", ["success"]]],
        "inputs": ["index.txt"],
        "outputs": ["counts/"],
    },
]
FILES = {
    "bin/fit.sh": '#!/bin/sh\nmkdir -p fits && wc -l < "data/$1.csv" > "fits/$1.txt"\n',
    "bin/greet.sh": '#!/bin/sh\necho "$GREETING"\n',
    "bin/library.sh": "#!/bin/sh\nVERSION=1\n",
    "bin/count.awk": "END { print NR }\n",
    "data/a.csv": "1\n",
    "data/b.csv": "1\n2\n",
    "samples.csv": "sample\na\nb\n",
    "settings.env": "GREETING=hello\n",
    "steps.jsonl": "".join(json.dumps(line) + "\n" for line in STEPS),
}
#: The options and the command of each submission. No worker serves the queue `later-fits`.
SUBMISSIONS = {
    "fits": (
        "-g fits --key sample --table samples.csv --input data/{sample}.csv --output fits/{sample}.txt -- bin/fit.sh {sample}",
    ),
    "merge": (
        "-g merge --key merge --depends group:fits:success --stdout merged.txt --output merged.txt --shell",
        "cat fits/*.txt",
    ),
    "steps": ("--key as --file steps.jsonl",),
    "launcher": ("-g tools --key launcher --env-file settings.env --stdout logs/greet.log -- env nice sh bin/greet.sh",),
    "stdin": ("-g tools --key stdin --stdin-file data/b.csv --output sorted.txt --shell", "sort -r > sorted.txt"),
    "sourced": ("-g tools --key sourced --shell", '. ./bin/library.sh; echo "`cat bin/greet.sh | sh`$VERSION"'),
    "waiting": ("-q later-fits -g later --key sample --table samples.csv --output later/{sample}.txt -- bin/fit.sh {sample}",),
}


def submit(cluster: Cluster) -> dict[str, Any]:
    """Returns the submissions with the IDs of their jobs, and all files with their times on the cluster's clock."""
    with fixed_directory(DIRECTORY):
        for name, text in FILES.items():
            path = DIRECTORY / name
            path.parent.mkdir(exist_ok=True)
            path.write_text(text)
            if text.startswith("#!"):
                path.chmod(SCRIPT_MODE)
            os.utime(path, (FORMED.timestamp(), FORMED.timestamp()))

        submissions = {}
        for name, (options, *command) in SUBMISSIONS.items():
            arguments = [*options.split(), *command]
            jobs = [int(job) for job in cluster.cli("submit", *arguments, directory=DIRECTORY).split()]
            for job in jobs:
                cluster.wait(job, "queued" if name == "waiting" else "success")
            submissions[name] = {"arguments": arguments, "jobs": jobs}

        files = {str(path.relative_to(DIRECTORY)): describe(cluster, path) for path in DIRECTORY.rglob("*") if path.is_file()}
    return {"directory": str(DIRECTORY), "environment": ENVIRONMENT, "files": files, "submissions": submissions}


def describe(cluster: Cluster, path: pathlib.Path) -> dict[str, Any]:
    status = path.stat()
    offset_ms = 0 if str(path.relative_to(DIRECTORY)) in FILES else cluster.wall_offset_ms
    return {"text": path.read_text(), "mode": status.st_mode & 0o777, "modified_ms": round(status.st_mtime * 1000) + offset_ms}

"""A standard generator produces a working client from the OpenAPI specification."""

from __future__ import annotations

import compileall
import importlib
import json
import pathlib
import subprocess
import sys
from typing import Any

import pytest
from contract import exchange
from local_cluster import ROOT, Cluster
from package import run

# The name that the manual uses.
PACKAGE = "raftq_api"


@pytest.fixture(scope="module")
def generated(cluster: Cluster, tmp_path_factory: pytest.TempPathFactory) -> pathlib.Path:
    """Generates the client, and returns the directory that contains the package."""
    tmp_path = tmp_path_factory.mktemp("generated")
    (tmp_path / "openapi.json").write_text(json.dumps(exchange(cluster.addresses[1], "GET", "/v1/openapi.json").body))
    # By default, the generator runs an external formatter.
    (tmp_path / "config.yml").write_text("post_hooks: []\n")
    command = [sys.executable, "-m", "openapi_python_client", "generate", "--meta", "none", "--fail-on-warning"]
    arguments = ["--path", "openapi.json", "--config", "config.yml", "--output-path", PACKAGE]
    process = subprocess.run([*command, *arguments], cwd=tmp_path, capture_output=True, text=True, check=False)
    assert process.returncode == 0, process.stdout + process.stderr
    assert compileall.compile_dir(tmp_path / PACKAGE, quiet=1)
    return tmp_path


def test_program_of_the_manual_runs(cluster: Cluster, generated: pathlib.Path) -> None:
    _, section = (ROOT / "docs/clients/http.md").read_text().split("## Generate a client from OpenAPI\n")
    program = section.split("```python\n")[1].split("```")[0].replace("127.0.0.1:7401", cluster.addresses[1])
    assert run(sys.executable, "-c", program, cwd=generated) == "succeeded\n"


def test_generated_client_works_for_a_worker(
    cluster: Cluster, generated: pathlib.Path, queue: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.syspath_prepend(generated)
    models: Any = importlib.import_module(f"{PACKAGE}.models")
    follower = next(node for node in cluster.addresses if node != cluster.leader())
    client = importlib.import_module(PACKAGE).Client(f"http://{cluster.addresses[follower]}", follow_redirects=True)

    def call(name: str, *path: object, **fields: Any) -> Any:
        return importlib.import_module(f"{PACKAGE}.api.{name}").sync(*path, client=client, **fields)

    submitted = call("jobs.submit_jobs", body=models.Spec(queue=queue, body="to ann"), idempotency_key="generated/2")
    job = submitted.results[0].id
    claim = models.Claim(worker=models.Claimer(id="generated"), queues=[queue], start=True)
    grant = call("workers.claim", body=claim).jobs[0]
    assert grant.job.id == job
    assert grant.op.body == "to ann"

    finish = models.LeaseItem(job=job, lease=grant.lease, do=models.LeaseItemDo.FINISH, outcome=models.LeaseItemOutcome.SUCCESS)
    assert call("workers.update_leases", body=models.Leases(items=[finish])).results[0].ok
    assert call("jobs.wait_job", job).job.status == models.Status.SUCCESS
    assert [listed.id for listed in call("jobs.list_jobs", queue=queue).jobs] == [job]
    assert call("jobs.read_stdout", job) == ""

    rejection = call("jobs.cancel_job", job)
    assert rejection.error.code == "finished"
    assert rejection.error.details.status == models.Status.SUCCESS

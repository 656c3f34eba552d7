"""Every field of a spec has a rule for continuations, and successors lose no signal and hide no failure."""

import pytest

from chaos.harness.terminal import finish

#: Values other than the defaults, for the fields that every continuation keeps.
KEPT = {
    "comment": "a comment",
    "groups": ["accounts"],
    "index": 7,
    "keep_output": True,
    "lease_ms": 123_000,
    "limits": ["ledger:100"],
    "lost_limit": 9,
    "max_fails": 50,
    "meta": {"customer": "ann"},
    "name": "ann",
    "on_failure": "error",
    "on_failure_run": "true",
    "params": {"bank": "north"},
    "priority": 5,
    "rerun_on_loss": False,
    "tenant": "north",
    "unique": "account-ann",
}
KEPT_FOR_SAME_KIND = {
    "backoff": {"base_ms": 7, "cap_ms": 70},
    "grace_s": 17,
    "needs": {"ram_mb": 3},
    "needs_override": 2,
    "no_retry_after_ms": 99_000,
    "resource_group": "accounts",
    "resources": {"license": 1},
    "retries": 6,
    "timeout_s": 1000,
}
#: These describe the ops, or one submission.
NOT_KEPT = {
    *("args", "argv", "body", "cwd", "env", "env_file", "kind", "max_ram_mb", "ops", "run_as", "shell", "sleep"),
    *("credential", "stderr_file", "stdin_file", "stdout_file"),
    *("as", "delay_ms", "depends", "expire_ms", "later_expire_ms", "on_conflict", "reason", "run_at_ms", "unique_until"),
}
WAIT = {"name": "turn", "type": "signal", "signal": "turn"}


def claim(terminal):
    request = terminal.claim(1, kinds=["account"], steps=True, step_outcomes=True, undo=True, named_resources={"license": 1})
    del request["lease_ms"]
    (grant,) = terminal.worker_api.call("POST", "/v1/claim", request)["jobs"]
    return grant


def send(terminal, item):
    (result,) = terminal.worker_api.call("POST", "/v1/leases", {"items": [item]})["results"]
    assert result["ok"], result


def account(terminal, **fields):
    return {"queue": terminal.name, "kind": "account", "args": 0, **fields}


def continue_as(terminal, first, spec):
    """Returns the views of the job and of its continuation."""
    before = terminal.api.get(f"/v1/jobs/{first}")
    send(terminal, finish(claim(terminal), outcome="success", continue_as=spec))
    return before, terminal.api.get(f"/v1/jobs/{terminal.api.get(f'/v1/jobs/{first}')['continued_as']}")


def test_every_field_of_a_spec_has_a_rule_for_continuations(terminal):
    fields = terminal.api.get("/v1/openapi.json")["components"]["schemas"]["Spec"]["properties"]
    # A job's view lacks the environment and the failure job, and every job of these tests has a queue.
    assert set(fields) == {*KEPT, *KEPT_FOR_SAME_KIND, *NOT_KEPT, "environment", "on_failure_job", "queue"}


@pytest.mark.parametrize("kind", ["account", "statement"])
def test_continuation_keeps_options_of_its_submitter(terminal, kind):
    (plain,) = terminal.api.submit([{"queue": f"{terminal.name}-plain", "kind": kind, "args": 0}])
    defaults = terminal.api.get(f"/v1/jobs/{plain}")
    (first,) = terminal.api.submit([account(terminal, **KEPT | {"unique": terminal.name}, **KEPT_FOR_SAME_KIND)])
    before, after = continue_as(terminal, first, {"kind": kind, "args": 1})

    assert [field for field in {*KEPT, *KEPT_FOR_SAME_KIND} if before.get(field) == defaults.get(field)] == []
    expected = {field: before[field] for field in KEPT}
    expected |= {field: (before if kind == "account" else defaults).get(field) for field in KEPT_FOR_SAME_KIND}
    assert {field: after.get(field) for field in expected} == expected
    assert (after["queue"] == terminal.name) == (kind == "account")


def test_continuation_applies_stated_option_even_if_it_is_the_default(terminal):
    (first,) = terminal.api.submit([account(terminal, retries=6, lost_limit=9)])
    _, after = continue_as(terminal, first, account(terminal, retries=0))
    assert after["retries"] == 0
    assert after["lost_limit"] == 9


def test_failures_of_first_job_include_its_continuation(node, terminal):
    (first,) = terminal.api.submit([account(terminal)])
    continue_as(terminal, first, account(terminal))
    send(terminal, finish(claim(terminal), outcome="failure", fail_reason="error", error="overdrawn"))
    assert "overdrawn" in node.administer("failures", str(first))


def test_signal_with_spec_during_undo_starts_successor(terminal):
    (first,) = terminal.api.submit([account(terminal, unique=terminal.name)])
    grant = claim(terminal)
    send(terminal, finish(grant, do="record", steps=[{"name": "open", "type": "run"}], undos=["open"]))
    send(terminal, finish(grant, do="suspend", steps=[WAIT]))
    terminal.api.call("POST", f"/v1/jobs/{first}/cancel", {})
    grant = claim(terminal)
    send(terminal, finish(grant, do="record", steps=[{"name": "undo(open)", "type": "run"}]))

    terminal.api.call("POST", "/v1/signals", {"unique": terminal.name, "name": "turn", "value": 1, "job": account(terminal)})
    send(terminal, finish(grant, outcome="success"))
    view = terminal.api.get(f"/v1/jobs/{first}")
    assert view["status"] == "canceled"
    assert view["successor"] == claim(terminal)["job"]["id"]

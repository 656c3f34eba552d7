"""What a worker states about itself and about its failures."""

from runner.markers import function_workers
from runner.messages import Request, is_offer
from runner.polling import until
from runner.scenario import Scenario

SUMMARY_BYTES_MAX = 1000


def is_declaration(request: Request) -> bool:
    return request.method == "PUT" and request.path.startswith("/v1/workers/") and "kinds" in request.json and request.succeeded


@function_workers
def test_registration_declares_queues_and_kinds_of_claims(scenario: Scenario) -> None:
    scenario.idle_worker()
    declaration = until("a declaration", lambda: scenario.proxy.requests(is_declaration))[-1].json
    claim = scenario.proxy.requests(is_offer)[-1].json
    assert declaration["queues"] == claim["queues"] == [scenario.queue]
    assert sorted(declaration["kinds"]) == sorted(claim["kinds"])


@function_workers
def test_summary_of_multiline_chained_and_grouped_errors_has_their_messages(scenario: Scenario) -> None:
    errors = [
        {"message": "no such table: users\nsee the manual"},
        {"message": "cannot send the mail", "cause": "connection refused"},
        {"message": "both addresses failed", "members": ["first is down", "second is full"]},
        {"message": "é" * 2000},
    ]
    jobs = scenario.enqueue_all([scenario.spec("fail", error | {"permanent": False}) for error in errors])

    scenario.worker()
    summaries = [scenario.finished_job(job_id)["ops"][0]["history"][-1]["summary"] for job_id in jobs]
    multiline, chained, grouped, long = summaries

    assert "no such table: users see the manual" in multiline
    assert "cannot send the mail" in chained
    assert chained.count("connection refused") == 1
    assert "first is down; " in grouped
    assert "second is full" in grouped
    assert "é" * 400 in long

    reported = [call["summary"] for call in scenario.proxy.lease_calls("finish")]
    assert all("\n" not in summary and len(summary.encode()) <= SUMMARY_BYTES_MAX for summary in reported)

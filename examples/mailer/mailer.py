#!/usr/bin/env python3
"""A mailer for several tenants that share one rate-limited mail provider.

A worker imports this module to run `send_mail`. As a program, the module submits the mail and waits for the delivery.
"""

import os

import raftq

QUEUE = os.environ.get("MAIL_QUEUE", "mail")
PROVIDER_LIMIT = "example-smtp"

client = raftq.Client()


class ThrottledError(Exception):
    """The provider responded with HTTP 429."""


def deliver(address: str, attempt: int) -> None:
    """Simulates a provider that throttles one request."""
    if address == "user4@acme.example" and attempt == 1:
        raise ThrottledError


# The rate applies across all tenants and workers.
@client.task(queue=QUEUE, limits=[f"{PROVIDER_LIMIT}:5/s"], retries=3)
def send_mail(address: str) -> None:
    task = raftq.current_task()
    try:
        deliver(address, task.attempt)
    except ThrottledError:
        # This uses no retry, and also delays the other jobs that would call the provider.
        print(f"{task.tenant}: throttled on {address}", flush=True)
        raise raftq.Snooze(1, delay_limit=PROVIDER_LIMIT) from None
    print(f"{task.tenant}: sent to {address}", flush=True)


def main() -> None:
    # In a fair queue, tenants take turns, so the newsletter doesn't delay the receipts that are submitted after it.
    client.set_queue(QUEUE, fair=True)
    newsletter = [send_mail.using(tenant="acme").spec(f"user{number}@acme.example") for number in range(1, 7)]
    receipts = [send_mail.using(tenant="globex").spec(f"user{number}@globex.example") for number in range(1, 3)]
    for job in client.submit_all(newsletter + receipts):
        job.wait()


if __name__ == "__main__":
    main()

"""A pydantic model arrives equal to the original, or its sender is warned."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterator
from typing import Any, Optional
from uuid import UUID, uuid4

import pydantic
import pytest

import raftq
from raftq._codec.unset_fields import warn_once


class Patch(pydantic.BaseModel):
    name: Optional[str] = None  # noqa: UP045  Python 3.9 can't evaluate `|`.
    email: Optional[str] = None  # noqa: UP045


class AdminPatch(Patch):
    role: str


class Update(pydantic.BaseModel):
    id: UUID = pydantic.Field(default_factory=uuid4)
    tags: list[str] = []
    patches: dict[int, list[Patch]] = {}
    note: str = pydantic.Field(default="", exclude=True)


@pytest.fixture
def client() -> Iterator[raftq.Client]:
    warn_once.cache_clear()
    client = raftq.Client("127.0.0.1:1")
    with client.testing():
        yield client


def deliver(client: raftq.Client, update: Update, **options: Any) -> Update:
    """Returns the argument as the function receives it."""
    received: list[Update] = []

    @client.task("receive")
    def receive(update: Update) -> None:
        received.append(update)

    receive.using(**options).delay(update).get()
    return received[0]


def changes(patch: Patch) -> dict[str, Any]:
    return patch.model_dump(exclude_unset=True)


def test_keyword_argument_keeps_unset_fields(client: raftq.Client) -> None:
    assert client.task(changes).delay(patch=Patch(name="new")).get() == {"name": "new"}


def test_nested_models_keep_unset_fields(client: raftq.Client, caplog: pytest.LogCaptureFixture) -> None:
    received = deliver(client, Update(patches={7: [Patch(name="new"), Patch(email=None)]}))

    assert received.model_dump(exclude_unset=True) == {"patches": {7: [{"name": "new"}, {"email": None}]}}
    assert caplog.messages == []


def test_generated_and_mutated_defaults_arrive_unset_with_their_values(client: raftq.Client) -> None:
    update = Update()
    update.tags.append("urgent")

    received = deliver(client, update)

    assert received == update
    assert received.model_fields_set == set()


def test_derived_key_covers_all_fields_as_in_releases(client: raftq.Client) -> None:
    released_form = json.dumps(["changes", [{"email": None, "name": "new"}], {}])

    spec = client.task("changes", unique_call=True)(changes).spec(Patch(name="new"))

    assert spec["unique"] == hashlib.sha256(released_form.encode()).hexdigest()


@pytest.mark.parametrize(
    ("update", "field"), [(Update(note="lost"), "note"), (Update(patches={7: [AdminPatch(role="owner")]}), "patches")]
)
def test_data_missing_from_json_form_warns(
    client: raftq.Client, caplog: pytest.LogCaptureFixture, update: Update, field: str
) -> None:
    deliver(client, update)

    assert caplog.messages == [f"the model Update will not arrive unchanged: its JSON form doesn't preserve {field}"]


def test_unset_fields_with_idempotency_key_warn(client: raftq.Client, caplog: pytest.LogCaptureFixture) -> None:
    deliver(client, Update(), idempotency_key="once")

    assert "with an idempotency key, all of its fields count as set" in caplog.text


def test_unset_fields_in_plain_payload_warn_once(client: raftq.Client, caplog: pytest.LogCaptureFixture) -> None:
    function = client.task(kind="patch")(changes)

    function.spec(Patch())
    spec = function.spec(Patch(name="new"))

    assert spec["args"] == {"name": "new", "email": None}
    assert caplog.text.count("as the payload of a plain kind") == 1


def test_unset_fields_in_result_warn(client: raftq.Client, caplog: pytest.LogCaptureFixture) -> None:
    @client.task
    def create() -> Patch:
        return Patch(name="new")

    assert create.delay().get().name == "new"
    assert "as a result" in caplog.text

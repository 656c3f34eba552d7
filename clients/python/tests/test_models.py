"""A pydantic model arrives equal to the original, or its sender raises `TypeError`."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterator
from typing import Any, Optional
from uuid import UUID, uuid4

import pydantic
import pytest

import raftq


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


def test_nested_models_keep_unset_fields(client: raftq.Client) -> None:
    received = deliver(client, Update(patches={7: [Patch(name="new"), Patch(email=None)]}))

    assert received.model_dump(exclude_unset=True) == {"patches": {7: [{"name": "new"}, {"email": None}]}}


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
    ("update", "path"), [(Update(note="lost"), "note"), (Update(patches={7: [AdminPatch(role="owner")]}), r"patches\[7\]\[0\]")]
)
def test_data_missing_from_json_form_is_rejected(client: raftq.Client, update: Update, path: str) -> None:
    with pytest.raises(TypeError, match=f"{path}: Update would not arrive equal"):
        deliver(client, update)


def test_call_with_idempotency_key_keeps_unset_fields(client: raftq.Client) -> None:
    assert deliver(client, Update(tags=[]), idempotency_key="once").model_fields_set == {"tags"}


def test_payload_of_plain_kind_has_all_fields(client: raftq.Client) -> None:
    assert client.task(kind="patch")(changes).spec(Patch(name="new"))["args"] == {"name": "new", "email": None}


def test_result_with_unset_fields_arrives_equal(client: raftq.Client) -> None:
    @client.task
    def create() -> Patch:
        return Patch(name="new")

    assert create.delay().get() == Patch(name="new")


def test_rejected_model_in_list_is_named_by_position(client: raftq.Client) -> None:
    @client.task
    def apply(updates: list[Update]) -> None: ...

    with pytest.raises(TypeError, match=r"\[1\]\.note: "):
        apply.delay([Update(), Update(note="lost")])

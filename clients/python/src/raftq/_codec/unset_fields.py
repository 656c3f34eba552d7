"""Carries which fields of pydantic models are unset, next to JSON forms that contain every field.

Omitting those fields instead would change derived unique keys, and the worker would compute its own defaults, such as a new UUID.
"""

from __future__ import annotations

import functools
import logging
from collections.abc import Iterator
from typing import Any

from .parts import is_model, walk

log = logging.getLogger("raftq")

#: The paths of models, by the comma-separated names of their unset fields. The models in a long list usually share those names.
UnsetFields = dict[str, list[str]]


def collect(value: Any) -> UnsetFields:
    paths: UnsetFields = {}
    for path, model in _models(value):
        if names := _unset_names(model):
            paths.setdefault(",".join(names), []).append(path)

    # The order of a set differs between processes.
    return {names: sorted(paths[names]) for names in sorted(paths)}


def restore(rebuilt: Any, unset: UnsetFields) -> None:
    names_by_path = {path: names.split(",") for names, paths in unset.items() for path in paths}
    for path, model in _models(rebuilt):
        model.model_fields_set.difference_update(names_by_path.get(path, ()))


def warn_if_any(value: Any, role: str) -> None:
    """Warns of the unset fields of a value whose released format has no place for them."""
    for _, model in _models(value):
        if _unset_names(model):
            warn_once(type(model).__qualname__, f"as {role}, all of its fields count as set; if that matters, send a dictionary")


@functools.lru_cache(1024)
def warn_once(model: str, difference: str) -> None:
    log.warning("the model %s will not arrive unchanged: %s", model, difference)


def _models(value: Any) -> Iterator[tuple[str, Any]]:
    return ((path, part) for path, part in walk(value) if is_model(type(part)))


def _unset_names(model: Any) -> list[str]:
    return [name for name in type(model).model_fields if name not in model.model_fields_set]

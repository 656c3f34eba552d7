"""Carries which fields of pydantic models are unset, next to JSON forms that contain every field.

Omitting those fields instead would change derived unique keys, and the worker would compute its own defaults, such as a new UUID.
"""

from __future__ import annotations

from typing import Any

from .parts import is_model, parts_of
from .plain import LEAVES

#: The paths of models, by the comma-separated names of their unset fields. The models in a long list usually share those names.
UnsetFields = dict[str, list[str]]


def collect(value: Any) -> UnsetFields:
    groups: dict[tuple[Any, frozenset[str]], list[str]] = {}
    for path, model in _models(value).items():
        groups.setdefault((type(model), frozenset(model.__pydantic_fields_set__)), []).append(path)

    paths: UnsetFields = {}
    for (kind, set_names), group in groups.items():
        if names := ",".join(name for name in kind.model_fields if name not in set_names):
            paths.setdefault(names, []).extend(group)

    # The order of a set differs between processes.
    return {names: sorted(paths[names]) for names in sorted(paths)}


def restore(rebuilt: Any, unset: UnsetFields) -> None:
    names_by_path = {path: names.split(",") for names, paths in unset.items() for path in paths}
    for path, model in _models(rebuilt).items():
        model.model_fields_set.difference_update(names_by_path.get(path, ()))


def _models(value: Any) -> dict[str, Any]:
    """Returns the models inside a value by their paths."""
    models: dict[str, Any] = {}
    ancestors: set[int] = set()
    leaves: set[type] = set(LEAVES)

    def visit(part: Any, path: str) -> None:
        parts = parts_of(type(part))
        if parts is None:
            leaves.add(type(part))
        elif id(part) not in ancestors:  # A field that is excluded from the JSON form can refer back to its owner.
            if is_model(type(part)):
                models[path] = part
            ancestors.add(id(part))
            for key, inner in parts(part):
                if type(inner) not in leaves:
                    visit(inner, f"{path}/{key}")
            ancestors.remove(id(part))

    visit(value, "")
    return models

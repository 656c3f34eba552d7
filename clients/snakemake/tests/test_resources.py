"""The translation of a rule's resources."""

import pytest

from snakemake_executor_plugin_raftq.resources import ResourceError, named_resources_of, needs_of


def test_needs_with_standard_resources_converts_units() -> None:
    assert needs_of(2, {"mem_mb": 99.5, "runtime": 2, "disk_mb": 1000}) == {"cores": 2, "ram_mb": 100, "time_s": 120}


@pytest.mark.parametrize("resources", [{}, {"gpu": 0, "gres": "scratch:1"}, {"gpu": "0"}, {"gres": "gpu:0"}])
def test_named_resources_without_gpus_are_empty(resources: dict[str, object]) -> None:
    assert named_resources_of(resources) == {}


@pytest.mark.parametrize(
    ("resources", "count"),
    [
        ({"gpu": 1}, 1),
        ({"gpu": "a100:2"}, 2),
        ({"gpus": "0.5"}, 0.5),
        ({"nvidia_gpu": 2, "gpu": 2}, 2),
        ({"gres": "ssd:1,gpu"}, 1),
        ({"gres": "gpu:a100"}, 1),
        ({"gres": "gpu:a100:2,gpu:v100:1"}, 3),
    ],
)
def test_named_resources_with_gpus_have_their_count(resources: dict[str, object], count: float) -> None:
    assert named_resources_of(resources) == {"gpu": count}


@pytest.mark.parametrize("resources", [{"gpu": "many"}, {"gpu": -1}, {"gpu": 1.5}, {"gres": "gpu:a100:x"}])
def test_named_resources_with_invalid_gpus_are_rejected(resources: dict[str, object]) -> None:
    with pytest.raises(ResourceError, match="expected a whole number of GPUs"):
        named_resources_of(resources)


@pytest.mark.parametrize("value", ["plenty", -1])
def test_needs_with_invalid_memory_is_rejected(value: object) -> None:
    with pytest.raises(ResourceError, match="invalid mem_mb"):
        needs_of(1, {"mem_mb": value})

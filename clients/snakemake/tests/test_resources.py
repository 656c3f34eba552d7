"""The translation of a rule's resources."""

import pytest

from snakemake_executor_plugin_raftq.resources import ResourceError, needs_of


def test_needs_with_standard_resources_converts_units() -> None:
    assert needs_of(2, {"mem_mb": 99.5, "runtime": 2, "disk_mb": 1000}) == {"cores": 2, "ram_mb": 100, "time_s": 120}


def test_needs_with_zero_gpus_is_accepted() -> None:
    assert needs_of(1, {"gpu": 0, "gres": "scratch:1"}) == {"cores": 1}


@pytest.mark.parametrize("resources", [{"gpu": 1}, {"gpu": "a100:2"}, {"gpus": 2}, {"nvidia_gpu": 1}, {"gres": "ssd:1,gpu:1"}])
def test_needs_with_gpus_is_rejected(resources: dict[str, object]) -> None:
    with pytest.raises(ResourceError, match="requests GPUs"):
        needs_of(1, resources)


@pytest.mark.parametrize("value", ["plenty", -1])
def test_needs_with_invalid_memory_is_rejected(value: object) -> None:
    with pytest.raises(ResourceError, match="invalid mem_mb"):
        needs_of(1, {"mem_mb": value})

"""The translation of a job's priority, wildcards and log files."""

import json
from types import SimpleNamespace

from snakemake_executor_plugin_raftq.labels import META_BYTES_MAX, meta_of


def test_meta_of_large_group_is_shortened_to_fit() -> None:
    targets = [SimpleNamespace(rulename="map", wildcards_dict={"sample": str(number)}) for number in range(5000)]
    meta = meta_of(SimpleNamespace(get_target_spec=lambda: targets, is_group=lambda: True, log=["map.log"] * 5000))
    assert len(json.dumps(meta)) <= META_BYTES_MAX
    assert meta["jobs"][0] == {"rule": "map", "wildcards": {"sample": "0"}}
    assert meta["log"][0] == "map.log"
    assert meta["truncated"] is True

"""Runs the table of cases in the GPU reference against a simulated driver, as the tests of `raftq worker` do."""

from __future__ import annotations

import os
import pathlib
from itertools import dropwhile, takewhile

import pytest

from raftq.worker import gpu_hardware
from raftq.worker.gpus import device_ids, restricted_environment

PAGE = pathlib.Path(__file__).parents[3] / "docs/reference/gpu-devices.md"
NAMES = {
    "CUDA": "CUDA_VISIBLE_DEVICES",
    "HIP": "HIP_VISIBLE_DEVICES",
    "ROCR": "ROCR_VISIBLE_DEVICES",
    "ORDER": "CUDA_DEVICE_ORDER",
}


def cases() -> list[str]:
    lines = dropwhile(lambda line: not line.startswith("| Machine |"), PAGE.read_text().replace("`", "").splitlines())
    rows = list(takewhile(bool, lines))[2:]
    assert len(rows) > 20
    return rows


def variables(cell: str) -> dict[str, str]:
    return {NAMES[short]: value for short, value in (pair.split("=") for pair in cell.split())}


def install_driver(machine: str, root: pathlib.Path) -> None:
    cards = [f"GPU {index}: A100 (UUID: GPU-a{index})" for index in range(4)]
    if machine == "MIG":
        cards[1:1] = ["  MIG 3g Device 0: (UUID: MIG-x)", "  MIG 3g Device 1: (UUID: MIG-y)"]
    listing = "\n".join(cards)
    files = {"nvidia-smi": "#!/bin/sh\n" + ("echo mismatch; exit 18" if machine == "Broken" else f"echo '{listing}'")}

    if machine == "AMD":
        files = {"dev/kfd": "", "sys/class/kfd/kfd/topology/nodes/0/properties": "simd_count 0\n"}
        for node in range(1, 5):
            files[f"dev/dri/renderD{127 + node}"] = ""
            properties = f"simd_count 440\ndrm_render_minor {127 + node}\nunique_id {node}\n"
            files[f"sys/class/kfd/kfd/topology/nodes/{node}/properties"] = properties

    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
        (root / name).chmod(0o755)


@pytest.mark.parametrize("row", cases())
def test_devices_follow_the_table_in_the_reference(
    row: str, tmp_path: pathlib.Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    machine, inherited, flag, devices, expected = (cell.strip() for cell in row.split("|")[1:-1])
    install_driver(machine, tmp_path)
    monkeypatch.setattr(gpu_hardware, "ROOT", tmp_path)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    for name in NAMES.values():
        monkeypatch.delenv(name, raising=False)
    for name, value in variables(inherited).items():
        monkeypatch.setenv(name, value)

    if devices in ("Error", "None"):
        with pytest.raises(ValueError, match=expected if devices == "Error" else "cannot detect any GPU"):
            device_ids(flag)
    else:
        assert device_ids(flag) == devices.split()
    if expected.startswith("Warning: "):
        assert expected.removeprefix("Warning: ") in caplog.text
    elif "=" in expected:
        environment = restricted_environment(devices.split()[:1])
        assert {name: environment[name] for name in NAMES.values() if name in environment} == variables(expected)

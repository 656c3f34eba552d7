"""Packs a node's log directory as a fixture that can be replayed from the first entry.

A node purges entry 0, which has the initial membership, as soon as its state is durable. The entry is still in the file, so
removing the purge marker restores it. All entries keep their bytes. src/raft/src/storage/journal/frame.rs defines the format.
"""

from __future__ import annotations

import ctypes
import gzip
import io
import pathlib
import struct
import tarfile
from collections.abc import Iterator

MAGIC_AND_VERSION = b"rqlg" + struct.pack("<I", 1)
BLOCK_BYTES = 4096
# The magic and version, the journal, the segment, the frame's number, the file size, the kind and the length of the body.
HEADER = struct.Struct("<8sQQQQII")
HEADER_BYTES = HEADER.size + 8
# The kinds of change in a frame's body. Each change starts with a kind and a number.
RECORD, METADATA, EXTERNAL_RANGE = 0, 3, 5
CHANGE = struct.Struct("<BQ")
PURGED_KEY = 2
CHANGES_PER_FRAME = 64


def pack(log_directory: pathlib.Path, archive: pathlib.Path) -> None:
    files = sorted(log_directory.iterdir())
    contents = merge_segments([file.read_bytes() for file in files])
    entry = tarfile.TarInfo(f"log/{files[0].name}")
    entry.size = len(contents)
    with archive.open("wb") as output, gzip.GzipFile("", "wb", mtime=0, fileobj=output) as compressed:
        with tarfile.open(fileobj=compressed, mode="w") as tar:
            tar.addfile(entry, io.BytesIO(contents))


def merge_segments(segments: list[bytes]) -> bytes:
    """Returns one file with the entries and the metadata of all segments."""
    if not segments[0].startswith(MAGIC_AND_VERSION):
        raise SystemExit("cannot pack the log: unknown journal format")
    changes = [change for segment in segments for body in frame_bodies(segment) for change in retained_changes(body)]
    indexes = [number for kind, number in map(CHANGE.unpack_from, changes) if kind == RECORD]
    if indexes != list(range(len(indexes))):
        raise SystemExit("cannot pack the log: the node has overwritten some entries; shorten the workload")

    _, journal, segment_number, *_ = HEADER.unpack_from(segments[0])
    bodies = [b"".join(changes[start : start + CHANGES_PER_FRAME]) for start in range(0, len(changes), CHANGES_PER_FRAME)]
    file_bytes = sum(frame_bytes(len(body)) for body in bodies)
    return b"".join(
        encode_frame(HEADER.pack(MAGIC_AND_VERSION, journal, segment_number, number, file_bytes, 0, len(body)), body)
        for number, body in enumerate(bodies)
    )


def frame_bodies(segment: bytes) -> Iterator[bytes]:
    offset = 0
    while segment.startswith(MAGIC_AND_VERSION, offset):
        *_, length = HEADER.unpack_from(segment, offset)
        yield segment[offset + HEADER_BYTES : offset + HEADER_BYTES + length]
        offset += frame_bytes(length)


def retained_changes(body: bytes) -> Iterator[bytes]:
    start = 0
    while start < len(body):
        kind, number = CHANGE.unpack_from(body, start)
        end = start + CHANGE.size
        if kind in (RECORD, METADATA):
            end += 4 + struct.unpack_from("<I", body, end)[0]
        elif kind == EXTERNAL_RANGE:
            end += 3 * 8

        if kind == RECORD or (kind == METADATA and number != PURGED_KEY):
            yield body[start:end]
        start = end


def frame_bytes(body_length: int) -> int:
    return HEADER_BYTES + body_length + padding(body_length)


def encode_frame(header: bytes, body: bytes) -> bytes:
    blocks = body + bytes(padding(len(body)))
    return header + struct.pack("<Q", xxh3(header + blocks)) + blocks


def padding(body_length: int) -> int:
    return -(HEADER_BYTES + body_length) % BLOCK_BYTES


def xxh3(data: bytes) -> int:
    """Uses the system library (Debian package libxxhash0), so that the recorder needs no Python packages."""
    function = ctypes.CDLL("libxxhash.so.0").XXH3_64bits
    function.argtypes = [ctypes.c_char_p, ctypes.c_size_t]
    function.restype = ctypes.c_uint64
    return int(function(data, len(data)))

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

MAGIC_AND_VERSION = b"rqlg" + struct.pack("<I", 1)
BLOCK_BYTES = 4096
BODY_LENGTH_OFFSET = 44
HEADER_BYTES = 56
# The kinds of change in a frame's body. Each change starts with a kind and a number.
RECORD, RELEASE, METADATA = 0, 2, 3
CHANGE = struct.Struct("<BQ")
PURGED_KEY = 2


def pack(log_directory: pathlib.Path, archive: pathlib.Path) -> None:
    # The workload fits in one file. With several files, the first entries could have been overwritten.
    (file,) = log_directory.iterdir()
    contents = remove_purges(file.read_bytes())
    entry = tarfile.TarInfo(f"log/{file.name}")
    entry.size = len(contents)
    with archive.open("wb") as output, gzip.GzipFile("", "wb", mtime=0, fileobj=output) as compressed:
        with tarfile.open(fileobj=compressed, mode="w") as tar:
            tar.addfile(entry, io.BytesIO(contents))


def remove_purges(journal: bytes) -> bytes:
    if not journal.startswith(MAGIC_AND_VERSION):
        raise SystemExit("cannot pack the log: unknown journal format")
    frames, offset = [], 0
    while journal.startswith(MAGIC_AND_VERSION, offset):
        (length,) = struct.unpack_from("<I", journal, offset + BODY_LENGTH_OFFSET)
        body = journal[offset + HEADER_BYTES : offset + HEADER_BYTES + length]
        frames.append(encode_frame(journal[offset : offset + BODY_LENGTH_OFFSET], remove_purge_changes(body)))
        offset += HEADER_BYTES + length + padding(length)
    # Frames record the file size, so the file must not shrink.
    return b"".join(frames).ljust(len(journal), b"\0")


def remove_purge_changes(body: bytes) -> bytes:
    changes, start = [], 0
    while start < len(body):
        kind, number = CHANGE.unpack_from(body, start)
        end = start + CHANGE.size
        if kind in (RECORD, METADATA):
            end += 4 + struct.unpack_from("<I", body, end)[0]
        if kind != RELEASE and (kind, number) != (METADATA, PURGED_KEY):
            changes.append(body[start:end])
        start = end
    return b"".join(changes)


def encode_frame(header_prefix: bytes, body: bytes) -> bytes:
    header = header_prefix + struct.pack("<I", len(body))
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

"""Finds markers in files. It shares no code with `daybook log search`, and recognizes batches in another way.

A marker has 8 bytes and is a whole value, so Arrow's row format does not split it. No other value has its first byte, so a store
cannot omit its beginning as a shared prefix.
"""

import collections
import contextlib
import gzip
import re
import string
import struct
import zlib

import cramjam

Hit = collections.namedtuple("Hit", "label file form")

# From the magic byte of a batch to its codec.
BATCH = re.compile(rb"\x02(?=....\x00([\x01-\x04\x09-\x0c\x11-\x14\x19-\x1c]))", re.DOTALL)
# The header of a block in a store, with its size before and after decompression.
BLOCK = re.compile(rb"LSM\x03.{17}(.{8}).{4}", re.DOTALL)
LZ4_RATIO_MAX = 255
SHARED = "q7Zx"
JAVA_SNAPPY = b"\x82SNAPPY\x00"


def make_markers(labels):
    assert len(labels) <= len(string.ascii_uppercase)
    return {label: f"{letter}{SHARED}{letter}9w" for label, letter in zip(labels, string.ascii_uppercase)}


def snappy(body):
    if not body.startswith(JAVA_SNAPPY):
        return cramjam.snappy.decompress_raw(body)

    blocks, at = [], 16
    while at < len(body):
        end = at + 4 + int.from_bytes(body[at:at + 4])
        blocks.append(bytes(cramjam.snappy.decompress_raw(body[at + 4:end])))
        at = end
    return b"".join(blocks)


CODECS = {1: ("gzip", gzip.decompress), 2: ("snappy", snappy), 3: ("lz4", cramjam.lz4.decompress), 4: ("zstd", cramjam.zstd.decompress)}


def forms(content):
    yield "none", content
    for match in BLOCK.finditer(content):
        stored_bytes, content_bytes = struct.unpack("<II", match[1])
        block = content[match.end():match.end() + stored_bytes]
        if content_bytes <= LZ4_RATIO_MAX * len(block):
            with contextlib.suppress(cramjam.DecompressionError):
                yield "block", bytes(cramjam.lz4.decompress_block(struct.pack("<I", content_bytes) + block))

    for match in BATCH.finditer(content, 16):
        start = match.start() - 16
        end = start + 12 + struct.unpack_from(">i", content, start + 8)[0]
        name, decompress = CODECS[match[1][0] & 7]
        if start + 61 < end <= len(content):
            try:
                yield name, bytes(decompress(content[start + 61:end]))
            except (OSError, EOFError, zlib.error, cramjam.DecompressionError):
                continue


def scan(files, markers):
    """`files` has pairs of a name and its content."""
    def contains(data, text):
        # A column in descending order is inverted.
        return text.encode() in data or bytes(byte ^ 255 for byte in text.encode()) in data

    return {Hit(label, name, form) for name, content in files for form, data in forms(content) if contains(data, SHARED)
            for label, text in markers.items() if contains(data, text)}

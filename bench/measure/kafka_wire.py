"""Pieces of Kafka's wire format, for measurements that a client library would distort."""

import asyncio
import gzip
import struct
import time


def text(value):
    return struct.pack(">h", len(value)) + value.encode()


def blob(value):
    return struct.pack(">i", len(value)) + value


def varint(value):
    out = bytearray()
    while value >= 0x80:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)
    return bytes(out)


def compact(value):
    return varint(len(value) + 1) + value.encode()


class Reader:
    def __init__(self, data):
        self.data, self.at = data, 0

    def take(self, count):
        self.at += count
        return self.data[self.at - count:self.at]

    def number(self, form):
        return struct.unpack(form, self.take(struct.calcsize(form)))[0]

    def text(self):
        length = self.number(">h")
        return None if length < 0 else self.take(length).decode()

    def blob(self):
        length = self.number(">i")
        return b"" if length < 0 else self.take(length)

    def varint(self):
        value, shift = 0, 0
        while True:
            byte = self.take(1)[0]
            value |= (byte & 0x7F) << shift
            shift += 7
            if byte < 0x80:
                return value

    def compact(self):
        length = self.varint()
        return None if length == 0 else self.take(length - 1).decode()

    def tags(self):
        for _ in range(self.varint()):
            self.varint()
            self.take(self.varint())


class Connection:
    async def open(self, address):
        host, port = address.rsplit(":", 1)
        self.reader, self.writer = await asyncio.open_connection(host, int(port))
        self.number = 0

    async def ask(self, api, version, body, flexible=False):
        self.number += 1
        head = struct.pack(">hhi", api, version, self.number) + text("bench") + (b"\0" if flexible else b"")
        self.writer.write(struct.pack(">i", len(head) + len(body)) + head + body)
        length = struct.unpack(">i", await self.reader.readexactly(4))[0]
        answer = Reader(await self.reader.readexactly(length))
        if answer.number(">i") != self.number:
            raise RuntimeError("a response arrived out of order")
        if flexible:
            answer.tags()
        return answer

    def close(self):
        self.writer.close()


def array(items):
    items = list(items)
    return struct.pack(">i", len(items)) + b"".join(items)


def batch(keys, compressed=False):
    """A record batch with empty values and no producer."""
    bodies = (b"\0\0" + varint(2 * number) + varint(2 * len(key)) + key + b"\0\0" for number, key in enumerate(keys))
    records, now = b"".join(varint(2 * len(body)) + body for body in bodies), int(time.time() * 1000)
    checked = struct.pack(">hiqqqhii", compressed, len(keys) - 1, now, now, -1, -1, -1, len(keys)) + (gzip.compress(records, 1) if compressed else records)
    return struct.pack(">qiibI", 0, len(checked) + 9, -1, 2, crc32c(checked)) + checked


def crc32c(data):
    table, crc = range(256), 0xFFFFFFFF
    for _ in range(8):
        table = [entry >> 1 ^ 0x82F63B78 * (entry & 1) for entry in table]
    for byte in data:
        crc = table[(crc ^ byte) & 0xFF] ^ crc >> 8
    return crc ^ 0xFFFFFFFF

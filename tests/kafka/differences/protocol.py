"""Speaks Kafka's protocol from the message definitions in its client's jar. A message is a dictionary."""

import functools
import io
import json
import re
import socket
import struct
import zipfile

NUMBERS = {"bool": "?", "int8": "b", "int16": "h", "uint16": "H", "int32": "i", "int64": "q", "float64": "d"}
NO_ID = "0" * 32


def within(versions, version):
    low, _, high = versions.replace("+", "-999").partition("-")
    return low != "none" and int(low) <= version <= int(high or low)


def varint(number):
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def read_varint(stream):
    byte = stream.read(1)[0]
    return byte if byte < 128 else byte & 127 | read_varint(stream) << 7


def batch(times):
    """One record for each timestamp, in ascending order."""
    records = [b"\0" + varint(2 * (time - times[0])) + varint(2 * at) + b"\2k\2v\0" for at, time in enumerate(times)]
    body = struct.pack(">hiqqqhii", 0, len(times) - 1, times[0], times[-1], -1, -1, -1, len(times))
    body += b"".join(varint(2 * len(record)) + record for record in records)
    crc = 0xFFFFFFFF
    for byte in body:
        crc ^= byte
        for _ in range(8):
            crc = crc >> 1 ^ 0x82F63B78 * (crc & 1)
    return (struct.pack(">qiibI", 0, len(body) + 9, -1, 2, crc ^ 0xFFFFFFFF) + body).hex()


@functools.cache
def definition(jar, name):
    with zipfile.ZipFile(jar) as archive:
        return json.loads(re.sub(r"(?m)^\s*//.*", "", archive.read(f"common/message/{name}.json").decode()))


class Codec:
    def __init__(self, message, version):
        self.version, self.is_flexible = version, within(message["flexibleVersions"], version)
        self.common = {it["name"]: it["fields"] for it in message.get("commonStructs", [])}

    def fields(self, field, kind):
        fields = field.get("fields") or self.common[kind]
        return [it for it in fields if within(it["versions"], self.version) and "tag" not in it]

    def length(self, kind, count):
        return varint(count + 1) if self.is_flexible else struct.pack(">h" if kind == "string" else ">i", count)

    def write(self, field, kind, value):
        if kind in NUMBERS:
            return struct.pack(
                ">" + NUMBERS[kind], json.loads(str(field.get("default", 0)).lower()) if value is None else value
            )
        if kind == "uuid":
            return bytes.fromhex(value or NO_ID)
        is_nullable = kind == field["type"] and within(field.get("nullableVersions", "none"), self.version)
        if kind[0].isupper():
            if value is None:
                return b"\xff"
            parts = [self.write(it, it["type"], value.get(it["name"])) for it in self.fields(field, kind)]
            return b"\1" * is_nullable + b"".join(parts) + b"\0" * self.is_flexible
        if value is None:
            return self.length(kind, -is_nullable)
        if kind.startswith("[]"):
            return self.length(kind, len(value)) + b"".join(self.write(field, kind[2:], it) for it in value)
        data = value.encode() if kind == "string" else bytes.fromhex(value)
        return self.length(kind, len(data)) + data

    def skip_tags(self, stream):
        for _ in range(read_varint(stream) if self.is_flexible else 0):
            read_varint(stream)
            stream.read(read_varint(stream))

    def read(self, field, kind, stream):
        if kind in NUMBERS:
            return struct.unpack(">" + NUMBERS[kind], stream.read(struct.calcsize(NUMBERS[kind])))[0]
        if kind == "uuid":
            return stream.read(16).hex()
        if kind[0].isupper():
            if kind == field["type"] and "nullableVersions" in field and stream.read(1) == b"\xff":
                return None
            value = {it["name"]: self.read(it, it["type"], stream) for it in self.fields(field, kind)}
            self.skip_tags(stream)
            return value
        count = (
            read_varint(stream) - 1
            if self.is_flexible
            else self.read({}, "int16" if kind == "string" else "int32", stream)
        )
        if count < 0:
            return None
        if kind.startswith("[]"):
            return [self.read(field, kind[2:], stream) for _ in range(count)]
        return stream.read(count).decode() if kind == "string" else stream.read(count).hex()


class Broker:
    def __init__(self, jar, address):
        self.jar, self.address, self.stream = jar, tuple(address.split(":")), None
        self.served = {
            it["ApiKey"]: range(it["MinVersion"], it["MaxVersion"] + 1)
            for it in self.ask("ApiVersions", 0, {})["ApiKeys"]
        }

    def versions(self, api):
        request = definition(self.jar, api + "Request")
        return {it for it in self.served.get(request["apiKey"], ()) if within(request["validVersions"], it)}

    def ask(self, api, version, value):
        request, response = (definition(self.jar, api + side) for side in ("Request", "Response"))
        codec = Codec(request, version)
        data = struct.pack(">hhih", request["apiKey"], version, 1, 1) + b"c" + b"\0" * codec.is_flexible
        data += codec.write(request, "Request", value)
        self.stream = self.stream or socket.create_connection(self.address, 10).makefile("rwb")
        self.stream.write(struct.pack(">i", len(data)) + data)
        self.stream.flush()
        try:
            size = self.stream.read(4)
        except TimeoutError:
            size = None
        if not size:
            self.stream = None
            return {"ErrorCode": "no response"}
        stream, codec = io.BytesIO(self.stream.read(int.from_bytes(size, "big"))[4:]), Codec(response, version)
        codec.skip_tags(stream)
        return codec.read(response, "Response", stream)

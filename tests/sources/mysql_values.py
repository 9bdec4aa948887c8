"""Values of every column type of MySQL and MariaDB."""

import datetime
import decimal
import ipaddress
import json
import re
import struct


def single(text):
    return struct.pack("f", float(text))


def binary(value):
    return value if isinstance(value, bytes) else bytes.fromhex(value[2:])


def bits(value):
    return int.from_bytes(value) if isinstance(value, bytes) else int({"t": 1, "f": 0}.get(value, value))


def time(text):
    return re.sub(r"\.?0*$", "", text) if "." in text else text


def moment(text):
    """A date that does not exist gives None. Daybook cannot read it."""
    try:
        return datetime.datetime.fromisoformat(text).replace(tzinfo=None)
    except ValueError:
        return None


def document(text):
    return json.loads(text, parse_float=decimal.Decimal)


def quoted(*texts):
    return [f"'{text}'" for text in texts]


def columns(random, is_mariadb):
    """Yields the type of a column, a function that makes its values in both systems comparable, and SQL values."""
    yield "YEAR", int, [0, 1901, 2155]
    for width in (1, 7, 9, 63, 64):
        yield f"BIT({width})", bits, [0, 1, 2**width - 1]
    for name, width in {"TINYINT": 8, "SMALLINT": 16, "MEDIUMINT": 24, "INT": 32, "BIGINT": 64}.items():
        yield name, int, [-2**(width - 1), -1, 0, 2**(width - 1) - 1]
        yield f"{name} UNSIGNED", int, [0, 2**width - 1]
    yield "INT(8) ZEROFILL", int, [0, 12]
    yield "FLOAT", single, [0.1, -3.4e38, 1.2e-38, 16777215, 1.2345678]
    yield "DOUBLE", float, [0.1, "-0e0", 1.7976931348623157e308, 5e-324, 1 / 3]
    yield "DECIMAL(9,2) ZEROFILL", decimal.Decimal, [0, 0.5, 10]
    for whole, scale in ((1, 0), (0, 5), (9, 9), (10, 2), (35, 30), (65, 0)):
        largest, some = f"{'9' * whole}.{'9' * scale}", f"{random.randrange(10**whole)}.{random.randrange(10**scale)}"
        yield f"DECIMAL({whole + scale},{scale})", decimal.Decimal, quoted(0, largest, f"-{largest}", some, f"-{some}", -0.01, 10**whole // 10)

    yield "DATE", moment, quoted("0001-01-01", "9999-12-31", "2024-02-29", "0000-00-00", "2024-00-10")
    for digits in range(7):
        yield f"TIME({digits})", time, quoted("-838:59:59", "838:59:59", "00:00:00", "-00:00:00.123456", "-01:02:03.1", "24:00:10.000001")
        yield f"DATETIME({digits})", moment, quoted("1000-01-01", "9999-12-31 23:59:59.123456", "2026-03-29 02:30:00.1", "0000-00-00")
        yield f"TIMESTAMP({digits}) NULL", moment, quoted("1970-01-02", "2038-01-19 03:14:07.123456", "2026-03-29 02:30:00.1", "0000-00-00")

    yield "GEOMETRY", binary, ["POINT(1, 2)", "ST_GeomFromText('LINESTRING(0 0, 1 1)')"]
    compressed = ["VARCHAR(900) COMPRESSED", "VARCHAR(255) COMPRESSED CHARSET latin1", "TEXT COMPRESSED"] if is_mariadb else []
    for name in ("CHAR(30)", "CHAR(255)", "VARCHAR(30)", "VARCHAR(900)", "TINYTEXT", "TEXT CHARSET latin1", "MEDIUMTEXT", "LONGTEXT", *compressed):
        yield name, str, quoted("", " a ", r"\"\\\n\t", "é€😀", "xy" * 400)
    for name in ("BINARY(4)", "BINARY(16)", "VARBINARY(300)", "TINYBLOB", "BLOB", "MEDIUMBLOB", "LONGBLOB"):
        yield name, binary, ["''", "X'00ff00'", "'a   '", f"X'{bytes(range(256)).hex()}'"]
    yield "ENUM('2', '1', 'é,''')", str, [1, 2, 3, "'invalid'"]
    yield f"ENUM({','.join(quoted(*range(300)))})", str, [1, 300]
    yield "ENUM('a', 'é') CHARSET latin1", str, [1, 2]
    yield "ENUM('a', 'é') CHARSET utf16", str, [1, 2]
    yield "SET('a', 'é') CHARSET utf32", str, [0, 2, 3]
    yield f"SET({','.join(quoted(*range(64)))})", str, [0, 5, 2**64 - 1]

    doubles = [number * 10.0**power for power in range(-20, 24) for number in (1, random.uniform(-9, 9))]
    large = {"a": "x" * 70_000, "b": [None, True, -70_000, 2**31, 2**64 - 1, -2**63], "": {}, "c": 70_000}
    yield "JSON", document, quoted("null", "[]", r'"é\\n\\u0001\\u007f"', json.dumps(doubles), json.dumps(large), '{"bb": [-1, false, 0.0], "c": 40000}')
    if is_mariadb:
        yield "UUID", str, quoted("123e4567-e89b-12d3-a456-426655440000", "f47ac10b-58cc-4372-a567-0e02b2c3d479", "0190163d-8694-739b-aea5-966c26f8ad91", "0" * 32)
        yield "INET4", str, quoted("0.0.0.0", "10.1.0.0")
        yield "INET6", ipaddress.ip_address, quoted("::", "::1.2.3.4", "::ffff:1.2.3.4", "1:0:2:3:4:5:6:7", "2001:db8::")
        yield "TEXT COLLATE utf8mb4_uca1400_ai_ci", str, quoted("é")
    else:
        others = ["-1.50", "DATE '2026-01-31'", "TIME '-100:00:00.5'", "TIMESTAMP '2026-01-31 23:00:00'", "X'cafe'", "REPEAT(X'ff', 114)", "b'101'"]
        yield "JSON", document, [f"JSON_ARRAY({other})" for other in others]

"""The values that the test sends, and the comparison of rows that different systems return in different notations."""

import base64
import collections
import datetime
import decimal
import json
import re
import struct
import uuid

# The type and an ordinary value of each column. A column has the same type in all scenarios.
COLUMNS = {
    "id": ("BIGINT", 1),
    "n": ("INT", 7),
    "note": ("TEXT", "plain"),
    "flag": ("BOOLEAN", True),
    "small": ("SMALLINT", -3),
    "big": ("BIGINT", 5_000_000_000),
    "ratio": ("REAL", 0.1),
    "measure": ("DOUBLE PRECISION", 0.30000000000000004),
    "price": ("NUMERIC(18,2)", "12.50"),
    "exact": ("NUMERIC", "3.125"),
    "born": ("DATE", "2026-01-31"),
    "clock": ("TIME", "13:30:00.5"),
    "wall": ("TIMESTAMP", "2026-01-31T12:00:00.123456"),
    "moment": ("TIMESTAMPTZ", "2026-01-31T12:00:00.123456+02:00"),
    "span": ("INTERVAL", "P1DT2H3M4S"),
    "ident": ("UUID", "0f8fad5b-d9cb-469f-a165-70867728950e"),
    "doc": ("JSONB", {"a": [1, None], "b": {"c": "d"}}),
    "raw": ("BYTEA", "\\x00ff10"),
    "numbers": ("INT[]", [1, 2, 3]),
    "words": ("TEXT[]", ["a", "b, \"c\""]),
}

# Rows that a target either stores unchanged or parks. Their other columns are NULL.
EXTREMES = {
    "nulls": {},
    "empty": {"note": "", "raw": "\\x", "numbers": [], "words": [""], "doc": {}, "n": 0, "flag": False},
    "largest": {"small": 2**15 - 1, "n": 2**31 - 1, "big": 2**63 - 1, "price": "9999999999999999.99", "measure": 1.7976931348623157e308},
    "smallest": {"small": -2**15, "n": -2**31, "big": -2**63, "price": "-9999999999999999.99", "measure": 5e-324},
    "special_characters": {"note": "a\tb\nc\r\\N \\. ' \" , { } é 漢 🙂 "},
    "forbidden": {"n": -13},
    # The table rejects this record, so it must reach no target and stop none.
    "large_text": {"note": "0123456789" * 60_000},
    "null_element": {"numbers": [1, None]},
    "other_document": {"doc": {"a": "now a text", "b": 2, "": {"x.y": 1}}},
    "nan": {"ratio": "NaN", "measure": "Infinity"},
    "numeric_nan": {"exact": "NaN"},
    "long_numeric": {"exact": "1234567890" * 5 + "." + "0123456789" * 4},
    "year_1950": {"born": "1950-06-01", "wall": "1950-06-01T00:00:00.5", "moment": "1950-06-01T00:00:00.5Z"},
    "year_9999": {"born": "9999-12-30", "wall": "9999-12-30T00:00:00", "moment": "9999-12-30T00:00:00Z"},
    "infinite_time": {"born": "infinity", "wall": "-infinity", "moment": "infinity"},
}


def differences(expected, found, columns):
    """Describes the first rows that only one side has. Equal rows are counted.

    >>> differences([{"id": "1", "price": "1.50"}], [{"id": 1, "price": 1.5}], ["id", "price"])
    []
    >>> differences([{"id": 1}], [{"id": 1}, {"id": 1}], ["id"])
    ["1 only in the target: {'id': 1}"]
    >>> differences([{"n": None}], [{"n": 0}], ["n"])
    ['1 only in the view: {}', "1 only in the target: {'n': 0}"]
    """
    def counted(rows):
        return collections.Counter(repr({name: normalized(COLUMNS[name][0], row[name]) for name in columns if row.get(name) is not None}) for row in rows)

    expected, found = counted(expected), counted(found)
    sides = {"view": expected - found, "target": found - expected}
    return [f"{rows.total()} only in the {side}: {', '.join(row[:700] for row in sorted(rows)[:3])}" for side, rows in sides.items() if rows]


def normalized(kind, value):
    r"""One form for a Python object, a JSON value and a text in PostgreSQL's format. It never rounds.

    >>> normalized("TIMESTAMPTZ", "2026-01-31 12:00:00.5+02"), normalized("BYTEA", "AP8="), normalized("TEXT[]", r'{a,NULL,"b,\"c"}')
    ('2026-01-31 10:00:00.500000', b'\x00\xff', ['a', None, 'b,"c'])
    >>> {normalized("INTERVAL", text) for text in ("1 day 02:03:04", "P1DT2H3M4S", "1 days 2 hours 3 mins 4.000 secs")}
    {93784.0}
    """
    is_text = isinstance(value, str)
    if value is None or value in ("infinity", "-infinity"):
        return value
    if kind.endswith("[]"):
        return [normalized(kind[:-2], item) for item in (elements(value) if is_text else value)]

    match kind.split("(")[0]:
        case "SMALLINT" | "INT" | "BIGINT":
            return int(str(value))
        case "BOOLEAN":
            return {"t": True, "true": True, "1": True, "f": False, "false": False, "0": False}[str(value).lower()]
        case "REAL":
            return struct.unpack("f", struct.pack("f", float(value)))[0]
        case "DOUBLE PRECISION":
            return float(value)
        case "NUMERIC":
            return decimal.Decimal(str(value)).normalize(decimal.Context(prec=1000))
        case "TIME":
            return str(datetime.time.fromisoformat(str(value)))
        case "TIMESTAMP" | "TIMESTAMPTZ":
            time = datetime.datetime.fromisoformat(str(value))
            return str(time.replace(tzinfo=None) - (time.utcoffset() or datetime.timedelta()))
        case "INTERVAL":
            if not is_text:
                return value.total_seconds()
            parts = re.findall(r"([\d.]+) ?([dhms])", re.sub(r"(\d+):(\d+):([\d.]+)", r"\1h\2m\3s", value.lower()))
            return sum(float(number) * {"d": 86400, "h": 3600, "m": 60, "s": 1}[unit] for number, unit in parts)
        case "UUID":
            return str(uuid.UUID(bytes=value) if isinstance(value, bytes) else value)
        case "JSONB":
            return json.dumps(json.loads(value) if is_text else value, sort_keys=True)
        case "BYTEA" if is_text:
            return bytes.fromhex(value[2:]) if value.startswith("\\x") else base64.b64decode(value)
        case "BYTEA":
            return bytes(value)
    return str(value)


def elements(text):
    if text.startswith("["):
        return json.loads(text)
    found = re.findall(r'"((?:[^"\\]|\\.)*)"|([^,]+)', text[1:-1])
    return [None if bare == "NULL" else bare or re.sub(r"\\(.)", r"\1", quoted) for quoted, bare in found]


def text_rows(cursor):
    """The result of a psycopg cursor in PostgreSQL's text format, since Python has no infinite dates."""
    result = cursor.pgresult
    names = [result.fname(column).decode() for column in range(result.nfields)]
    rows = ([result.get_value(row, column) for column in range(result.nfields)] for row in range(result.ntuples))
    return [{name: None if value is None else value.decode() for name, value in zip(names, row)} for row in rows]

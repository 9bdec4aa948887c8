// Converts between the texts of PostgreSQL and the values of JavaScript, and defines the global object `plv8`.
//
// Returns the function that wraps the code of a user. This file runs before built_ins.js freezes the global object.
(function () {
  const same = (value) => value;

  function mismatch(value, type) {
    const shown = typeof value === "object" ? "an object" : `the ${typeof value} ${String(value).slice(0, 40)}`;
    throw new TypeError(`${shown} is not a value of the type ${type}`);
  }

  // A number beyond 2^53 has probably lost digits already.
  function writeInteger(value) {
    const isExact = Number.isSafeInteger(value) || typeof value === "bigint" || typeof value === "string";
    return isExact ? `${value}` : mismatch(value, "integer or bigint; round it, or compute with BigInt");
  }

  function writeNumber(value) {
    if (Object.is(value, -0)) return "-0";
    return ["number", "bigint", "string"].includes(typeof value) ? `${value}` : mismatch(value, "numeric or float");
  }

  function writeText(value) {
    if (value instanceof Date) return value.toISOString();
    if (typeof value === "object" || typeof value === "function") mismatch(value, "text");
    const text = String(value);
    if (text.includes("\0")) throw new TypeError("a text cannot contain the character U+0000");
    return text.toWellFormed();
  }

  // The text has the offset of the session's time zone, which the function must not see.
  function readTimestampTz(text) {
    const parts = /^(\d+)-(\d+)-(\d+) (\d+):(\d+):(\d+)(\.\d+)?([+-])(\d+)(?::(\d+))?(?::(\d+))?( BC)?$/.exec(text);
    if (!parts) return text;
    const [, year, month, day, hour, minute, second, fraction = "", sign, hours, minutes = 0, seconds = 0, era] = parts;
    const offset = (hours * 3600 + minutes * 60 + +seconds) * (sign === "+" ? 1 : -1);

    const time = new Date(0);
    time.setUTCFullYear(era ? 1 - year : +year, month - 1, +day);
    time.setUTCHours(+hour, +minute, second - offset);
    return `${time.toISOString().slice(0, -5)}${fraction}Z`;
  }

  // Words such as "now" are refused. A time without an offset is in UTC, whatever the time zone of the session is.
  function writeTime(value, type) {
    const text = value instanceof Date ? value.toISOString() : value;
    if (text === "infinity" || text === "-infinity") return text;
    const form = /^(\d{4,}|[+-]\d{6})(-\d\d-\d\d)(?:[T ](\d\d:\d\d(?::\d\d(?:\.\d+)?)?)(Z|[+-]\d\d(?::?\d\d)?)?)?( BC)?$/;
    const parts = typeof text === "string" && form.exec(text);
    if (!parts) mismatch(value, type);

    const [, year, day, time = "00:00", zone = "Z", era = year > 0 ? "" : " BC"] = parts;
    const date = `${year > 0 ? +year : 1 - year}`.padStart(4, "0") + day;
    if (type === "date") return date + era;
    return `${date} ${time}${type === "timestamp" ? "" : zone.replace("Z", "+00")}${era}`;
  }

  // Ids of 64 bits are common in JSON, and a number would round them.
  function readJson(text) {
    if (!/\d{16}/.test(text)) return JSON.parse(text);
    const isLongInteger = (value, source) => typeof value === "number" && !Number.isSafeInteger(value) && /^-?\d{16,20}$/.test(source);
    return JSON.parse(text, (_, value, { source }) => (isLongInteger(value, source) ? BigInt(source) : value));
  }

  function toJSON() {
    return JSON.rawJSON(`${this}`);
  }
  Object.defineProperty(BigInt.prototype, "toJSON", { value: toJSON });

  const KINDS = {
    boolean: [(text) => text[0] === "t", (value) => (typeof value === "boolean" ? `${value}` : mismatch(value, "boolean"))],
    integer: [Number, writeInteger],
    bigint: [BigInt, writeInteger],
    float: [Number, writeNumber],
    numeric: [same, writeNumber],
    date: [same, (value) => writeTime(value, "date")],
    timestamp: [(text) => text.replace(" ", "T"), (value) => writeTime(value, "timestamp")],
    timestamptz: [readTimestampTz, (value) => writeTime(value, "timestamptz")],
    json: [readJson, (value) => JSON.stringify(value) ?? mismatch(value, "json")],
    bytea: [
      (text) => Uint8Array.fromHex(text.slice(2)),
      (value) => (value instanceof Uint8Array ? `\\x${value.toHex()}` : mismatch(value, "bytea")),
    ],
    text: [same, writeText],
  };

  // Reads a text such as {{1,NULL},{"a \"b\"",c}}.
  function readArray(text, read) {
    const open = [[]];
    for (const [token, quoted] of text.slice(text.indexOf("{")).matchAll(/"((?:[^"\\]|\\.)*)"|[{}]|[^{},]+/gs)) {
      if (token === "{") {
        open.push([]);
      } else if (token === "}") {
        const closed = open.pop();
        open.at(-1).push(closed);
      } else {
        open.at(-1).push(token === "NULL" ? null : read(quoted?.replace(/\\(.)/gs, "$1") ?? token));
      }
    }
    return open[0][0];
  }

  function writeArray(values, write, canNest) {
    if (!Array.isArray(values)) mismatch(values, "array");
    const element = (value) => {
      if (value === null || value === undefined) return "NULL";
      return canNest && Array.isArray(value) ? writeArray(value, write, true) : `"${write(value).replace(/["\\]/g, "\\$&")}"`;
    };
    return `{${Array.from(values, element).join(",")}}`;
  }

  function reader(kind) {
    const [read] = KINDS[kind.replaceAll("[]", "")];
    const readValue = kind.endsWith("[]") ? (text) => readArray(text, read) : read;
    return (text) => (text === undefined ? null : readValue(text));
  }

  function writer(kind) {
    const [, write] = KINDS[kind.replaceAll("[]", "")];
    const writeValue = kind.endsWith("[]") ? (values) => writeArray(values, write, kind !== "json[]") : write;
    return (value) => (value === null || value === undefined ? null : writeValue(value));
  }

  function rowWriter(columns) {
    const writers = columns.map(([name, kind]) => [name, writer(kind)]);
    return (row) => {
      if (typeof row !== "object" || row === null) throw new TypeError("a row must be an object");
      return writers.map(([name, write]) => {
        if (!(name in row)) throw new TypeError(`the row has no property "${name}"`);
        return write(row[name]);
      });
    };
  }

  // Adds a row to the result of the running call. It is null if the function returns one value.
  let addRow = null;
  globalThis.plv8 = {
    return_next(row) {
      if (!addRow) throw new TypeError("plv8.return_next needs RETURNS TABLE or RETURNS SETOF");
      addRow(row);
    },
  };

  function rowsOf(code, write) {
    return (values) => {
      const rows = [];
      addRow = (row) => rows.push(write(row));
      const returned = code(...values, ...values) ?? [];
      for (const row of Array.isArray(returned) || returned instanceof Iterator ? returned : [returned]) addRow(row);
      return JSON.stringify(rows);
    };
  }

  function valueOf(code, write) {
    return (values) => write(code(...values, ...values));
  }

  // The message and the line. For a value that is not an Error, engine.rs knows the line.
  function describe(error) {
    try {
      const line = /at line (\d{1,9})/.exec(error?.stack)?.[1];
      const isPlain = typeof error === "object" && !(error instanceof Error);
      return [(isPlain ? JSON.stringify(error) : String(error)).toWellFormed(), line && +line];
    } catch {
      return ["an exception that cannot be printed"];
    }
  }

  return function wrap(code, source, kinds, output) {
    // A body such as `}, function () {` ends the function early, and could keep variables outside it.
    if (typeof code !== "function" || Function.prototype.toString.call(code) !== source) {
      throw new SyntaxError("the body has a } without a {");
    }

    const readers = kinds.map(reader);
    const run = output.value ? valueOf(code, writer(output.value)) : rowsOf(code, output.set ? writer(output.set) : rowWriter(output.table));
    return (...values) => {
      try {
        for (let at = 0; at < readers.length; at++) values[at] = readers[at](values[at]);
        return run(values);
      } catch (error) {
        return describe(error);
      }
    };
  };
});

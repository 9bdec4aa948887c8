// node-postgres against the SQL listener. The address is HTTP,SQL.
"use strict";

const { once } = require("node:events");
const { createRequire } = require("node:module");
const path = require("node:path");
const { buffer } = require("node:stream/consumers");
const { pipeline } = require("node:stream/promises");

const packages = createRequire(path.join(process.env.NODE_PACKAGES, "package.json"));
const { Client, Pool, Query, types } = packages("pg");
const Cursor = packages("pg-cursor");
const copyStreams = packages("pg-copy-streams");
const { equal, eventually, that, soon, main } = require("./scenario.js");

const COLUMNS = "id BIGINT, customer TEXT, amount DECIMAL(18,2), paid BOOLEAN, at TIMESTAMPTZ FROM TIMESTAMP";
// One value of each type. The driver reads a date, and a timestamp without a zone, in the local time zone.
const VALUES = {
  boolean: true, smallint: -7, integer: 2 ** 31 - 1, bigint: "-9223372036854775808", real: 0.5, "double precision": 1e300,
  numeric: "-12345678901234567890.123456789012", "numeric(8, 2)": "1.50", text: 'çelik, "q"', "varchar(9)": "a b", "char(3)": "abc",
  bytea: Buffer.from([0, 255]), uuid: "123e4567-e89b-12d3-a456-426614174000", json: { a: [1, null] }, jsonb: { a: [1, null] },
  date: new Date(2024, 1, 29), time: "01:02:03.000004", timestamp: new Date(2024, 1, 29, 1, 2, 3, 4), timestamptz: new Date("2024-02-29T01:02:03.004Z"),
  interval: types.getTypeParser(types.builtins.INTERVAL)("1 year 2 mons -3 days +04:05:06.007"),
};

class Store {
  lacks = {};

  constructor(address, scenario) {
    [this.http, this.sql] = address.split(",");
    this.name = `pg${scenario.replaceAll("_", "")}${process.hrtime.bigint().toString(36)}`;
    this.open = [];
  }

  settings() {
    const [host, port] = this.sql.split(":");
    return { host, port: Number(port), user: "ann", database: "daybook" };
  }

  async connect(more = {}) {
    const db = new Client({ ...this.settings(), ...more });
    this.open.push(db);
    await db.connect();
    return db;
  }

  async write(db, first, last) {
    const events = [];
    for (let id = first; id <= last; id++) {
      events.push({ type: "placed", data: { id, customer: ["ann", "bob", "çelik"][id % 3], amount: `${id}.50`, paid: id % 2 === 0 } });
    }
    const answer = await fetch(`http://${this.http}/streams/${this.name}-1`, {
      method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(events),
    });
    const { "daybook-token": token } = await answer.json();
    await db.query(`SET daybook.token = '${token}'`);
  }

  async create(db, orders) {
    await this.write(db, 1, orders);
    await db.query(`CREATE TABLE ${this.name} (${COLUMNS}) FROM TOPIC ${this.name} FORMAT JSON ENVELOPE NONE`);
    return this.name;
  }

  async close() {
    await Promise.all(this.open.map((db) => db.end()));
  }
}

async function refused(code, what, action) {
  let error;
  try {
    await action();
  } catch (caught) {
    error = caught;
  }
  that(error, `${what}: want ${code}, but it succeeded`);
  equal(code, error.code, `${what}: ${error.message}`);
  return error;
}

const scenarios = {
  async types(store) {
    for (const binary of [false, true]) {
      const db = await store.connect({ binary });
      const { rows, fields } = await db.query(`SELECT true AS bool, 7::int AS int, '9007199254740993'::bigint AS big, 0.1::float8 AS float,
        12.30::numeric(10,2) AS numeric, 'ü' AS text, '2024-02-29 12:00:00.5+02'::timestamptz AS moment, '\\x00ff'::bytea AS bytes,
        '{"a": 1}'::jsonb AS json, NULL::text AS nothing`);
      const [row] = rows;
      equal([true, 7, 0.1, "ü", null], [row.bool, row.int, row.float, row.text, row.nothing], `values, binary ${binary}`);
      equal("9007199254740993", String(row.big), "bigint");
      equal(12.3, Number(row.numeric), "numeric");
      equal("2024-02-29T10:00:00.500Z", row.moment.toISOString(), "moment");
      equal([0, 255], [...row.bytes], "bytes");
      equal(["bool", "int", "big"], fields.slice(0, 3).map((field) => field.name), "names");
      if (!binary) equal({ a: 1 }, row.json, "json");
    }
  },

  async parameters(store) {
    const db = await store.connect();
    const { rows: [row] } = await db.query(
      "SELECT $1::int AS a, $2::text AS b, $3::timestamptz AS c, $4::bool AS d, $5::text[] AS e, $6::bytea AS f, $7::numeric AS g",
      [7, "ü'", new Date("2026-01-31T12:00:00Z"), false, ["x", "y z"], Buffer.from([0, 255]), null]);
    equal([7, "ü'", "2026-01-31T12:00:00.000Z", false, ["x", "y z"], [0, 255], null],
      [row.a, row.b, row.c.toISOString(), row.d, row.e, [...row.f], row.g], "values");
    const name = await store.create(db, 1000);
    for (const id of [1, 500, 1000]) {
      const { rows } = await db.query({ name: "order", text: `SELECT customer, amount FROM ${name} WHERE id = $1`, values: [id] });
      equal([{ customer: ["ann", "bob", "çelik"][id % 3], amount: `${id}.50` }], rows, `order ${id}`);
    }
    const { rows: [{ count }] } = await db.query(`SELECT count(*) FROM ${name} WHERE id = ANY($1) AND customer = $2`, [[1, 2, 4], "bob"]);
    equal("2", count, "an array");
  },

  async columns_and_arrays(store) {
    const db = await store.connect();
    for (const [number, [kind, value]] of Object.entries(VALUES).entries()) {
      const table = `${store.name}_${number}`;
      // Daybook's own tables cannot have an array of char(n).
      const array = kind.startsWith("char(") ? "text[]" : `${kind}[]`;
      const values = [value, null, [value, null]];
      // The driver converts the elements of a numeric array to floating-point numbers.
      const want = [[value, null, [kind.startsWith("numeric") ? Number(value) : value, null]]];
      const rows = async (text, values) => (await db.query({ text, values, rowMode: "array" })).rows;
      equal(want, await rows(`SELECT $1::${kind}, $2::${kind}, $3::${array}`, values), `parameters of ${kind}`);

      await db.query(`CREATE TABLE ${table} (one ${kind}, absent ${kind}, many ${array})`);
      await db.query(`INSERT INTO ${table} VALUES ($1, $2, $3)`, values);
      equal(want, await rows(`SELECT * FROM ${table}`), `columns of ${kind}`);
    }
  },

  // The driver has no call for batches. Applications send one array per column, or repeat a prepared statement in a transaction.
  async batches(store) {
    const db = await store.connect();
    await db.query(`CREATE TABLE ${store.name} (id int PRIMARY KEY, name text)`);
    const rows = Array.from({ length: 200 }, (_, id) => ({ id, name: id % 7 ? `name ${id}` : null }));
    const unnest = `INSERT INTO ${store.name} SELECT * FROM unnest($1::int[], $2::text[])`;
    const first = rows.slice(0, 100);
    equal(100, (await db.query(unnest, [first.map((row) => row.id), first.map((row) => row.name)])).rowCount, "one array per column");

    await db.query("BEGIN");
    for (const { id, name } of rows.slice(100)) await db.query({ name: "add", text: `INSERT INTO ${store.name} VALUES ($1, $2)`, values: [id, name] });
    await db.query("COMMIT");

    const error = await refused("23505", "a repeated key", () => db.query(unnest, [[200, 0], ["new", "again"]]));
    equal(`${store.name}_pkey`, error.constraint, "the constraint");
    equal(rows, (await db.query(`SELECT * FROM ${store.name} ORDER BY id`)).rows, "the rows of the successful batches");
  },

  async copy(store) {
    const db = await store.connect();
    await db.query(`CREATE TABLE ${store.name} (id int PRIMARY KEY, name text)`);
    const select = `SELECT * FROM ${store.name} ORDER BY id`;
    const copyOut = (format) => buffer(db.query(copyStreams.to(`COPY (${select}) TO STDOUT (FORMAT ${format})`)));
    const copyIn = async (format, data) => {
      const stream = db.query(copyStreams.from(`COPY ${store.name} FROM STDIN (FORMAT ${format})`));
      await pipeline([data], stream);
      return stream.rowCount;
    };

    const csv = '1,çelik\n2,\n3,"a,""b""\n"\n';
    const rows = [{ id: 1, name: "çelik" }, { id: 2, name: null }, { id: 3, name: 'a,"b"\n' }];
    equal(3, await copyIn("csv", csv), "the number of rows");
    equal(csv, String(await copyOut("csv")), "the rows as CSV");
    for (const format of ["text", "binary"]) {
      const data = await copyOut(format);
      await db.query(`DELETE FROM ${store.name}`);
      equal(3, await copyIn(format, data), `the number of rows in ${format}`);
      equal(rows, (await db.query(select)).rows, `the rows from ${format}`);
    }

    await refused("22P02", "an invalid number", () => copyIn("csv", "4,new\nfive,new\n"));
    equal(rows, (await db.query(select)).rows, "the rows after a failed copy");
  },

  async cancel(store) {
    const [db, observer] = [await store.connect(), await store.connect()];
    const sleep = new Query("SELECT pg_sleep(3600)");
    const ended = refused("57014", "a cancelled statement", () => once(db.query(sleep), "end"));
    const active = "SELECT 1 FROM pg_stat_activity WHERE pid = $1 AND state = 'active'";
    await eventually("the sleep", async () => (await observer.query(active, [db.processID])).rowCount);

    // A client that is not connected sends the cancel request.
    new Client(store.settings()).cancel(db, sleep);
    await soon(ended, "the end of the statement");
    equal([{ one: 1 }], (await db.query("SELECT 1::int AS one")).rows, "the next statement");
  },

  async cursor(store) {
    const db = await store.connect();
    const name = await store.create(db, 500);
    const cursor = db.query(new Cursor(`SELECT id FROM ${name} ORDER BY id`));
    const ids = [];
    for (;;) {
      const rows = await cursor.read(64);
      if (!rows.length) break;
      ids.push(...rows.map((row) => Number(row.id)));
    }
    await cursor.close();
    equal(Array.from({ length: 500 }, (_, at) => at + 1), ids, "rows");
  },

  async pool(store) {
    const pool = new Pool({ ...store.settings(), max: 5 });
    const answers = await Promise.all(Array.from({ length: 40 }, (_, at) => pool.query("SELECT $1::int AS n", [at])));
    equal(Array.from({ length: 40 }, (_, at) => at), answers.map(({ rows: [{ n }] }) => n), "forty queries on five connections");
    await pool.end();
  },

  async refusals(store) {
    const db = await store.connect();
    const error = await refused("42P01", "a missing table", () => db.query("SELECT * FROM nowhere_at_all"));
    equal("15", error.position, "its place");
    await refused("42601", "a mistake", () => db.query("SELEC 1"));
    await refused("22P02", "a wrong parameter", () => db.query("SELECT $1::int", ["x"]));
    await refused("42P01", "a write to a missing table", () => db.query("INSERT INTO t VALUES (1)"));
    equal([{ one: 1 }], (await db.query("SELECT 1::int AS one")).rows, "the connection goes on");
    const [first, second] = await db.query("SELECT 1::int AS a; SELECT 2::int AS b");
    equal([[{ a: 1 }], [{ b: 2 }]], [first.rows, second.rows], "two statements in one text");
  },

  async views(store) {
    const db = await store.connect();
    const name = await store.create(db, 10);
    await db.query(`CREATE MATERIALIZED VIEW spend_${name} AS SELECT customer, sum(amount) AS total FROM ${name} GROUP BY customer`);
    const total = async () => (await db.query(`SELECT total FROM spend_${name} WHERE customer = $1`, ["bob"])).rows[0].total;
    equal(24, Number(await total()), "from the history");
    await store.write(db, 13, 13);
    equal(37.5, Number(await total()), "its own write");
  },

  async subscribe(store) {
    const [db, writer] = [await store.connect(), await store.connect()];
    const name = await store.create(db, 2);
    const cursor = db.query(new Cursor(`SUBSCRIBE (SELECT id FROM ${name})`));
    const ids = [];
    while (ids.length < 3) {
      const [row] = await soon(cursor.read(1), "a change");
      if (row.daybook_progress) continue;
      equal(1, Number(row.daybook_diff), "difference");
      ids.push(Number(row.id));
      if (ids.length === 2) await store.write(writer, 3, 3);
    }
    equal([1, 2, 3], ids.sort(), "changes");
    await cursor.close();
    equal([{ one: 1 }], (await db.query("SELECT 1::int AS one")).rows, "the connection goes on");
  },
};

main(scenarios, (address, name) => new Store(address, name));

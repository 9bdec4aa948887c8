// postgres.js with its defaults against the SQL listener. The address is HTTP,SQL.
"use strict";

const { createRequire } = require("node:module");
const path = require("node:path");
const { Readable } = require("node:stream");
const { text } = require("node:stream/consumers");
const { pipeline } = require("node:stream/promises");

const postgres = createRequire(path.join(process.env.NODE_PACKAGES, "package.json"))("postgres").default;
const { equal, eventually, main } = require("./scenario.js");

const VALUES = [
  ["boolean", true], ["smallint", -7], ["integer", 2 ** 31 - 1], ["bigint", "-9223372036854775808"], ["real", 0.5], ["double precision", 1e300],
  ["numeric", "12345678901234567890.123456789012"], ["text", "çelik, \"a\""], ["bytea", Buffer.from([0, 255])], ["uuid", "00000000-0000-0000-0000-000000000007"],
  ["jsonb", { a: [1] }], ["date", new Date("2027-01-09")], ["time", "01:02:03"], ["timestamptz", new Date("2027-01-09T01:02:03.004Z")], ["interval", "3 days"],
];

function open(address, scenario) {
  const sql = postgres(`postgresql://ann@${address.split(",")[1]}/daybook`);
  return { sql, name: `js_${scenario}_${process.hrtime.bigint().toString(36)}`, close: () => sql.end() };
}

function codeOf(query) {
  return query.then(() => "no error", (error) => error.code);
}

const scenarios = {
  async types({ sql, name }) {
    for (const [number, [kind, value]] of VALUES.entries()) {
      const table = sql(`${name}_${number}`);
      await sql`CREATE TABLE ${table} (one ${sql.unsafe(kind)}, many ${sql.unsafe(kind)}[])`;
      // The driver takes the type of an array of booleans, bytes or dates from its first element.
      const many = ["number", "string"].includes(typeof value) ? [value, value] : null;
      await sql`INSERT INTO ${table} VALUES (${value}, ${many})`;
      equal([{ one: value, many }], [...(await sql`SELECT * FROM ${table} WHERE one = ${value}`)], kind);
    }
  },

  async batches_and_copy({ sql, name }) {
    await sql`CREATE TABLE ${sql(name)} (id int PRIMARY KEY, name text)`;
    await sql`INSERT INTO ${sql(name)} ${sql([{ id: 1, name: "a" }, { id: 2, name: null }])}`;
    const failing = sql.begin((all) => [all`INSERT INTO ${sql(name)} VALUES (3, 'c')`, all`INSERT INTO ${sql(name)} VALUES (1, 'again')`]);
    equal("23505", await codeOf(failing), "a pipeline");

    await pipeline(Readable.from(["3\tcopied\n"]), await sql`COPY ${sql(name)} FROM STDIN`.writable());
    equal("1\ta\n2\t\\N\n3\tcopied\n", await text(await sql`COPY (SELECT * FROM ${sql(name)} ORDER BY id) TO STDOUT`.readable()), "COPY");
  },

  async cursors({ sql }) {
    const sizes = [];
    for await (const rows of sql`SELECT n FROM generate_series(1, ${25}) n`.cursor(10)) sizes.push(rows.length);
    equal([10, 10, 5], sizes, "the parts");
  },

  async a_migration({ sql, name }) {
    await sql`CREATE TABLE ${sql(name)} AS SELECT 1 AS id`;
    const session = await sql.reserve();
    const read = async () => [...(await session`SELECT * FROM ${sql(name)} WHERE id = ${1}`)];
    await read();
    await sql`ALTER TABLE ${sql(name)} ADD note text`;
    equal([{ id: 1, note: null }], await read(), "the driver prepares the statement again");
    session.release();
  },

  async cancellation_and_errors({ sql, name }) {
    const sleeping = sql`SELECT pg_sleep(${3600}) AS ${sql(name)}`.execute();
    const code = codeOf(sleeping);
    await eventually("the sleep", async () => (await sql`SELECT 1 FROM pg_stat_activity WHERE state = 'active' AND query LIKE ${`SELECT pg_sleep%${name}%`}`).length);
    await sleeping.cancel();
    equal("57014", await code, "a cancelled statement");
    equal("42P01", await codeOf(sql`SELECT * FROM nowhere_at_all`), "a missing table");
  },
};

main(scenarios, open);

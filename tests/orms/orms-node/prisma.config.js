// Lets Prisma's commands use the schema engine for WebAssembly. The native engine is not in any npm package.
//
// The adapter refuses the types `"char"`, `name` and `name[]` even in PostgreSQL's own catalog. So this file converts them as the
// native engine does. The engine then fails, like the native one, if it expects a `"char"` and the server sends a text.

import { PrismaPg } from "@prisma/adapter-pg";
import pg from "pg";

const CHAR_OID = 18;
const TEXT_OIDS = { [CHAR_OID]: 25, 19: 25, 1003: 1009 };
const PRISMA_CHARACTER = 6;

// The engine runs one query at a time.
let lastOids = [];
const addFields = pg.Result.prototype.addFields;
pg.Result.prototype.addFields = function (fields) {
  lastOids = fields.map((field) => field.dataTypeID);
  addFields.call(this, fields.map((field) => ({ ...field, dataTypeID: TEXT_OIDS[field.dataTypeID] ?? field.dataTypeID })));
};

class Adapter extends PrismaPg {
  async connect() {
    const connection = await super.connect();
    const queryRaw = connection.queryRaw.bind(connection);
    connection.queryRaw = async (query) => {
      const result = await queryRaw(query);
      return { ...result, columnTypes: result.columnTypes.map((type, at) => (lastOids[at] === CHAR_OID ? PRISMA_CHARACTER : type)) };
    };
    return connection;
  }
}

export default {
  experimental: { adapter: true },
  engine: "js",
  schema: "schema.prisma",
  adapter: async () => new Adapter({ connectionString: process.env.DATABASE_URL }),
};

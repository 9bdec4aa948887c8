// Writes and reads vectors with pgvector's support for node-postgres, and with Drizzle.

import { cosineDistance } from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import { integer, pgTable, vector } from "drizzle-orm/pg-core";
import pg from "pg";
import pgvector from "pgvector/pg";

import { report } from "./report.js";

const [plain, client] = [new pg.Client(process.argv[2]), new pg.Client(process.argv[2])];
await Promise.all([plain.connect(), client.connect()]);
await client.query("CREATE EXTENSION IF NOT EXISTS vector");
await pgvector.registerTypes(client);
await client.query("CREATE TABLE items (id int PRIMARY KEY, embedding vector(3))");
await client.query("CREATE INDEX ON items USING hnsw (embedding vector_cosine_ops)");
await client.query("INSERT INTO items VALUES (1, $1), (2, $2)", [pgvector.toSql([1, 2, 3]), pgvector.toSql([0.1, -5, 1e-7])]);

const items = pgTable("items", { id: integer(), embedding: vector({ dimensions: 3 }) });
const database = drizzle(plain);
await database.insert(items).values({ id: 3, embedding: [3, 1, 1] });

const nearest = "SELECT *, embedding <=> $1 AS distance FROM items ORDER BY embedding <=> $1 LIMIT 5";
await report({
  pg: async () => (await client.query(nearest, [pgvector.toSql([3, 1, 2])])).rows,
  drizzle: () => database.select().from(items).orderBy(cosineDistance(items.embedding, [3, 1, 2])).limit(2),
});
await Promise.all([plain.end(), client.end()]);

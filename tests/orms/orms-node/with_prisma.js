// Reads with Prisma, in the order of the topics of its manual.

import { PrismaPg } from "@prisma/adapter-pg";
import generated from "./client/index.js";
import { report } from "./report.js";

const { Prisma, PrismaClient } = generated;
const db = new PrismaClient({ adapter: new PrismaPg({ connectionString: process.argv[2] }) });
const byId = { orderBy: { id: "asc" } };
const id = { id: true };

/** The ids that each condition finds. */
const each = (model, ...conditions) => conditions.map((where) => model.findMany({ where, select: id, ...byId }));
/** Prisma loads relations with lateral joins, or with one query for each table. */
const bothWays = (model, query) => ["join", "query"].map((relationLoadStrategy) => model.findMany({ ...byId, ...query, relationLoadStrategy }));

await report({
  // CRUD, and selecting fields
  "find many": () => [db.author.findMany(byId), db.book.findMany(byId), db.review.findMany(byId)],
  "find unique": () => [db.author.findUnique({ where: { email: "ann@example.com" } }), db.book.findUniqueOrThrow({ where: { id: 3 } })],
  "batched find unique": () => [1, 2, 9].map((id) => db.author.findUnique({ where: { id } })),
  "compound key": () => [3, 6].map((bookId) => db.placement.findUnique({ where: { shelfId_bookId: { shelfId: 1, bookId } } })),
  "find first": () => db.book.findFirst({ where: { pages: { gt: 100 } }, orderBy: { published: "desc" } }),
  "select and omit": () => [db.author.findMany({ select: { name: true }, ...byId }), db.author.findMany({ omit: { profile: true }, ...byId })],
  // Relation queries
  "include a list": () => bothWays(db.author, { include: { books: byId } }),
  "include one": () => bothWays(db.book, { include: { author: { include: { mentor: true } } } }),
  "nested select": () => bothWays(db.author, { select: { name: true, books: { ...byId, select: { title: true, reviews: byId } } } }),
  "filtered and limited list": () =>
    bothWays(db.author, { include: { books: { where: { price: { gt: 10 } }, orderBy: [{ price: "desc" }, { id: "asc" }], skip: 1, take: 2 } } }),
  "many to many": () => bothWays(db.shelf, { include: { placements: { orderBy: { bookId: "asc" }, include: { book: true } } } }),
  "count of relations": () => bothWays(db.author, { select: { _count: { select: { pupils: true, books: { where: { pages: { gt: 200 } } } } } } }),
  "some, every and none": () =>
    each(db.author, { books: { some: { reviews: { some: { stars: 5 } } } } }, { books: { every: { price: { gt: 5 } } } }, { books: { none: {} } }),
  "is and is not": () => each(db.author, { mentor: { is: { name: "Ann Lee" } } }, { mentor: { isNot: { active: true } } }, { mentor: null }),
  "fluent": () => db.book.findUnique({ where: { id: 2 } }).author().books(byId),
  // Filtering and sorting
  "comparisons": () =>
    each(db.book, { price: { gte: "16.25" } }, { pages: { in: [60, 120] } }, { pages: { notIn: [60] } }, { pages: null }, { weight: { lt: 0.6 } }),
  "times": () => [
    ...each(db.book, { published: { gte: new Date("2024-01-01T00:00:00Z") } }),
    ...each(db.review, { written: { lt: new Date("2024-02-01T12:00:00Z") } }),
    ...each(db.author, { born: new Date("2000-02-29") }),
  ],
  "logic": () => each(db.author, { OR: [{ active: false }, { email: { endsWith: ".org" } }], NOT: { name: { startsWith: "Eve" } } }),
  "text": () =>
    each(db.book, { title: { contains: "Sea" } }, { title: { contains: "SEA", mode: "insensitive" } }, { title: { in: ["the sea 5"], mode: "insensitive" } }),
  "uuid": () => each(db.author, { token: "c81e728d-9d4c-2f63-6f06-7f89cc14862c" }, { token: { in: ["c4ca4238-a0b9-2382-0dcc-509a6f75849b"] } }),
  "enum": () => [...each(db.book, { format: "ebook" }, { format: { in: ["ebook", "hardcover"] } }), db.book.findMany({ orderBy: [{ format: "asc" }, { id: "asc" }] })],
  "two columns": () => each(db.author, { id: { gt: db.author.fields.mentorId } }),
  "order of NULLs": () => db.book.findMany({ select: id, orderBy: [{ pages: { sort: "desc", nulls: "last" } }, { id: "asc" }] }),
  "order by a relation": () => db.book.findMany({ select: id, orderBy: [{ author: { born: "desc" } }, { id: "asc" }] }),
  "order by a count": () => db.author.findMany({ select: id, orderBy: [{ books: { _count: "desc" } }, { id: "asc" }] }),
  // Pagination
  "offset": () => [db.book.findMany({ skip: 3, take: 4, ...byId }), db.book.findMany({ take: -2, ...byId })],
  "cursor": () => db.book.findMany({ cursor: { id: 7 }, skip: 1, take: 4, ...byId }),
  "cursor with two keys": () => db.book.findMany({ cursor: { id: 7 }, take: 6, orderBy: [{ price: "desc" }, { id: "asc" }] }),
  // Aggregation
  "aggregate": () => db.book.aggregate({ _avg: { price: true, pages: true }, _sum: { price: true, weight: true }, _max: { published: true }, _count: true }),
  "aggregate of a page": () => db.review.aggregate({ _avg: { stars: true }, _min: { written: true }, take: 10, ...byId }),
  "count": () => [db.book.count({ where: { author: { active: true } } }), db.book.count({ select: { _all: true, pages: true } })],
  "group by": () =>
    db.book.groupBy({ by: ["authorId"], _sum: { price: true }, _count: { _all: true }, having: { pages: { _avg: { gt: 100 } } }, orderBy: { _sum: { price: "desc" } } }),
  "distinct": () => db.book.findMany({ distinct: ["authorId"], orderBy: [{ price: "desc" }, { id: "asc" }] }),
  // Special fields
  "JSON paths": () =>
    each(
      db.author,
      { profile: { path: ["city"], equals: "Oslo" } },
      { profile: { path: ["awards"], gt: 4 } },
      { profile: { path: ["agent", "name"], string_starts_with: "K" } },
    ),
  "JSON arrays": () => each(db.author, { profile: { path: ["languages"], array_contains: ["no"] } }, { profile: { path: ["languages"], array_ends_with: "es" } }),
  "JSON nulls": () => each(db.author, ...[Prisma.DbNull, Prisma.JsonNull, Prisma.AnyNull].map((equals) => ({ profile: { equals } }))),
  "scalar lists": () =>
    each(db.book, ...[{ has: "poetry" }, { hasEvery: ["travel", "history"] }, { hasSome: ["science"] }, { isEmpty: true }, { equals: ["history"] }].map((keywords) => ({ keywords }))),
  // Transactions and raw queries
  "batch transaction": () => db.$transaction([db.book.count(), db.book.findMany({ take: 2, ...byId })], { isolationLevel: "RepeatableRead" }),
  "interactive transaction": () => db.$transaction(async (tx) => tx.review.count({ where: { bookId: (await tx.book.findFirst({ skip: 1, ...byId })).id } })),
  "raw": () => db.$queryRaw`SELECT author_id, count(*), sum(price), max(published) FROM books WHERE id IN (${Prisma.join([1, 2, 3])}) GROUP BY 1 ORDER BY 1`,
});
await db.$disconnect();

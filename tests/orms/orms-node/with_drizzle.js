// Reads with Drizzle, in the order of the topics of its manual.

import * as d from "drizzle-orm";
import { drizzle } from "drizzle-orm/node-postgres";
import * as pg from "drizzle-orm/pg-core";
import { report } from "./report.js";

const { asc, desc, eq, gt, sql } = d;

const authors = pg.pgTable("authors", {
  id: pg.serial().primaryKey(),
  name: pg.varchar({ length: 80 }),
  email: pg.text(),
  born: pg.date(),
  active: pg.boolean(),
  token: pg.uuid(),
  mentorId: pg.integer("mentor_id"),
  profile: pg.jsonb(),
});
const books = pg.pgTable("books", {
  id: pg.bigint({ mode: "number" }).primaryKey(),
  authorId: pg.integer("author_id"),
  title: pg.text(),
  format: pg.pgEnum("format", ["paperback", "hardcover", "ebook"])(),
  price: pg.numeric({ precision: 8, scale: 2 }),
  pages: pg.integer(),
  weight: pg.doublePrecision(),
  keywords: pg.text().array(),
  published: pg.timestamp({ withTimezone: true }),
});
const reviews = pg.pgTable("reviews", {
  id: pg.serial().primaryKey(),
  bookId: pg.bigint("book_id", { mode: "number" }),
  stars: pg.smallint(),
  body: pg.text(),
  written: pg.timestamp({ precision: 3 }),
  readingTime: pg.interval("reading_time"),
});
const shelves = pg.pgTable("shelves", { id: pg.serial().primaryKey(), label: pg.text() });
const placements = pg.pgTable("placements", { shelfId: pg.integer("shelf_id"), bookId: pg.bigint("book_id", { mode: "number" }) });

const parent = (one, column, table) => one(table, { fields: [column], references: [table.id] });
const schema = {
  authors,
  books,
  reviews,
  shelves,
  placements,
  ofAuthors: d.relations(authors, ({ one, many }) => ({ books: many(books), mentor: parent(one, authors.mentorId, authors) })),
  ofBooks: d.relations(books, ({ one, many }) => ({ reviews: many(reviews), author: parent(one, books.authorId, authors) })),
  ofReviews: d.relations(reviews, ({ one }) => ({ book: parent(one, reviews.bookId, books) })),
  ofShelves: d.relations(shelves, ({ many }) => ({ placements: many(placements) })),
  ofPlacements: d.relations(placements, ({ one }) => ({ shelf: parent(one, placements.shelfId, shelves), book: parent(one, placements.bookId, books) })),
};

const db = drizzle(process.argv[2], { schema });
const byId = { orderBy: (table) => asc(table.id) };
const mentors = pg.alias(authors, "mentors");
const isOwnBook = eq(books.authorId, authors.id);

const all = (table, fields) => db.select(fields).from(table).orderBy(table.id);
/** The ids that each condition finds. */
const each = (table, ...conditions) => conditions.map((condition) => all(table, { id: table.id }).where(condition));
const totals = () => db.select({ authorId: books.authorId, total: d.sum(books.price).as("total") }).from(books).groupBy(books.authorId);

await report({
  // Relational queries
  "find many": () => db.query.authors.findMany(byId),
  "find first": () => db.query.books.findFirst({ where: gt(books.pages, 100), orderBy: desc(books.published) }),
  "with a list": () => db.query.authors.findMany({ ...byId, with: { books: byId } }),
  "with one": () => db.query.books.findMany({ ...byId, with: { author: { with: { mentor: true } } } }),
  "nested lists": () => db.query.authors.findMany({ ...byId, columns: { name: true }, with: { books: { ...byId, columns: { title: true }, with: { reviews: byId } } } }),
  "limited list": () =>
    db.query.authors.findMany({ ...byId, limit: 3, offset: 1, with: { books: { where: gt(books.price, "10"), orderBy: [desc(books.price), books.id], limit: 2 } } }),
  "many to many": () => db.query.shelves.findMany({ ...byId, with: { placements: { orderBy: placements.bookId, columns: {}, with: { book: true } } } }),
  "extras": () => db.query.authors.findMany({ ...byId, with: { books: { ...byId, extras: (book) => ({ length: sql`length(${book.title})`.as("length") }) } } }),
  "prepared with placeholders": () => {
    const query = db.query.authors.findMany({ ...byId, where: gt(authors.id, sql.placeholder("id")), with: { books: { ...byId, limit: sql.placeholder("limit") } } });
    const prepared = query.prepare("first_books");
    return [prepared.execute({ id: 1, limit: 1 }), prepared.execute({ id: 0, limit: 3 })];
  },
  // Select
  "select": () => [all(authors), all(books), all(reviews)],
  "expressions": () => all(books, { lower: sql`lower(${books.title})`, gross: sql`${books.price} * ${1.25}`, year: sql`extract(year from ${books.published})` }),
  "distinct": () => [
    db.selectDistinct({ pages: books.pages }).from(books).orderBy(books.pages),
    db.selectDistinctOn([books.authorId]).from(books).orderBy(books.authorId, desc(books.published)),
  ],
  "limit and offset": () => db.select().from(books).orderBy(desc(books.pages), books.id).limit(5).offset(2),
  "cursor pagination": () => all(books).where(d.or(gt(books.price, "14"), d.and(eq(books.price, "14"), gt(books.id, 9)))).limit(4),
  "with clause": () => {
    const spent = db.$with("spent").as(totals());
    return db.with(spent).select().from(spent).where(gt(spent.total, 50)).orderBy(spent.authorId);
  },
  "subquery": () => {
    const spent = totals().as("spent");
    return all(authors).leftJoin(spent, eq(spent.authorId, authors.id));
  },
  "aggregates": () =>
    db.select({ all: d.count(), kinds: d.countDistinct(books.pages), mean: d.avg(books.price), sum: d.sumDistinct(books.pages), last: d.max(books.published) }).from(books),
  "having": () => totals().having(gt(d.count(), 3)).orderBy(books.authorId),
  "group by a key": () => all(authors, { ...d.getTableColumns(authors), books: d.count(books.id) }).leftJoin(books, isOwnBook).groupBy(authors.id),
  "count": () => [db.$count(books, gt(books.pages, 100)), all(authors, { name: authors.name, books: db.$count(books, isOwnBook) })],
  // Filters
  "comparisons": () =>
    each(books, d.gte(books.price, "16.25"), d.ne(books.pages, 60), d.isNull(books.pages), d.notBetween(books.weight, 0.5, 1), d.lt(books.published, new Date("2024-01-01"))),
  "other types": () => each(authors, eq(authors.token, "c81e728d-9d4c-2f63-6f06-7f89cc14862c"), d.not(eq(authors.active, true)), gt(authors.born, "1984-01-01")),
  "enum": () => [...each(books, eq(books.format, "ebook"), d.inArray(books.format, ["ebook", "hardcover"])), db.select().from(books).orderBy(books.format, books.id)],
  "in": () => each(authors, d.inArray(authors.id, [1, 4]), d.notInArray(authors.id, db.select({ id: books.authorId }).from(books))),
  "exists": () => each(authors, d.exists(db.select().from(books).where(d.and(isOwnBook, gt(books.pages, 450)))), d.notExists(db.select().from(books).where(isOwnBook))),
  "like": () => each(books, d.like(books.title, "The%"), d.ilike(books.title, "%SEA%"), d.notIlike(books.title, "%a%")),
  "arrays": () => each(books, ...[d.arrayContains, d.arrayContained, d.arrayOverlaps].map((test) => test(books.keywords, ["history", "poetry"]))),
  "JSON": () => each(authors, sql`${authors.profile}->>${"city"} = ${"Oslo"}`, sql`${authors.profile} @> ${{ awards: 3 }}`, sql`(${authors.profile}->'awards')::int > ${4}`),
  // Joins
  "joins": () => ["innerJoin", "leftJoin", "rightJoin", "fullJoin"].map((join) => db.select().from(authors)[join](mentors, eq(authors.mentorId, mentors.id)).orderBy(authors.id, mentors.id)),
  "cross join": () => db.select({ name: authors.name, label: shelves.label }).from(authors).crossJoin(shelves).orderBy(authors.id, shelves.id),
  "lateral": () => {
    const newest = db.select().from(books).where(isOwnBook).orderBy(desc(books.published)).limit(2).as("newest");
    return db.select().from(authors).leftJoinLateral(newest, sql`true`).orderBy(authors.id, newest.id);
  },
  // Set operations, transactions and the operator `sql`
  "set operations": () =>
    [pg.union, pg.unionAll, pg.intersect, pg.intersectAll, pg.except, pg.exceptAll].map((combine) =>
      combine(db.select({ id: books.authorId }).from(books), db.select({ id: authors.id }).from(authors).where(gt(authors.id, 1))).orderBy(sql`1`).limit(20),
    ),
  "transaction": () => db.transaction((tx) => tx.transaction((inner) => inner.$count(reviews)), { isolationLevel: "repeatable read", accessMode: "read only" }),
  "execute": async () =>
    (await db.execute(sql`select date_trunc('month', written) as month, avg(stars), sum(reading_time) from ${reviews} where stars > ${1} group by 1 order by 1`)).rows,
});
await db.$client.end();

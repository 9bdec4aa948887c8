// SQL statements over HTTP.

import { type Resource, useLoad } from "./hooks";
import { request } from "./request";
import type { Paged, SqlRequest, SqlResult } from "./types";

const NAMES_MAX = 10_000;

/** For `useNames`: all tables and views, except those that sinks keep for their own queries. */
export const RELATIONS = `daybook.definitions
  WHERE kind IN ('table', 'view', 'materialized view') AND name NOT LIKE '(sink) %'`;

/** The names of the types of numbers. */
export const NUMERIC = /^((small|big)int|integer|int\d|float\d|real|double precision|numeric(\(.*\))?)$/;

export function runSql(body: SqlRequest, signal?: AbortSignal): Promise<SqlResult> {
  return request("POST", "sql", { body, signal });
}

/** The rows of a query of the catalog, by the names of their columns. Not for user data: large numbers lose digits. */
export async function selectRows<T>(query: string, signal: AbortSignal, limit?: number): Promise<T[]> {
  const { columns, rows } = await runSql({ query, limit }, signal);
  const value = (text: string | null | undefined, type: string) => {
    if (text == null) return null;
    if (type === "bool") return text.startsWith("t");
    return NUMERIC.test(type) ? Number(text) : text;
  };
  return rows.map((row) => Object.fromEntries(columns.map(({ name, type }, at) => [name, value(row[at], type)])) as T);
}

/** Keeps the result of `selectRows` current. */
export function useRows<T>(query: string): Resource<T[]> {
  return useLoad(query, "", (signal) => selectRows<T>(query, signal));
}

/** The choices of a field. `from` is what follows FROM, and has the column `name`. */
export function useNames(from: string): Resource<string[]> {
  const query = `SELECT name FROM ${from} ORDER BY name`;
  const load = async (signal: AbortSignal) =>
    (await runSql({ query, limit: NAMES_MAX }, signal)).rows.map(([name]) => name!);
  return useLoad(query, "", load, 0);
}

/** One page of a query of the catalog. The search applies to its column `name`. */
export async function selectPage<T>(
  query: string,
  order: string,
  page: { search: string; offset: number; limit: number },
  signal: AbortSignal,
): Promise<Paged<T>> {
  const items = await selectRows<T & { total: number }>(
    `SELECT *, count(*) OVER () AS total FROM (${query}) AS listed
    WHERE strpos(lower(name), lower(${literal(page.search)})) > 0
    ORDER BY ${order} LIMIT ${page.limit} OFFSET ${page.offset}`,
    signal,
  );
  return { items, total: items[0]?.total ?? 0 };
}

export function identifier(name: string): string {
  return `"${name.replaceAll('"', '""')}"`;
}

/** For a name of the catalog, which is `schema.name` outside the schema `public`. */
export function qualified(name: string): string {
  return name
    .split(/\.(.*)/s, 2)
    .map(identifier)
    .join(".");
}

export function literal(text: string): string {
  return `'${text.replaceAll("'", "''")}'`;
}

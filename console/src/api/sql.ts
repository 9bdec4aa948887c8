// SQL statements over HTTP.

import { type Resource, useLoad } from "./hooks";
import { request } from "./request";
import type { SqlRequest, SqlResult } from "./types";

/** The names of the types of numbers. */
export const NUMERIC = /^((small|big)int|integer|int\d|float\d|real|double precision|numeric(\(.*\))?)$/;

export function runSql(body: SqlRequest, signal?: AbortSignal): Promise<SqlResult> {
  return request("POST", "sql", { body, signal });
}

/** The rows of a query of the catalog, by the names of their columns. Not for user data: large numbers lose digits. */
export async function selectRows<T>(query: string, signal: AbortSignal): Promise<T[]> {
  const { columns, rows } = await runSql({ query }, signal);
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

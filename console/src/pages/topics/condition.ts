// Finds the records of a topic that satisfy an SQL condition.

import { literal, runSql } from "../../api/sql";
import type { RecordData } from "../../api/types";
import type { Query } from "../../route";
import type { ListedRecord } from "./record-data";

export const DEFAULT_LIMIT = 50;
/** More than a cell of the list shows. */
const CHARACTERS_MAX = 400;

/** `query` has the parameters of a scan, and the condition in `where`. */
export async function matchingRecords(topic: string, query: Query, signal: AbortSignal): Promise<ListedRecord[]> {
  const { where, search, partition, offset, time_ms, from } = query;
  const limit = Number(query.limit) || DEFAULT_LIMIT;
  const conditions = [
    // The line break ends a comment in the condition.
    `(${where}\n)`,
    search && `strpos(lower(concat_ws(' ', key, value, headers::text)), lower(${literal(String(search))})) > 0`,
    partition && `partition = ${Number(partition)}`,
    offset && `"offset" >= ${Number(offset)}`,
    time_ms && `"timestamp" >= ${literal(new Date(Number(time_ms)).toISOString())}`,
  ];
  const direction = from === "oldest" || offset || time_ms ? "ASC" : "DESC";
  const select = `SELECT partition, "offset", extract(epoch FROM "timestamp") AS seconds,
      left(key, ${CHARACTERS_MAX}) AS key_start, left(value, ${CHARACTERS_MAX}) AS value_start
    FROM records(${literal(topic)}) WHERE ${conditions.filter(Boolean).join(" AND ")}
    ORDER BY "timestamp" ${direction}, partition, "offset" ${direction} LIMIT ${limit}`;

  const { rows } = await runSql({ query: select, limit, read_only: true }, signal);
  return rows.map(([partition, offset, seconds, key, value]) => ({
    partition: Number(partition),
    offset: Number(offset),
    timestamp_ms: Math.round(Number(seconds) * 1000),
    key: excerpt(key),
    value: excerpt(value),
    headers: [],
    isExcerpt: true,
  }));
}

function excerpt(text: string | null | undefined): RecordData | null {
  return text == null ? null : { format: "text", text, bytes: text.length, truncated: true };
}

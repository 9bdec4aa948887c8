// Tests a connection with PREVIEW SOURCE, which also lists the tables of a database.

import { type Resource, useLoad } from "../../api/hooks";
import { selectRows } from "../../api/sql";
import { plural } from "../../format";
import { ErrorNotice, Notice } from "../../ui/states";
import { type Option, through, withOptions } from "./statements";
import { SYSTEMS } from "./systems";

export const TABLES_MAX = 10_000;

export interface UpstreamTable {
  schema: string;
  table: string;
  columns: number;
  key: string | null;
  warning: string | null;
}

/** For a connection that exists, give its `name`. Otherwise give its `options`. */
export function previewQuery({ kind, name }: { kind: string; name?: string }, options: Option[] = []): string {
  const start = `PREVIEW SOURCE FROM ${name ? through({ kind, name }) : kind}`;
  return withOptions(start, [...options, ...Object.entries(SYSTEMS[kind]?.testOptions ?? {})]).query;
}

/** Connects once for each `attempt`. */
export function usePreview(query: string | undefined, attempt = 0): Resource<UpstreamTable[]> {
  const key = query ? `${attempt} ${query}` : null;
  return useLoad(key, "", (signal) => selectRows<UpstreamTable>(query!, signal, TABLES_MAX), 0);
}

export function TestResult({ kind, preview: { data, error } }: { kind: string; preview: Resource<UpstreamTable[]> }) {
  if (error) return <ErrorNotice error={error} />;
  if (!data) return <Notice tone="neutral">Connecting…</Notice>;

  const tables = SYSTEMS[kind]?.source === "tables" && ` Daybook found ${plural(data.length, "table")}.`;
  return (
    <Notice tone="good">
      <p role="status">The connection works.{tables}</p>
    </Notice>
  );
}

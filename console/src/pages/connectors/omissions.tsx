// What a source does not capture, although its options select it.

import { useLoad } from "../../api/hooks";
import { literal, selectRows, useRows } from "../../api/sql";
import type { Sink } from "../../api/types";
import { plural, sentence } from "../../format";
import { link, parameter } from "../../route";
import { CopyButton } from "../../ui/controls";
import { Card } from "../../ui/layout";
import { Empty, Loaded, Notice } from "../../ui/states";
import { SlicedTable } from "../../ui/table";
import { TABLES_MAX } from "./preview";

type Omission = Record<"omitted" | "reason" | "remedy", string> & Record<"schema" | "table" | "column", string | null>;

const PARTS: Record<string, string> = { source: "Everything", table: "The table", changes: "Some changes" };

export function Omissions({ source }: { source: string }) {
  const query = `SELECT "schema", "table", omitted, "column", reason, remedy ${ofSource(source)}
    ORDER BY omitted <> 'source', 1, 2, 3, 4`;
  const omissions = useLoad(query, "", (signal) => selectRows<Omission>(query, signal, TABLES_MAX));

  return (
    <Card>
      <Loaded resource={omissions}>
        {(rows) => (
          <SlicedTable
            label="Omissions"
            rows={rows}
            empty={<Empty title="The source captures all that its options select" permittedOnly />}
            columns={[
              { title: "Table", cell: ({ schema, table }) => table && <strong>{`${schema}.${table}`}</strong> },
              { title: "Omitted", cell: ({ omitted, column }) => PARTS[omitted] ?? `The column ${column}` },
              { title: "Reason", kind: "wrap", cell: ({ reason }) => reason },
              { title: "Remedy", kind: "wrap", cell: remedy },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}

export function SourceOmissionsNotice({ source }: { source: string }) {
  const tables = useRows<{ count: number }>(
    `SELECT count(*) AS count FROM (SELECT DISTINCT "schema", "table" ${ofSource(source)} AND omitted <> 'source') AS tables`,
  ).data?.[0]?.count;
  if (!tables || parameter("tab") === "omissions") return null;
  return (
    <OmissionsNotice source={source} text={`The source omits ${plural(tables, "table")}, completely or in part.`} />
  );
}

/** For a sink of all tables of a source. It does not count the tables that the sink excludes. */
export function SinkOmissionsNotice({ sink: { name, input } }: { sink: Sink }) {
  const text = useRows<{ omissions: string | null }>(
    `SELECT omissions FROM daybook.sinks WHERE name = ${literal(name)}`,
  ).data?.[0]?.omissions;
  const written = /^SOURCE (.*)$/s.exec(input ?? "")?.[1];
  if (!text || !written) return null;

  const source = written.startsWith('"') ? written.slice(1, -1).replaceAll('""', '"') : written;
  return <OmissionsNotice source={source} text={sentence(text.split(";")[0]!)} />;
}

function OmissionsNotice({ source, text }: { source: string; text: string }) {
  return (
    <Notice tone="warning">
      <p>
        {text} <a href={link(["sources", source], { tab: "omissions" })}>See what is missing</a>
      </p>
    </Notice>
  );
}

function ofSource(source: string): string {
  return `FROM daybook.source_omissions WHERE source = ${literal(source)}`;
}

function remedy({ remedy }: Omission) {
  if (!/^(ALTER|GRANT) /.test(remedy)) return remedy;
  return (
    <>
      <code>{remedy}</code> <CopyButton text={remedy} label="Copy the statement" />
    </>
  );
}

// The tables of a source, and the progress of their copy.

import { useLoad } from "../../api/hooks";
import { literal, selectRows, useRows } from "../../api/sql";
import type { TableStatus } from "../../api/types";
import { count, percent, plural, sentence } from "../../format";
import { link } from "../../route";
import { Bar, Card } from "../../ui/layout";
import { Empty, Loaded } from "../../ui/states";
import { Status } from "../../ui/status";
import { SlicedTable } from "../../ui/table";
import { TABLES_MAX } from "./preview";

const COPY_REFRESH_MS = 1000;

type SourceTable = Record<"schema" | "table" | "topic" | "state", string> &
  Record<"reason" | "remedy", string | null> &
  Record<"rows_copied" | "rows_about" | "copy_progress", number | null>;
type Rejected = { topic: string; rejected_rows: number | null; rejected_reason: string };

export function SourceTables({ name, isCopying }: { name: string; isCopying: boolean }) {
  const own = `FROM daybook.source_tables WHERE source = ${literal(name)}`;
  const everyMs = isCopying ? COPY_REFRESH_MS : undefined;
  const query = `SELECT "schema", "table", topic, state, reason, remedy, rows_copied, rows_about, copy_progress
    ${own} ORDER BY reason IS NULL, copy_progress IS NULL, 1, 2`;
  const tables = useLoad(query, "", (signal) => selectRows<SourceTable>(query, signal, TABLES_MAX), everyMs);
  const stored = useRows<TableStatus>(
    `SELECT name, topic, rows FROM daybook.tables WHERE topic IN (SELECT topic ${own})`,
  ).data;
  // These columns wait until the tables have caught up, which must not delay the progress.
  const rejected = useRows<Rejected>(
    `SELECT topic, rejected_rows, rejected_reason ${own} AND rejected_reason IS NOT NULL`,
  ).data;

  const storedOf = ({ topic }: SourceTable) => stored?.find((each) => each.topic === topic);
  function tableLink(table: SourceTable) {
    const name = storedOf(table)?.name;
    return name && <a href={link(["tables", name])}>{name}</a>;
  }

  function problem({ topic, reason, remedy }: SourceTable) {
    if (reason)
      return (
        <>
          {sentence(reason)}
          <small>{remedy}</small>
        </>
      );

    const found = rejected?.find((each) => each.topic === topic);
    return (
      found && (
        <>
          {found.rejected_rows ? plural(found.rejected_rows, "rejected row") : ""}
          <small>{found.rejected_reason}</small>
        </>
      )
    );
  }
  return (
    <Card>
      <Loaded resource={tables}>
        {(rows) => (
          <SlicedTable
            label="Tables"
            rows={rows}
            rowKey={(table) => table.topic}
            empty={<Empty title="The source captures no tables" permittedOnly />}
            columns={[
              {
                title: "Captured table",
                cell: ({ schema, table }) => (
                  <strong>
                    {schema}.{table}
                  </strong>
                ),
              },
              { title: "State", cell: ({ state }) => <Status word={state} /> },
              rows.some((table) => table.copy_progress != null) && { title: "Copied", cell: progress },
              { title: "Rows", kind: "number", cell: (table) => count(storedOf(table)?.rows) },
              { title: "Table in Daybook", cell: tableLink },
              { title: "Topic", cell: ({ topic }) => <a href={link(["topics", topic])}>{topic}</a> },
              rows.some(problem) && { title: "Problem", kind: "wrap", cell: problem },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}

function progress({ copy_progress, rows_copied, rows_about }: SourceTable) {
  if (copy_progress == null) return null;
  return (
    <div class="row">
      <Bar share={copy_progress} />
      {percent(copy_progress)}
      <small>
        {count(rows_copied)} {rows_about ? `of about ${count(rows_about)}` : "rows"}
      </small>
    </div>
  );
}

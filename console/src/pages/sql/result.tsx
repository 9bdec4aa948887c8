// The result of a statement. Values stay text, so numbers keep all their digits.

import { CircleCheck, Download } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useMemo, useState } from "preact/hooks";
import { useLoad } from "../../api/hooks";
import { NUMERIC, runSql } from "../../api/sql";
import type { SqlResult } from "../../api/types";
import { downloadCsv } from "../../download";
import { duration, plural } from "../../format";
import { parameter } from "../../route";
import { Code, Preview } from "../../ui/code";
import { Button, Segments } from "../../ui/controls";
import { Empty, Loaded, Notice } from "../../ui/states";
import { Status } from "../../ui/status";
import { type Column, SlicedTable } from "../../ui/table";
import { Chart } from "./chart";
import type { Execution } from "./execution";

type Order = { index: number; sign: number };
type Row = SqlResult["rows"][number];

const CELL_CHARACTERS_MAX = 80;
const collator = new Intl.Collator("en", { numeric: true });

export function Result({
  result,
  execution: { query, live, running, seconds },
}: {
  result: SqlResult;
  execution: Execution;
}) {
  const { columns, rows, notices, lsn, truncated, tag } = result;
  const facts = [plural(rows.length, "row"), lsn != null && `LSN ${lsn}`, !live && seconds && duration(seconds)];
  const order = live && columns.length ? liveOrder(query, result) : undefined;
  const save = () =>
    downloadCsv(
      "result",
      columns.map((column) => column.name),
      rows,
    );

  return (
    <>
      {notices.map(({ message, hint }) => (
        <Notice tone="info">
          <p>{message}</p>
          <p>{hint}</p>
        </Notice>
      ))}
      {truncated && (
        <Notice tone="warning">The result has more rows than are shown. Add a condition, or use daybook sql.</Notice>
      )}
      {columns.length ? (
        <>
          <div class="card-status">
            {live && <Status word={running ? "live" : "paused"} />}
            <span class="grow">{running && !live ? "Running…" : facts.filter(Boolean).join(" · ")}</span>
            <Segments
              label="Form of the result"
              name="show"
              options={[
                ["", "Table"],
                ["chart", "Chart"],
              ]}
            />
            <Button kind="quiet" icon={Download} onClick={save}>
              Export CSV
            </Button>
          </div>
          {parameter("show") === "chart" && rows.length ? (
            <Chart result={{ ...result, rows: sortedRows(result, order) }} />
          ) : (
            <Rows
              key={JSON.stringify([query, live, columns])}
              label="Result"
              result={result}
              sorted={order}
              empty={<Empty title="The result has no rows" />}
            />
          )}
        </>
      ) : (
        <Empty icon={CircleCheck} title={tag}>
          The statement has succeeded.
        </Empty>
      )}
    </>
  );
}

interface QueryRowsProps {
  label: string;
  query: string;
  empty: ComponentChildren;
  /** Does not repeat the query. */
  once?: boolean;
}

/** The current rows of a query that the console has written. */
export function QueryRows({ label, query, empty, once }: QueryRowsProps) {
  const resource = useLoad(query, "", (signal) => runSql({ query, read_only: true }, signal), once ? 0 : undefined);
  return <Loaded resource={resource}>{(result) => <Rows label={label} result={result} empty={empty} />}</Loaded>;
}

function Rows({
  label,
  result,
  sorted,
  empty,
}: {
  label: string;
  result: SqlResult;
  sorted?: Order;
  empty: ComponentChildren;
}) {
  const [order, setOrder] = useState(sorted);
  const rows = useMemo(() => sortedRows(result, order), [result, order]);

  const columns = result.columns.map(({ name, type }, index): Column<Row> => {
    const sign = order?.index === index ? order.sign : 0;
    return {
      title: name,
      subtitle: type,
      kind: NUMERIC.test(type) ? "number" : undefined,
      cell: (row) => (
        <Preview
          text={row[index]}
          length={result.columns.length === 1 ? 4 * CELL_CHARACTERS_MAX : CELL_CHARACTERS_MAX}
        />
      ),
      sort: { sign, toggle: () => setOrder({ index, sign: -sign || 1 }) },
    };
  });
  const isShortened = rows.some((row) =>
    row.some((cell) => cell && (cell.length > CELL_CHARACTERS_MAX || cell.includes("\n"))),
  );
  const details = (row: Row) => (
    <div class="stack tight">
      {columns.map(
        ({ title }, index) =>
          row[index] != null && (
            <>
              <strong>{title}</strong>
              <Code label={title} text={row[index]} />
            </>
          ),
      )}
    </div>
  );

  return (
    <SlicedTable
      label={label}
      rows={rows}
      columns={columns}
      empty={empty}
      details={isShortened ? details : undefined}
    />
  );
}

function sortedRows({ columns, rows }: SqlResult, order?: Order): Row[] {
  if (!order) return rows;

  const { index, sign } = order;
  const isNumeric = NUMERIC.test(columns[index]!.type);
  return rows.toSorted((a, b) => sign * compare(a[index] ?? "", b[index] ?? "", isNumeric));
}

/** A subscription delivers rows in no order. This uses the first key of ORDER BY if it is a column of the result. */
function liveOrder(query: string, { columns }: SqlResult): Order {
  const [, key, descending] = /order\s+by\s+"?(\w+)"?(\s+desc)?[^()]*$/.exec(query.toLowerCase()) ?? [];
  const index = columns.findIndex(({ name }, index) => key === name.toLowerCase() || key === String(index + 1));
  return index < 0 ? { index: 0, sign: 1 } : { index, sign: descending ? -1 : 1 };
}

function compare(a: string, b: string, isNumeric: boolean): number {
  if (!isNumeric) return collator.compare(a, b);
  // Digits decide between numbers that are equal as floats.
  return Number(a) - Number(b) || Math.sign(Number(a)) * collator.compare(a, b);
}

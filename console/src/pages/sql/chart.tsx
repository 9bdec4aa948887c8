// Draws a result as bars or lines. The choices are part of the address.

import { ChartColumn } from "lucide-preact";
import { NUMERIC } from "../../api/sql";
import type { SqlResult } from "../../api/types";
import { count } from "../../format";
import { parameter, setParameters } from "../../route";
import { Field } from "../../ui/controls";
import { Empty } from "../../ui/states";
import { Lines, type Point } from "./lines";

const BARS_MAX = 50;
const TEMPORAL = /^(date|timestamp(tz)?)$/;

export function Chart({ result: { columns, rows } }: { result: SqlResult }) {
  const all = columns.map((column, index) => ({ ...column, index }));
  const named = (name: string, among: typeof all) => among.find((column) => column.name === parameter(name));
  const numbers = all.filter(({ type }) => NUMERIC.test(type));
  const y = named("y", numbers) ?? numbers.at(-1);
  if (!y)
    return (
      <Empty icon={ChartColumn} title="A chart needs a column of numbers">
        Add one to the query, such as count(*).
      </Empty>
    );

  const x =
    named("x", all) ??
    all.find(({ type }) => TEMPORAL.test(type)) ??
    all.find((column) => !numbers.includes(column)) ??
    all[0]!;
  const isTime = TEMPORAL.test(x.type);
  const allowsLines = isTime || numbers.includes(x);
  const hasLines = allowsLines && parameter("chart", isTime ? "lines" : "bars") === "lines";
  const others = all.filter((column) => column !== x && column !== y);
  const split = named("split", others);

  const title = `${y.name} by ${x.name}`;
  const points = rows.map((row): Point => ({
    x: row[x.index] ?? "null",
    y: row[y.index] ?? "null",
    line: split ? (row[split.index] ?? "null") : y.name,
  }));
  const names = (among: typeof all) => among.map(({ name }) => name);

  return (
    <>
      <div class="toolbar">
        <Field label="Value" options={names(numbers)} value={y.name} onValue={(y) => setParameters({ y })} />
        <Field label="By" options={names(all)} value={x.name} onValue={(x) => setParameters({ x })} />
        {allowsLines && (
          <Field
            label="Draw as"
            options={[
              ["bars", "Bars"],
              ["lines", "Lines"],
            ]}
            value={hasLines ? "lines" : "bars"}
            onValue={(chart) => setParameters({ chart })}
          />
        )}
        {hasLines && others.length > 0 && (
          <Field
            label="One line for each"
            options={[["", "–"], ...names(others)]}
            value={split?.name ?? ""}
            onValue={(split) => setParameters({ split })}
          />
        )}
      </div>
      {hasLines ? <Lines title={title} points={points} isTime={isTime} /> : <Bars title={title} points={points} />}
    </>
  );
}

/** Only the lengths pass through floats. The numbers beside them keep all their digits. */
function Bars({ title, points }: { title: string; points: Point[] }) {
  const shown = points.slice(0, BARS_MAX);
  const values = shown.map(({ y }) => (Number.isFinite(Number(y)) ? Number(y) : 0));
  const lowest = Math.min(0, ...values);
  const range = Math.max(0, ...values) - lowest || 1;
  const length = (value: number) => `${(100 * value) / range}%`;
  const extent = (value: number) => ({
    marginLeft: length(Math.min(value, 0) - lowest),
    width: length(Math.abs(value)),
  });

  return (
    <>
      <ul class="bars" aria-label={title}>
        {shown.map(({ x, y }, index) => (
          <li>
            <span title={x}>{x}</span>
            <div>
              <i style={extent(values[index]!)} />
            </div>
            <strong>{y}</strong>
          </li>
        ))}
      </ul>
      {points.length > BARS_MAX && (
        <p class="card-footer">
          The chart has the first {BARS_MAX} of {count(points.length)} rows.
        </p>
      )}
    </>
  );
}

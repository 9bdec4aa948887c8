// The statements that have taken the most time, from `pg_stat_statements`.

import { SquareTerminal } from "lucide-preact";
import { selectPage } from "../../api/sql";
import { count, duration, time } from "../../format";
import { parameter } from "../../route";
import { Code, Preview } from "../../ui/code";
import { Segments } from "../../ui/controls";
import { Figures } from "../../ui/layout";
import { List, ordering } from "../../ui/list";
import { Empty } from "../../ui/states";
import { Share } from "./cost";

/** `name` is the text of the statement. All times are in milliseconds. */
type Statement = Record<"name" | "key" | "usename", string> & { end_users: boolean } & Record<
    | "calls"
    | "errors"
    | "rows"
    | "share"
    | "since_ms"
    | "total_exec_time"
    | "mean_exec_time"
    | "max_exec_time"
    | "total_cpu_time"
    | "total_wait_time",
    number
  >;

const STATEMENTS = `SELECT *, query AS name, concat_ws(' ', queryid, userid, end_users, usename) AS key,
    extract(epoch FROM stats_since) * 1000 AS since_ms,
    coalesce(total_exec_time / nullif(sum(total_exec_time) OVER (), 0), 0) AS share
  FROM pg_stat_statements`;
/** The console repeats such queries every few seconds, so they would soon fill the list. */
const WITHOUT_MONITORING = String.raw`WHERE query !~* '^\s*select\s.*from (daybook\.|pg_stat_statements)'`;

export function Statements() {
  const query = parameter("all") ? STATEMENTS : `${STATEMENTS} ${WITHOUT_MONITORING}`;
  const { order, by } = ordering({
    total: "total_exec_time DESC",
    calls: "calls DESC",
    mean: "mean_exec_time DESC",
    errors: "errors DESC",
  });

  return (
    <List<Statement>
      label="Statements"
      path="statements"
      query={{ order, all: parameter("all") }}
      load={(page, signal) => selectPage(query, `${order}, key`, page, signal)}
      rowKey={(statement) => statement.key}
      filters={
        <Segments
          label="Queries of the system tables"
          name="all"
          options={[
            ["", "Without monitoring"],
            ["true", "All"],
          ]}
        />
      }
      empty={
        <Empty icon={SquareTerminal} title="No statements" permittedOnly>
          The statements that have ended on this server are listed here, without their constants.
        </Empty>
      }
      details={(statement) => <Details statement={statement} />}
      columns={[
        { title: "Statement", kind: "fill", cell: (row) => <Preview text={row.name} /> },
        { title: "Share of the time", cell: (row) => <Share of={row.share} /> },
        { title: "Total time", kind: "number", sort: by("total"), cell: (row) => span(row.total_exec_time) },
        { title: "Calls", kind: "number", sort: by("calls"), cell: (row) => count(row.calls) },
        { title: "Mean", kind: "number", sort: by("mean"), cell: (row) => span(row.mean_exec_time) },
        {
          title: "Errors",
          kind: "number",
          sort: by("errors"),
          cell: ({ errors }) => (errors ? <span class="toned bad">{count(errors)}</span> : 0),
        },
      ]}
    />
  );
}

function Details({ statement }: { statement: Statement }) {
  const user = statement.end_users ? `end users with the roles ${statement.usename}` : `the user ${statement.usename}`;
  const waitsMostly = statement.total_wait_time > statement.total_exec_time / 2;

  return (
    <div class="stack">
      <Code label="Statement" text={statement.name} />
      <Figures
        figures={{
          "Processor time": span(statement.total_cpu_time),
          "Waiting for views and tables": span(statement.total_wait_time),
          "Slowest call": span(statement.max_exec_time),
          Rows: count(statement.rows),
        }}
      />
      <p class="muted">
        Counted for {user} since {time(statement.since_ms)}.{" "}
        {waitsMostly && (
          <>
            It mostly waits because a view or a table is behind. <a href="#/views">See the views</a>
          </>
        )}
      </p>
    </div>
  );
}

function span(milliseconds: number): string {
  return duration(milliseconds / 1000);
}

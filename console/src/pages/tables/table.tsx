// One table.

import { CircleCheck, Hourglass, SquareTerminal } from "lucide-preact";
import { useLoad } from "../../api/hooks";
import { Problem } from "../../api/request";
import { literal, qualified, selectRows, useRows } from "../../api/sql";
import type { TableStatus } from "../../api/types";
import { bytes, count, percent, sentence, words } from "../../format";
import { link } from "../../route";
import { Code } from "../../ui/code";
import { Card, Figures, Page, Tabs } from "../../ui/layout";
import { Badge, Empty, Loaded, Notice } from "../../ui/states";
import { Status } from "../../ui/status";
import { PAGE_ROWS, Table } from "../../ui/table";
import { Distance, Explanation, useReader } from "../distances/distance";
import { MembersOf } from "../members/placements";
import { CostNotice, Plan } from "../performance/plan";
import { RecentErrors } from "../recent-errors";
import { Indexes, ReadersOf } from "../relations";
import { QueryRows } from "../sql/result";
import { TopicOf } from "./list";

type Described = TableStatus & { definition: string };

export function TablePage({ name }: { name: string }) {
  const resource = useLoad(name, "", (signal) => describe(name, signal));
  const table = resource.data;
  const reader = useReader("table", name).data?.items[0];
  const query = `SELECT * FROM ${qualified(name)}`;
  const errors = `SELECT time, partition, "offset", reason, value FROM daybook.table_errors WHERE "table" = ${literal(name)}`;

  return (
    <Page
      title={name}
      parent={{ title: "Tables", href: "#/tables" }}
      badge={table && <Status word={table.state} />}
      description={table && <Origin table={table} />}
      actions={
        <a class="button primary" href={link(["sql"], { query })}>
          <SquareTerminal size={15} />
          Query
        </a>
      }
    >
      <Loaded resource={resource}>
        {(table) => (
          <>
            <Progress table={table} />
            {reader && !table.reason && <Explanation reader={reader} />}
            <CostNotice kind="table" name={name} share={table.cpu_share ?? null} />
            {table.state_bytes != null && <Sizes table={table} />}
            <Tabs
              tabs={{
                "First rows": <FirstRows table={table} query={query} />,
                Columns: <Columns name={name} />,
                Plan: table.cpu_share != null && <Plan name={name} />,
                Indexes: table.stored && (
                  <Indexes name={name} elsewhere={table.state === "elsewhere"} primaryKey={table.key} />
                ),
                Readers: <ReadersOf name={name} />,
                Members: table.stored && <MembersOf name={name} />,
                Lag: reader !== undefined && <Distance kind="table" name={name} explained />,
                Definition: (
                  <Card padded>
                    <Code label="Definition" text={table.definition} />
                  </Card>
                ),
                Errors: table.rejected != null && (
                  <>
                    <RecentErrors kind="table" name={name} />
                    <Card title="Invalid records">
                      <QueryRows
                        label="Errors"
                        query={errors}
                        empty={
                          table.rejected ? (
                            <Empty title="Invalid records are shown only to users who may read the topic" />
                          ) : (
                            <Empty icon={CircleCheck} title="No invalid records" />
                          )
                        }
                      />
                    </Card>
                  </>
                ),
              }}
            />
          </>
        )}
      </Loaded>
    </Page>
  );
}

function Origin({ table }: { table: TableStatus }) {
  const { stored, source, retain } = table;
  return (
    <>
      {stored ? "Stores the current rows of the topic " : "Has a row for each record of the topic "}
      <TopicOf table={table} />
      {source && (
        <>
          , which the source <a href={link(["sources", source])}>{source}</a> writes
        </>
      )}
      {stored
        ? ". It keeps a row when retention removes its record."
        : ". It stores nothing itself, so retention removes its rows."}
      {retain && ` Its history is limited to ${retain}.`}
    </>
  );
}

function Progress({ table: { state, reason, backfill_progress } }: { table: TableStatus }) {
  if (reason) return <Notice tone="warning">{sentence(reason)}</Notice>;
  if (state !== "backfilling" && state !== "catching up") return null;

  return (
    <Notice tone="info">
      {state === "backfilling" ? "The table is being built" : "The table is catching up"}
      {backfill_progress != null && `: ${percent(backfill_progress)} of its records are read`}. Queries wait for it.
    </Notice>
  );
}

function Sizes({ table }: { table: TableStatus }) {
  return (
    <Figures
      figures={{
        Rows: count(table.rows),
        "Size on disk": bytes(table.state_bytes),
        "Position (LSN)": count(table.lsn),
        "History from LSN": count(table.oldest_lsn),
        "Unread records": count(table.lag_records),
        "Invalid records": count(table.rejected),
      }}
    />
  );
}

/**
 * A query of a table that is not ready would wait or fail, so it is not sent. A table that is not stored returns the rows
 * of any partition first, so each repetition would show other rows.
 */
function FirstRows({ table: { state, stored }, query }: { table: TableStatus; query: string }) {
  return (
    <Card>
      {["live", "not stored", "elsewhere"].includes(state) ? (
        <QueryRows
          label="Rows"
          query={`${query} LIMIT ${PAGE_ROWS}`}
          once={!stored}
          empty={<Empty title="The table has no rows" />}
        />
      ) : (
        <Empty icon={Hourglass} title={`The rows are not shown while the table is ${state}`} />
      )}
    </Card>
  );
}

function Columns({ name }: { name: string }) {
  type Column = { column: string; type: string; nullable: string; key: string };
  return (
    <Card>
      <Loaded resource={useRows<Column>(`DESCRIBE ${qualified(name)}`)}>
        {(columns) => (
          <Table
            label="Columns"
            rows={columns}
            columns={[
              {
                title: "Name",
                cell: ({ column, key }) => (
                  <span class="row">
                    {column}
                    {key === "yes" && <Badge tone="info">Key</Badge>}
                  </span>
                ),
              },
              { title: "Type", cell: (column) => column.type },
              { title: "Can be NULL", cell: (column) => words(column.nullable) },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}

async function describe(name: string, signal: AbortSignal): Promise<Described> {
  const query = `SELECT t.*, d.definition
    FROM daybook.tables t JOIN daybook.definitions d ON d.name = t.name WHERE t.name = ${literal(name)}`;
  const [table] = await selectRows<Described>(query, signal);
  if (!table) throw new Problem(404, { detail: `the table ${name} does not exist, or you may not describe it` });
  return table;
}

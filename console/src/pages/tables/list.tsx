// The list of tables, with those that have stopped first.

import { Plus, Table2 } from "lucide-preact";
import { literal, selectPage } from "../../api/sql";
import type { Paged, TableStatus } from "../../api/types";
import { bytes, count } from "../../format";
import { link } from "../../route";
import { Code } from "../../ui/code";
import { Page } from "../../ui/layout";
import { List, type PageQuery } from "../../ui/list";
import { Empty } from "../../ui/states";
import { Status } from "../../ui/status";

const EXAMPLE = "CREATE TABLE customers (id bigint PRIMARY KEY, name text)";

export function TablesPage() {
  return (
    <Page
      title="Tables"
      description="The records of topics as rows. A table with a key stores its current rows."
      actions={
        <a class="button primary" href={link(["sql"], { query: EXAMPLE })}>
          <Plus size={15} />
          Create with SQL
        </a>
      }
    >
      <Tables />
    </Page>
  );
}

/** All tables, or those of one topic. */
export function Tables({ topic }: { topic?: string }) {
  return (
    <List<TableStatus>
      label="Tables"
      path={`tables/${topic ?? ""}`}
      load={(page, signal) => load(topic, page, signal)}
      rowKey={(table) => table.name}
      empty={
        <Empty icon={Table2} title="No tables" permittedOnly>
          One statement creates a table:
          <Code
            label="Example"
            text={topic ? `CREATE TABLE items (id bigint, name text) FROM TOPIC "${topic}"` : EXAMPLE}
          />
        </Empty>
      }
      columns={[
        { title: "Name", cell: ({ name }) => <a href={link(["tables", name])}>{name}</a> },
        { title: "State", cell: (table) => <Status word={table.state} /> },
        !topic && { title: "Topic", cell: (table) => <TopicOf table={table} /> },
        { title: "Rows", kind: "number", cell: (table) => count(table.rows) },
        { title: "Size", kind: "number", cell: (table) => bytes(table.state_bytes) },
        { title: "Lag", kind: "number", cell: (table) => count(table.lag_records) },
      ]}
    />
  );
}

/** A table waits while its topic does not exist. */
export function TopicOf({ table: { topic, state } }: { table: TableStatus }) {
  return topic && state !== "waiting" ? <a href={link(["topics", topic])}>{topic}</a> : <>{topic}</>;
}

function load(topic: string | undefined, page: PageQuery, signal: AbortSignal): Promise<Paged<TableStatus>> {
  const query = `SELECT * FROM daybook.tables ${topic ? `WHERE topic = ${literal(topic)}` : ""}`;
  return selectPage(query, "state IN ('stalled', 'stopped', 'failing') DESC, name", page, signal);
}

// What the pages of tables, views and sinks share: their inputs, their readers and their indexes.

import { KeyRound, Workflow } from "lucide-preact";
import { literal, qualified, useRows } from "../api/sql";
import { bytes, count, duration, words } from "../format";
import { link } from "../route";
import { Card } from "../ui/layout";
import { Empty, Loaded } from "../ui/states";
import { Status } from "../ui/status";
import { SlicedTable } from "../ui/table";
import { held } from "./distances/readers";

const LINKS_MAX = 8;
const SECTIONS: Record<string, string> = {
  table: "tables",
  view: "views",
  "materialized view": "views",
  sink: "sinks",
  principal: "access",
};

/** A name and a kind of `daybook.definitions`, or the kind `principal` for a user or a role. */
type Definition = { name: string; kind: string };
type Reader = Definition & { status: string | null } & Record<
    "lag_records" | "lag_seconds" | "held_bytes" | "held_bytes_max",
    number | null
  >;
type Index = {
  name: string;
  columns: string;
  ready: boolean;
  members: string | null;
  is_unique: boolean;
  bytes: number | null;
};

export function Links({ to }: { to: Definition[] }) {
  return (
    <>
      {to.slice(0, LINKS_MAX).map((each, index) => (
        <>
          {index > 0 && ", "}
          <a href={addressOf(each)}>{each.name}</a>
        </>
      ))}
      {to.length > LINKS_MAX && ` and ${count(to.length - LINKS_MAX)} more`}
    </>
  );
}

/** A sentence with the tables and views that a view or a sink reads. */
export function Inputs({ name }: { name: string }) {
  const inputs = useRows<Definition>(`SELECT input AS name, input_kind AS kind FROM daybook.dependencies
    WHERE name = ${literal(name)} AND input_kind IN ('table', 'view', 'materialized view') ORDER BY 1`).data;
  if (!inputs?.length) return null;

  return (
    <>
      It reads <Links to={inputs} />.
    </>
  );
}

export function ReadersOf({ name }: { name: string }) {
  const readers =
    useRows<Reader>(`SELECT d.name, d.kind, r.status, r.lag_records, r.lag_seconds, r.held_bytes, r.held_bytes_max
    FROM daybook.dependencies d LEFT JOIN daybook.readers r ON r.name = d.name AND r.kind IN ('view', 'sink')
    WHERE d.input = ${literal(name)} AND d.kind IN ('view', 'materialized view', 'sink')
    ORDER BY r.lag_seconds DESC NULLS LAST, d.name`);

  return (
    <Card>
      <Loaded resource={readers}>
        {(rows) => (
          <SlicedTable
            label="Readers"
            rows={rows}
            rowKey={(reader) => reader.name}
            empty={<Empty icon={Workflow} title="No view or sink reads it" permittedOnly />}
            columns={[
              { title: "Name", cell: (reader) => <a href={addressOf(reader)}>{reader.name}</a> },
              { title: "Kind", cell: (reader) => words(reader.kind) },
              { title: "Status", cell: ({ status }) => status && <Status word={status} /> },
              { title: "Lag", kind: "number", cell: (reader) => count(reader.lag_records) },
              { title: "Lag in time", kind: "number", cell: (reader) => duration(reader.lag_seconds) },
              { title: "Held changes", kind: "number", cell: held },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}

/** `elsewhere` means that the member that serves the page does not keep the relation. */
export function Indexes({
  name,
  elsewhere,
  primaryKey,
}: {
  name: string;
  elsewhere: boolean;
  primaryKey?: string | null;
}) {
  const indexes = useRows<Index>(`SELECT i.*, p.members FROM daybook.indexes i
    LEFT JOIN (SELECT DISTINCT name, members FROM daybook.placements WHERE kind = 'index') p ON p.name = i.name
    WHERE i.view = ${literal(name)} ORDER BY i.name`);

  return (
    <Card>
      <Loaded resource={indexes}>
        {(rows) => (
          <SlicedTable
            label="Indexes"
            rows={rows}
            rowKey={(index) => index.name}
            empty={<Empty icon={KeyRound} title="No indexes" />}
            columns={[
              { title: "Name", cell: (index) => index.name },
              { title: "Columns and expressions", kind: "wrap", cell: (index) => index.columns },
              { title: "Unique", cell: (index) => (index.is_unique ? "Yes" : "No") },
              {
                title: "State",
                cell: (index) =>
                  index.members && !index.ready ? (
                    `On the members "${index.members}"`
                  ) : (
                    <Status word={index.ready ? "ready" : elsewhere ? "elsewhere" : "building"} />
                  ),
              },
              { title: "Estimated size", kind: "number", cell: (index) => bytes(index.bytes) },
            ]}
          />
        )}
      </Loaded>
      {primaryKey && <p class="card-footer">The primary key ({primaryKey}) needs no index.</p>}
    </Card>
  );
}

function addressOf({ name, kind }: Definition): string {
  const section = SECTIONS[kind];
  return section ? link([section, name]) : link(["sql"], { query: `SELECT * FROM ${qualified(name)}` });
}

// The rows that the target of a sink has refused, each with the reason.

import { CircleCheck, Repeat, Trash2 } from "lucide-preact";
import { identifier, literal, useRows } from "../../api/sql";
import type { Sink } from "../../api/types";
import { count, sentence, time, words } from "../../format";
import { Code, Preview } from "../../ui/code";
import { DialogButton } from "../../ui/dialog";
import { Card } from "../../ui/layout";
import { StatementDialog } from "../../ui/statement";
import { Empty, Loaded } from "../../ui/states";
import { SlicedTable } from "../../ui/table";

type ParkedRow = Record<"id" | "parked_at" | "operation" | "data" | "reason", string> & { table_name: string | null };

export function ParkedRows({ sink: { name, parked_rows } }: { sink: Sink }) {
  const parked = useRows<ParkedRow>(`SELECT id::text AS id, parked_at, operation, data, reason, table_name
    FROM daybook.parked_rows WHERE sink = ${literal(name)}`);
  const alter = `ALTER SINK ${identifier(name)}`;

  const actions = (
    <>
      <DialogButton
        disabled={!parked_rows}
        opens={<StatementDialog verb="Discard" object="all parked rows" query={`${alter} SKIP ALL`} confirm={name} />}
      >
        Discard all
      </DialogButton>
      <DialogButton
        icon={Repeat}
        disabled={!parked_rows}
        opens={<StatementDialog verb="Retry" object="all parked rows" query={`${alter} RETRY ALL`} />}
      >
        Retry all
      </DialogButton>
    </>
  );
  const discard = ({ id }: ParkedRow) => (
    <DialogButton
      kind="quiet"
      icon={Trash2}
      label="Discard the row"
      opens={
        <StatementDialog verb="Discard" object="the row" query={`${alter} SKIP ${id}`}>
          The target will not get this change.
        </StatementDialog>
      }
    />
  );

  return (
    <Card title="Rows that the target has refused" actions={actions}>
      <Loaded resource={parked}>
        {(rows) => (
          <>
            <SlicedTable
              label="Parked rows"
              rows={rows}
              rowKey={(row) => row.id}
              details={(row) => <Code label="Row" text={row.data} />}
              empty={<Empty icon={CircleCheck} title="No parked rows" permittedOnly />}
              columns={[
                { title: "Parked at", cell: (row) => time(row.parked_at) },
                rows.some((row) => row.table_name) && { title: "Table", cell: (row) => row.table_name },
                { title: "Change", cell: (row) => words(row.operation) },
                { title: "Row", cell: (row) => <Preview text={row.data} length={48} /> },
                { title: "Reason", kind: "wrap", cell: (row) => sentence(row.reason) },
                { title: "Actions", kind: "actions", cell: discard },
              ]}
            />
            {rows.length > 0 && (
              <p class="card-footer">
                {rows.length < (parked_rows ?? 0) && `These are ${count(rows.length)} of ${count(parked_rows)}. `}
                Correct the row or the target. The sink tries parked rows again by itself, with growing pauses.
              </p>
            )}
          </>
        )}
      </Loaded>
    </Card>
  );
}

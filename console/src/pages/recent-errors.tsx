// The last errors of a source, a table, a view or a sink, including those that have ended.

import { CircleCheck } from "lucide-preact";
import { literal, useRows } from "../api/sql";
import { count, sentence, time } from "../format";
import { Card } from "../ui/layout";
import { Badge, Empty, Loaded } from "../ui/states";
import { Table } from "../ui/table";

type RecentError = Record<"first_ms" | "last_ms" | "count", number> &
  Record<"table_name" | "code" | "message", string | null> & { has_ended: boolean };

export function RecentErrors({ kind, name }: { kind: "source" | "table" | "view" | "sink"; name: string }) {
  const errors = useRows<RecentError>(`SELECT *,
      extract(epoch FROM first_at) * 1000 AS first_ms, extract(epoch FROM last_at) * 1000 AS last_ms
    FROM daybook.recent_errors WHERE kind = ${literal(kind)} AND name = ${literal(name)}
    ORDER BY has_ended, last_at DESC`);

  return (
    <Card title="Recent errors">
      <Loaded resource={errors}>
        {(rows) => (
          <Table
            label="Recent errors"
            rows={rows}
            empty={<Empty icon={CircleCheck} title="No recent errors" permittedOnly />}
            columns={[
              {
                title: "State",
                cell: ({ has_ended }) => (has_ended ? <Badge>Ended</Badge> : <Badge tone="bad">Continues</Badge>),
              },
              { title: "Error", kind: "wrap", cell: describe },
              { title: "Count", kind: "number", cell: (error) => count(error.count) },
              { title: "First", cell: (error) => time(error.first_ms) },
              { title: "Last", cell: (error) => time(error.last_ms) },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}

function describe({ message, code, table_name }: RecentError) {
  if (message == null) return <span class="muted">You may not read the text of this error.</span>;
  return (
    <>
      {sentence(message)}
      <small>{[code, table_name && `only the table ${table_name}`].filter(Boolean).join(" · ")}</small>
    </>
  );
}

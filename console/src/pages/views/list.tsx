// The list of plain and materialized views, with those that need attention first.

import { Eye, Plus } from "lucide-preact";
import { selectPage } from "../../api/sql";
import { count, duration, rate } from "../../format";
import { link } from "../../route";
import { Page } from "../../ui/layout";
import { List } from "../../ui/list";
import { Empty } from "../../ui/states";
import { Status } from "../../ui/status";
import { Placements, usePlacedViews } from "../members/placements";

type View = { name: string; kind: string; status: string | null } & Record<
  "rows" | "read_rate" | "lag_records" | "lag_seconds",
  number | null
>;

const VIEWS = `SELECT d.name, d.kind, coalesce(nullif(r.status, 'ok'), v.state) AS status,
    v.rows, r.read_rate, v.lag_records, v.lag_seconds
  FROM daybook.definitions d
  LEFT JOIN daybook.views v ON v.name = d.name
  LEFT JOIN daybook.readers r ON r.name = d.name AND r.kind = 'view'
  WHERE d.kind IN ('view', 'materialized view')`;
const ORDER = "coalesce(status, 'live') IN ('live', 'idle', 'elsewhere'), name";

export function ViewsPage() {
  const placed = usePlacedViews();
  return (
    <Page
      title="Views"
      description="A materialized view stores its result and keeps it current. A plain view runs its query when it is read."
      actions={
        <a class="button primary" href={link(["views"], { add: true })}>
          <Plus size={15} />
          Create view
        </a>
      }
    >
      <List<View>
        label="Views"
        path="views"
        load={(page, signal) => selectPage(VIEWS, ORDER, page, signal)}
        rowKey={(view) => view.name}
        empty={
          <Empty icon={Eye} title="No views" permittedOnly>
            Create one to keep totals or joins of your tables up to date.
          </Empty>
        }
        columns={[
          { title: "Name", cell: ({ name }) => <a href={link(["views", name])}>{name}</a> },
          { title: "Kind", cell: ({ kind }) => (kind === "view" ? "Plain" : "Materialized") },
          { title: "Status", cell: ({ status }) => status && <Status word={status} /> },
          { title: "Rows", kind: "number", cell: (view) => count(view.rows) },
          { title: "Reads", kind: "number", cell: (view) => rate(view.read_rate) },
          { title: "Lag", kind: "number", cell: (view) => count(view.lag_records) },
          { title: "Lag in time", kind: "number", cell: (view) => duration(view.lag_seconds) },
        ]}
      />
      <Placements title="Placed by label" rows={placed} />
    </Page>
  );
}

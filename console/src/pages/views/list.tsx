// The list of plain and materialized views, with those that need attention first, and then the most costly.

import { Eye, Plus } from "lucide-preact";
import { selectPage } from "../../api/sql";
import { count, duration, rate } from "../../format";
import { link } from "../../route";
import { Page } from "../../ui/layout";
import { List, ordering } from "../../ui/list";
import { Empty } from "../../ui/states";
import { Status } from "../../ui/status";
import { Placements, usePlacedViews } from "../members/placements";
import { planLink, Share } from "../performance/cost";

type View = { name: string; kind: string; status: string | null } & Record<
  "rows" | "cpu_share" | "read_rate" | "lag_records" | "lag_seconds",
  number | null
>;

const VIEWS = `SELECT d.name, d.kind, coalesce(nullif(r.status, 'ok'), v.state) AS status,
    v.rows, v.cpu_share, r.read_rate, v.lag_records, v.lag_seconds
  FROM daybook.definitions d
  LEFT JOIN daybook.views v ON v.name = d.name
  LEFT JOIN daybook.readers r ON r.name = d.name AND r.kind = 'view'
  WHERE d.kind IN ('view', 'materialized view')`;
/** Equal percentages are sorted by name, so that the rows of cheap views do not move with each refresh. */
const ORDERS = {
  processor: `coalesce(status, 'live') IN ('live', 'idle', 'elsewhere'),
    round(coalesce(cpu_share, 0) * 100) DESC, name`,
  name: "name",
  lag: "lag_seconds DESC NULLS LAST, name",
};

export function ViewsPage() {
  const placed = usePlacedViews();
  const { order, by } = ordering(ORDERS);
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
        query={{ order }}
        load={(page, signal) => selectPage(VIEWS, order, page, signal)}
        rowKey={(view) => view.name}
        empty={
          <Empty icon={Eye} title="No views" permittedOnly>
            Create one to keep totals or joins of your tables up to date.
          </Empty>
        }
        columns={[
          { title: "Name", sort: by("name"), cell: ({ name }) => <a href={link(["views", name])}>{name}</a> },
          { title: "Kind", cell: ({ kind }) => (kind === "view" ? "Plain" : "Materialized") },
          { title: "Status", cell: ({ status }) => status && <Status word={status} /> },
          {
            title: "Processor",
            subtitle: "of one core, last minute",
            sort: by("processor"),
            cell: ({ name, cpu_share }) =>
              cpu_share == null ? undefined : (
                <a href={planLink("view", name)} title="See the plan">
                  <Share of={cpu_share} />
                </a>
              ),
          },
          { title: "Rows", kind: "number", cell: (view) => count(view.rows) },
          { title: "Reads", kind: "number", cell: (view) => rate(view.read_rate) },
          { title: "Lag", kind: "number", cell: (view) => count(view.lag_records) },
          { title: "Lag in time", kind: "number", sort: by("lag"), cell: (view) => duration(view.lag_seconds) },
        ]}
      />
      <Placements title="Placed by label" rows={placed} />
    </Page>
  );
}

// Which members have a table, a view, an index or a sink, and how far behind they are.

import { literal, useRows } from "../../api/sql";
import type { Cluster } from "../../api/types";
import { duration, sentence, words } from "../../format";
import { Card } from "../../ui/layout";
import { Loaded } from "../../ui/states";
import { Status } from "../../ui/status";
import { SlicedTable } from "../../ui/table";
import { Links } from "../relations";

type Placement = NonNullable<Cluster["placements"]>[number];
type WithMember = Placement & { role: string; region: string | null };

const MEMBER = { title: "Member", cell: (row: Placement) => `Node ${row.node}` };
const DETAILS = [
  { title: "Placed by label", cell: (row: Placement) => row.members },
  { title: "State", cell: (row: Placement) => <Status word={row.state} /> },
  { title: "Lag in time", kind: "number" as const, cell: (row: Placement) => duration(row.lag_seconds) },
  { title: "Why it is there", kind: "wrap" as const, cell: ({ reason }: Placement) => reason && sentence(reason) },
];

/** Shows nothing without rows. */
export function Placements({ title, rows }: { title: string; rows: Placement[] | null | undefined }) {
  if (!rows?.length) return null;
  return (
    <Card title={title}>
      <SlicedTable
        label={title}
        rows={rows}
        columns={[
          { title: "Name", cell: (row) => (row.kind === "index" ? row.name : <Links to={[row]} />) },
          { title: "Kind", cell: (row) => words(row.kind) },
          MEMBER,
          ...DETAILS,
        ]}
      />
    </Card>
  );
}

/** The views with the option `members`. The member that serves the page need not have them. */
export function usePlacedViews() {
  return useRows<Placement>(`SELECT * FROM daybook.placements
    WHERE kind = 'materialized view' AND members IS NOT NULL ORDER BY name, node`).data;
}

export function MembersOf({ name }: { name: string }) {
  const members = useRows<WithMember>(`SELECT * FROM daybook.placements
    WHERE name = ${literal(name)} AND kind <> 'index' ORDER BY node`);

  return (
    <Card>
      <Loaded resource={members}>
        {(rows) => (
          <SlicedTable<WithMember>
            label="Members"
            rows={rows}
            columns={[
              MEMBER,
              { title: "Role", cell: (row) => words(row.role) },
              { title: "Region", cell: (row) => row.region },
              ...DETAILS,
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}

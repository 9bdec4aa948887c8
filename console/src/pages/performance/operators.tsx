// The operators of all materialized views and stored tables, with the most costly first.

import { Eye } from "lucide-preact";
import { selectPage } from "../../api/sql";
import { bytes, duration } from "../../format";
import { List, ordering } from "../../ui/list";
import { Empty } from "../../ui/states";
import { type Operator, OperatorName, planLink, PROCESSOR_USE, Share } from "./cost";

/** The search applies to `name`. */
const OPERATORS = `SELECT o.*, o.view || ' ' || o.description AS name, r.kind AS relation_kind
  FROM daybook.view_operators o JOIN (${PROCESSOR_USE}) AS r ON r.name = o.view WHERE o.same_as_id IS NULL`;

export function Operators() {
  const { order, by } = ordering({
    recent: "round(cpu_share * 100) DESC, cpu_seconds DESC",
    total: "cpu_seconds DESC",
    state: "state_bytes DESC NULLS LAST",
  });

  return (
    <List<Operator & { relation_kind: string }>
      label="Operators"
      path="operators"
      query={{ order }}
      load={(page, signal) => selectPage(OPERATORS, `${order}, view, id`, page, signal)}
      rowKey={({ view, id }) => `${id} ${view}`}
      empty={
        <Empty icon={Eye} title="No operators" permittedOnly>
          An operator is one step of a materialized view, such as a join or a filter.
        </Empty>
      }
      columns={[
        { title: "View or table", cell: (row) => <a href={planLink(row.relation_kind, row.view)}>{row.view}</a> },
        {
          title: "Processor",
          subtitle: "of one core, last minute",
          sort: by("recent"),
          cell: (row) => <Share of={row.cpu_share ?? 0} />,
        },
        { title: "Operator", kind: "wrap", cell: (row) => <OperatorName operator={row} /> },
        { title: "Total time", kind: "number", sort: by("total"), cell: (row) => duration(row.cpu_seconds) },
        { title: "State", kind: "number", sort: by("state"), cell: (row) => bytes(row.state_bytes || null) },
      ]}
    />
  );
}

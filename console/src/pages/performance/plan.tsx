// The plan of a materialized view or a stored table as a tree, with the cost of each operator.

import { Workflow } from "lucide-preact";
import { useLoad } from "../../api/hooks";
import { literal, selectRows } from "../../api/sql";
import { bytes, count, duration, plural } from "../../format";
import { parameter } from "../../route";
import { Segments } from "../../ui/controls";
import { Card } from "../../ui/layout";
import { Badge, Empty, Loaded, Notice, type Tone } from "../../ui/states";
import { Table } from "../../ui/table";
import { CORE_SHARE_LOW, costText, type Operator, OperatorName, planLink, Share } from "./cost";

const OPERATORS_MAX = 10_000;

/** An operator, with the line to draw for each level above it: none, one that passes, or one that leads to it. */
type Branch = Operator & { lines: ("blank" | "through" | "fork" | "last")[] };

export function Plan({ name }: { name: string }) {
  const query = `SELECT * FROM daybook.view_operators WHERE view = ${literal(name)} ORDER BY id`;
  const operators = useLoad(query, "", (signal) => selectRows<Operator>(query, signal, OPERATORS_MAX));
  const periods: [string, string][] = [
    ["", "Last minute"],
    ["total", "Since the start"],
  ];

  return (
    <Card title="Time of each operator" actions={<Segments label="Period" name="period" options={periods} />}>
      <Loaded resource={operators}>
        {(operators) =>
          operators.length ? (
            <Tree operators={operators} />
          ) : (
            <Empty icon={Workflow} title="The plan is not shown">
              It is shown only by a server that runs it, and only to users who may read all its inputs.
            </Empty>
          )
        }
      </Loaded>
    </Card>
  );
}

/** Leads from the other tabs to the plan. It says nothing about a view that is cheap. */
export function CostNotice({ kind, name, share }: { kind: "table" | "view"; name: string; share: number | null }) {
  const isShown = (share ?? 0) >= CORE_SHARE_LOW;
  const query = `SELECT * FROM daybook.view_operators WHERE view = ${literal(name)}
    ORDER BY cpu_share DESC NULLS LAST LIMIT 1`;
  const operator = useLoad(isShown ? query : null, "", (signal) => selectRows<Operator>(query, signal)).data?.[0];
  if (!isShown || !operator || parameter("tab") === "plan") return null;

  return (
    <Notice tone="info">
      <p>
        {costText({ cpu_share: share!, operator })} <a href={planLink(kind, name)}>See the plan</a>
      </p>
    </Notice>
  );
}

function Tree({ operators }: { operators: Operator[] }) {
  const isTotal = parameter("period") === "total";
  const timeOf = (operator: Operator) => (isTotal ? operator.cpu_seconds : operator.cpu_share) ?? 0;
  const total = operators.reduce((sum, operator) => sum + timeOf(operator), 0);
  const mostCostly = operators.reduce((most, operator) => (timeOf(operator) > timeOf(most) ? operator : most));

  // A cheap view also has a most costly operator, which must not look like a problem.
  const tone = (mostCostly.cpu_share ?? 0) >= CORE_SHARE_LOW ? "warning" : "neutral";
  const mark = (operator: Operator) => operator.id === mostCostly.id && timeOf(operator) > total / 2 && tone;

  return (
    <div class="plan">
      <Table
        label="Plan"
        rows={branches(operators)}
        rowKey={(operator) => operator.id}
        mark={mark}
        columns={[
          {
            title: "Share",
            cell: (operator) => operator.same_as_id == null && <Share of={total && timeOf(operator) / total} />,
          },
          { title: "Operator", kind: "wrap", cell: (branch) => <Step branch={branch} mark={mark(branch)} /> },
          { title: "Total time", kind: "number", cell: (operator) => duration(operator.cpu_seconds) },
          { title: "Rows in", kind: "number", cell: (row) => count(row.kind === "Source" ? null : row.rows_in) },
          { title: "Rows out", kind: "number", cell: (operator) => count(operator.rows_out) },
          { title: "State", kind: "number", cell: state },
        ]}
      />
      <p class="card-footer">
        Rows flow upward: each operator reads those that are indented below it. Its time does not include theirs. The
        total time and the rows count from when this server started the plan.
      </p>
    </div>
  );
}

function Step({ branch, mark }: { branch: Branch; mark: Tone | false }) {
  return (
    <div class="step">
      {branch.lines.map((line) => (
        <i class={line} />
      ))}
      <div>
        {mark && <Badge tone={mark}>Most costly</Badge>} <OperatorName operator={branch} />
        {branch.same_as_id != null && <small>The same operator is listed above, with its figures.</small>}
      </div>
    </div>
  );
}

function state({ state_rows, state_bytes }: Operator) {
  if (!state_rows && !state_bytes) return undefined;
  return (
    <>
      {bytes(state_bytes)}
      <small>{plural(state_rows ?? 0, "row")}</small>
    </>
  );
}

/** The server lists each operator before its inputs. The work outside the operators comes last. */
function branches(operators: Operator[]): Branch[] {
  const lastInputs = new Map(operators.map(({ parent_id, id }) => [parent_id, id]));
  const listed = new Map<number | null, Branch>();

  for (const operator of operators) {
    const parent = listed.get(operator.parent_id);
    const above = parent?.lines.map((line) => (line === "fork" || line === "through" ? "through" : "blank"));
    const own = lastInputs.get(operator.parent_id) === operator.id ? "last" : "fork";
    listed.set(operator.id, { ...operator, lines: above ? [...above, own] : [] });
  }
  return [...listed.values()];
}

// The processor time of materialized views and stored tables: which of them are costly, and the words for their operators.

import { literal, selectRows } from "../../api/sql";
import { smallPercent } from "../../format";
import { link } from "../../route";
import { Bar } from "../../ui/layout";

/** A view uses one thread. With this share of a core, it could not keep up with twice as many writes. */
const CORE_SHARE_HIGH = 0.5;
/** Below this share of a core, a view is not worth attention even if all others are idle. */
export const CORE_SHARE_LOW = 0.05;

/** The rows of `daybook.view_operators` that are not part of the plan. */
const OTHER_WORK: Record<string, { title: string; detail: string }> = {
  ReadInput: { title: "Reading the input", detail: "Decoding records and changed rows" },
  WriteResult: { title: "Writing the result", detail: "Rows, indexes and subscriptions" },
  Checkpoint: { title: "Checkpoints", detail: "Writing the state to disk" },
  OtherWork: { title: "Other work", detail: "Opening the state, erasing, and freeing memory" },
};

/** A row of `daybook.view_operators`. */
export type Operator = { view: string; id: number; kind: string; description: string } & Record<
  "parent_id" | "same_as_id" | "cpu_seconds" | "cpu_share" | "rows_in" | "rows_out" | "state_rows" | "state_bytes",
  number | null
>;

export interface Costly {
  kind: "table" | "view";
  name: string;
  cpu_share: number;
  /** Its most costly operator, if the user may see it. */
  operator?: Operator;
}

export const PROCESSOR_USE = `SELECT 'view' AS kind, name, cpu_share FROM daybook.views
  UNION ALL SELECT 'table', name, cpu_share FROM daybook.tables
  WHERE name NOT IN (SELECT name FROM daybook.views)`;

/** A view or a table is costly if it uses much of a core, or more than all the others together. */
export async function loadCostly(limit: number, signal: AbortSignal): Promise<Costly[]> {
  const costly = await selectRows<Costly>(
    `SELECT * FROM (SELECT *, sum(cpu_share) OVER () AS total FROM (${PROCESSOR_USE}) AS used) AS summed
    WHERE cpu_share >= ${CORE_SHARE_HIGH} OR (cpu_share >= ${CORE_SHARE_LOW} AND cpu_share > total / 2)
    ORDER BY cpu_share DESC LIMIT ${limit}`,
    signal,
  );
  if (!costly.length) return [];

  const operators = await selectRows<Operator>(
    `SELECT DISTINCT ON (view) * FROM daybook.view_operators
    WHERE view IN (${costly.map(({ name }) => literal(name)).join(", ")}) ORDER BY view, cpu_share DESC NULLS LAST`,
    signal,
  );
  return costly.map((each) => ({ ...each, operator: operators.find(({ view }) => view === each.name) }));
}

export function costText({ cpu_share, operator }: Pick<Costly, "cpu_share" | "operator">): string {
  const use = `It has recently used ${smallPercent(cpu_share)} of a processor core`;
  if (!operator?.cpu_share) return `${use}.`;

  const place = OTHER_WORK[operator.kind]?.title.toLowerCase() ?? `one ${operator.kind} operator`;
  return `${use}, and ${smallPercent(Math.min(operator.cpu_share / cpu_share, 1))} of that time goes to ${place}.`;
}

export function planLink(kind: string, name: string): string {
  return link([`${kind}s`, name], { tab: "plan" });
}

export function OperatorName({ operator: { kind, description } }: { operator: Operator }) {
  const work = OTHER_WORK[kind];
  if (work)
    return (
      <span>
        <strong>{work.title}</strong> <span class="muted">{work.detail}</span>
      </span>
    );

  return (
    <span>
      <strong>{kind}</strong>{" "}
      <code>{description.startsWith(kind) ? description.slice(kind.length).trim() : description}</code>
    </span>
  );
}

/** A share between 0 and 1, as a bar and as text. */
export function Share({ of }: { of: number }) {
  return (
    <span class="share">
      <Bar share={of} />
      <span>{smallPercent(of)}</span>
    </span>
  );
}

// The page of a plain or a materialized view.

import { ArrowRightFromLine, CircleCheck, SquareTerminal } from "lucide-preact";
import { useLoad } from "../../api/hooks";
import { Problem } from "../../api/request";
import { literal, qualified, selectRows } from "../../api/sql";
import { bytes, count, duration, plural, sentence, smallPercent } from "../../format";
import { link } from "../../route";
import { Code } from "../../ui/code";
import { Card, Figures, Page, Tabs } from "../../ui/layout";
import { Empty, Loaded, Notice } from "../../ui/states";
import { Status } from "../../ui/status";
import { PAGE_ROWS } from "../../ui/table";
import { Distance, Explanation, useReader } from "../distances/distance";
import { MembersOf } from "../members/placements";
import { CostNotice, Plan } from "../performance/plan";
import { RecentErrors } from "../recent-errors";
import { Indexes, Inputs, ReadersOf } from "../relations";
import { QueryRows } from "../sql/result";

type Described = { kind: string; state: string | null; reason: string | null; definition: string } & Record<
  "rows" | "cpu_share" | "state_bytes" | "memory_bytes",
  number | null
>;

export function ViewPage({ name }: { name: string }) {
  const resource = useLoad(name, "", (signal) => describe(name, signal));
  const view = resource.data;
  const isStored = view?.kind === "materialized view";
  const reader = useReader("view", name).data?.items[0];
  const query = `SELECT * FROM ${qualified(name)}`;
  const errors = `SELECT time, topic, partition, "offset", reason, value FROM daybook.errors WHERE view = ${literal(name)}`;

  return (
    <Page
      title={name}
      parent={{ title: "Views", href: "#/views" }}
      badge={view?.state && <Status word={view.state} />}
      description={
        view && (
          <>
            {isStored ? "A materialized view" : "A plain view, which runs its query when it is read"}
            {view.rows != null && ` with ${plural(view.rows, "row")}`}. <Inputs name={name} />
          </>
        )
      }
      actions={
        <>
          <a class="button" href={link(["sinks"], { add: true, from: name })}>
            <ArrowRightFromLine size={15} />
            Add sink
          </a>
          <a class="button primary" href={link(["sql"], { query })}>
            <SquareTerminal size={15} />
            Query
          </a>
        </>
      }
    >
      <Loaded resource={resource}>
        {({ state, reason, definition, cpu_share, state_bytes, memory_bytes }) => (
          <>
            {reason && <Notice tone="warning">{sentence(reason)}</Notice>}
            {reader && <Explanation reader={reader} />}
            <CostNotice kind="view" name={name} share={cpu_share} />
            {isStored && state !== "elsewhere" && (
              <Figures
                figures={{
                  Status: reader !== undefined && <Status word={reader.status} />,
                  Processor: cpu_share != null && (
                    <>
                      {smallPercent(cpu_share)} <small>of a core</small>
                    </>
                  ),
                  "Unread records": count(reader?.lag_records),
                  "Lag in time": duration(reader?.lag_seconds),
                  "Size on disk": bytes(state_bytes),
                  Memory: bytes(memory_bytes),
                }}
              />
            )}
            <Tabs
              tabs={{
                "First rows": (
                  <Card>
                    <QueryRows
                      label="Rows"
                      once={!isStored}
                      query={`${query} LIMIT ${PAGE_ROWS}`}
                      empty={<Empty title="The view has no rows" />}
                    />
                  </Card>
                ),
                Plan: isStored && <Plan name={name} />,
                Indexes: isStored && <Indexes name={name} elsewhere={state === "elsewhere"} />,
                Readers: <ReadersOf name={name} />,
                Members: isStored && <MembersOf name={name} />,
                Lag: isStored && reader !== undefined && <Distance kind="view" name={name} explained />,
                Definition: (
                  <Card padded>
                    <Code label="Definition" text={definition} />
                  </Card>
                ),
                Errors: isStored && state !== "elsewhere" && (
                  <>
                    <RecentErrors kind="view" name={name} />
                    <Card title="Invalid records and failing rows">
                      <QueryRows
                        label="Errors"
                        query={errors}
                        empty={<Empty icon={CircleCheck} title="No invalid records or failing rows" />}
                      />
                    </Card>
                  </>
                ),
              }}
            />
          </>
        )}
      </Loaded>
    </Page>
  );
}

async function describe(name: string, signal: AbortSignal) {
  const query = `SELECT d.kind, v.state, v.reason, v.rows, v.cpu_share, v.state_bytes, v.memory_bytes, d.definition
    FROM daybook.definitions d LEFT JOIN daybook.views v ON d.name = v.name
    WHERE d.name = ${literal(name)} AND d.kind IN ('view', 'materialized view')`;
  const [view] = await selectRows<Described>(query, signal);
  if (!view) throw new Problem(404, { detail: `the view ${name} does not exist, or you may not describe it` });
  return view;
}

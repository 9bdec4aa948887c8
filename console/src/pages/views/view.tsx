// The page of a plain or a materialized view.

import { ArrowRightFromLine, CircleCheck, SquareTerminal } from "lucide-preact";
import { useLoad } from "../../api/hooks";
import { Problem } from "../../api/request";
import { literal, qualified, selectRows } from "../../api/sql";
import { plural, sentence } from "../../format";
import { link } from "../../route";
import { Code } from "../../ui/code";
import { Card, Page, Tabs } from "../../ui/layout";
import { Empty, Loaded, Notice } from "../../ui/states";
import { Status } from "../../ui/status";
import { PAGE_ROWS } from "../../ui/table";
import { Distance } from "../distances/distance";
import { MembersOf } from "../members/placements";
import { Indexes, Inputs, ReadersOf } from "../relations";
import { QueryRows } from "../sql/result";

type Described = { kind: string; state: string | null; reason: string | null; rows: number | null; definition: string };

export function ViewPage({ name }: { name: string }) {
  const resource = useLoad(name, "", (signal) => describe(name, signal));
  const view = resource.data;
  const isStored = view?.kind === "materialized view";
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
        {({ state, reason, definition }) => (
          <>
            {reason && <Notice tone="warning">{sentence(reason)}</Notice>}
            {isStored && <Distance kind="view" name={name} />}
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
                Indexes: isStored && <Indexes name={name} elsewhere={state === "elsewhere"} />,
                Readers: <ReadersOf name={name} />,
                Members: isStored && <MembersOf name={name} />,
                Definition: (
                  <Card padded>
                    <Code label="Definition" text={definition} />
                  </Card>
                ),
                Errors: isStored && state !== "elsewhere" && (
                  <Card>
                    <QueryRows
                      label="Errors"
                      query={errors}
                      empty={<Empty icon={CircleCheck} title="No invalid records or failing rows" />}
                    />
                  </Card>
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
  const query = `SELECT d.kind, v.state, v.reason, v.rows, d.definition
    FROM daybook.definitions d LEFT JOIN daybook.views v ON d.name = v.name
    WHERE d.name = ${literal(name)} AND d.kind IN ('view', 'materialized view')`;
  const [view] = await selectRows<Described>(query, signal);
  if (!view) throw new Problem(404, { detail: `the view ${name} does not exist, or you may not describe it` });
  return view;
}

// Materialized views.

import { CircleCheck, Eye, Plus, SquareTerminal } from "lucide-preact";
import { useLoad } from "../api/hooks";
import { Problem } from "../api/request";
import { literal, qualified, selectRows } from "../api/sql";
import type { Reader } from "../api/types";
import { count, duration, plural, rate, sentence } from "../format";
import { link } from "../route";
import { Code } from "../ui/code";
import { Card, Page, Tabs } from "../ui/layout";
import { List } from "../ui/list";
import { Empty, Loaded, Notice } from "../ui/states";
import { Status } from "../ui/status";
import { PAGE_ROWS } from "../ui/table";
import { Distance } from "./distances/distance";
import { MembersOf, Placements, usePlacedViews } from "./members/placements";
import { Indexes, Inputs, ReadersOf } from "./relations";
import { QueryRows } from "./sql/result";

type Described = { state: string; reason: string | null; rows: number | null; definition: string };

const EXAMPLE = "CREATE MATERIALIZED VIEW events_by_type AS\nSELECT type, count(*) FROM events() GROUP BY type";

export function ViewsPage() {
  const placed = usePlacedViews();
  return (
    <Page
      title="Views"
      description="Results of queries that stay current as records arrive."
      actions={
        <a class="button primary" href={link(["sql"], { query: EXAMPLE })}>
          <Plus size={15} />
          Create with SQL
        </a>
      }
    >
      <List<Reader>
        label="Views"
        path="distances/readers"
        query={{ kind: "view" }}
        rowKey={(view) => view.name}
        empty={
          <Empty
            icon={Eye}
            title={placed?.length ? "No materialized views on this member" : "No materialized views"}
            permittedOnly
          >
            One statement creates a view:
            <Code label="Example" text={EXAMPLE} />
          </Empty>
        }
        columns={[
          { title: "Name", cell: ({ name }) => <a href={link(["views", name])}>{name}</a> },
          { title: "Status", cell: (view) => <Status word={view.status} /> },
          { title: "Reads", kind: "number", cell: (view) => rate(view.read_rate) },
          { title: "Lag", kind: "number", cell: (view) => count(view.lag_records) },
          { title: "Lag in time", kind: "number", cell: (view) => duration(view.lag_seconds) },
        ]}
      />
      <Placements title="Placed by label" rows={placed} />
    </Page>
  );
}

export function ViewPage({ name }: { name: string }) {
  const resource = useLoad(name, "", (signal) => describe(name, signal));
  const view = resource.data;
  const query = `SELECT * FROM ${qualified(name)}`;
  const errors = `SELECT time, topic, partition, "offset", reason, value FROM daybook.errors WHERE view = ${literal(name)}`;

  return (
    <Page
      title={name}
      parent={{ title: "Views", href: "#/views" }}
      badge={view && <Status word={view.state} />}
      description={
        view && (
          <>
            A materialized view{view.rows != null && ` with ${plural(view.rows, "row")}`}. <Inputs name={name} />
          </>
        )
      }
      actions={
        <a class="button primary" href={link(["sql"], { query })}>
          <SquareTerminal size={15} />
          Query
        </a>
      }
    >
      <Loaded resource={resource}>
        {({ state, reason, definition }) => (
          <>
            {reason && <Notice tone="warning">{sentence(reason)}</Notice>}
            <Distance kind="view" name={name} />
            <Tabs
              tabs={{
                "First rows": (
                  <Card>
                    <QueryRows
                      label="Rows"
                      query={`${query} LIMIT ${PAGE_ROWS}`}
                      empty={<Empty title="The view has no rows" />}
                    />
                  </Card>
                ),
                Indexes: <Indexes name={name} elsewhere={state === "elsewhere"} />,
                Readers: <ReadersOf name={name} />,
                Members: <MembersOf name={name} />,
                Definition: (
                  <Card padded>
                    <Code label="Definition" text={definition} />
                  </Card>
                ),
                Errors: state !== "elsewhere" && (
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
  const query = `SELECT v.state, v.reason, v.rows, d.definition
    FROM daybook.views v JOIN daybook.definitions d ON d.name = v.name WHERE v.name = ${literal(name)}`;
  const [view] = await selectRows<Described>(query, signal);
  if (!view) throw new Problem(404, { detail: `the view ${name} does not exist, or you may not describe it` });
  return view;
}

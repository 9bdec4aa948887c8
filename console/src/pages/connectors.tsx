// Sources and sinks. Every change is an SQL statement, which the user sees before it runs.

import { ArrowRightFromLine, ArrowRightToLine, CircleCheck, Pause, Play, Plus, Repeat, Trash2 } from "lucide-preact";
import { useLoad } from "../api/hooks";
import { Problem, request } from "../api/request";
import { lacksAdministrator } from "../api/rights";
import { identifier, literal, runSql } from "../api/sql";
import type { Paged, Sink, Source } from "../api/types";
import { bytes, count, duration, sentence } from "../format";
import { go, link } from "../route";
import { Code } from "../ui/code";
import { DialogButton, FormDialog } from "../ui/dialog";
import { Card, Page, Tabs } from "../ui/layout";
import { List } from "../ui/list";
import { Empty, Loaded, Notice } from "../ui/states";
import { Status } from "../ui/status";
import type { Column } from "../ui/table";
import { Distance } from "./distances/distance";
import { Inputs } from "./relations";
import { QueryRows } from "./sql/result";

type Kind = "source" | "sink";
type Connector = Source | Sink;

const KINDS = {
  source: {
    title: "Sources",
    icon: ArrowRightToLine,
    description: "A source copies PostgreSQL, MySQL, Kafka or KurrentDB into topics, and keeps them current.",
    example: `CREATE SOURCE shop FROM POSTGRES (
    connection = 'postgresql://replicator@db/shop',
    password_env = 'SHOP_PASSWORD',
    tables = 'public.*'
)`,
  },
  sink: {
    title: "Sinks",
    icon: ArrowRightFromLine,
    description: "A sink keeps a database, a search index, a cache or files equal to a view.",
    example: `CREATE SINK totals_out FROM totals INTO POSTGRES (
    connection = 'postgresql://writer@db/shop',
    table = 'totals'
)`,
  },
};

const SOURCE_COLUMNS: Column<Source>[] = [
  { title: "System", cell: (source) => source.kind },
  { title: "Records behind", kind: "number", cell: (source) => count(source.behind_records) },
  { title: "Bytes behind", kind: "number", cell: (source) => bytes(source.behind_bytes) },
  { title: "Lag", kind: "number", cell: (source) => duration(source.behind_ms && source.behind_ms / 1000) },
];

const SINK_COLUMNS: Column<Sink>[] = [
  { title: "Input", kind: "wrap", cell: (sink) => sink.input },
  { title: "Target", cell: (sink) => sink.target },
  { title: "Rows written", kind: "number", cell: (sink) => count(sink.rows_written) },
  { title: "Parked", kind: "number", cell: (sink) => count(sink.parked_rows) },
  { title: "Lag", kind: "number", cell: (sink) => duration(sink.lag_ms && sink.lag_ms / 1000) },
];

export function ConnectorsPage({ kind }: { kind: Kind }) {
  const { title, icon, description, example } = KINDS[kind];
  const list = {
    label: title,
    path: `${kind}s`,
    empty: (
      <Empty icon={icon} title={`No ${kind}s`} permittedOnly>
        One statement creates a {kind}:<Code label="Example" text={example} />
      </Empty>
    ),
  };
  const columns: Column<Connector>[] = [
    { title: "Name", cell: ({ name }) => <a href={link([`${kind}s`, name])}>{name}</a> },
    { title: "State", cell: ({ state }) => <Status word={state} /> },
    { title: "Owner", cell: ({ owner }) => owner },
  ];

  return (
    <Page
      title={title}
      description={description}
      actions={
        <a class="button primary" href={link(["sql"], { query: example })}>
          <Plus size={15} />
          Create with SQL
        </a>
      }
    >
      {kind === "source" ? (
        <List<Source> {...list} columns={[...columns, ...SOURCE_COLUMNS]} />
      ) : (
        <List<Sink> {...list} columns={[...columns, ...SINK_COLUMNS]} />
      )}
    </Page>
  );
}

export function ConnectorPage({ kind, name }: { kind: Kind; name: string }) {
  const resource = useLoad(name, "", (signal) => find(kind, name, signal));
  const connector = resource.data;
  const tables = `SELECT * FROM daybook.source_tables WHERE source = ${literal(name)}`;

  return (
    <Page
      title={name}
      parent={{ title: KINDS[kind].title, href: link([`${kind}s`]) }}
      badge={connector && <Status word={connector.state} />}
      description={kind === "sink" && <Inputs name={name} />}
      actions={connector && <Actions kind={kind} connector={connector} />}
    >
      <Loaded resource={resource}>
        {(connector) => (
          <>
            <Problems connector={connector} />
            <Distance kind={kind} name={name} />
            <Tabs
              tabs={{
                Definition: connector.definition != null && (
                  <Card padded>
                    <Code label="Definition" text={connector.definition} />
                  </Card>
                ),
                Tables: kind === "source" && (
                  <Card>
                    <QueryRows label="Tables" query={tables} empty={<Empty title="The source captures no tables" />} />
                  </Card>
                ),
                "Parked rows": kind === "sink" && <ParkedRows sink={connector as Sink} />,
              }}
            />
          </>
        )}
      </Loaded>
    </Page>
  );
}

async function find(kind: Kind, name: string, signal: AbortSignal): Promise<Connector> {
  const { items } = await request<Paged<Connector>>("GET", `${kind}s`, {
    query: { search: name, limit: 1000 },
    signal,
  });
  const found = items.find((each) => each.name === name);
  if (!found) throw new Problem(404, { detail: `the ${kind} ${name} does not exist, or you may not describe it` });
  return found;
}

function Problems({ connector: { last_error, reason, remedy, warnings } }: { connector: Partial<Source & Sink> }) {
  const cause = last_error ?? reason;
  return (
    <>
      {cause && (
        <Notice tone="bad">
          <p>{sentence(cause)}</p>
          <p>{remedy}</p>
        </Notice>
      )}
      {warnings?.split("\n").map((warning) => (
        <Notice tone="warning">{sentence(warning)}</Notice>
      ))}
    </>
  );
}

function Actions({ kind, connector: { name, state } }: { kind: Kind; connector: Connector }) {
  const object = `${kind.toUpperCase()} ${identifier(name)}`;
  const verb = state === "paused" ? "Resume" : "Pause";
  const denied = kind === "source" && lacksAdministrator();

  return (
    <>
      <DialogButton
        icon={Trash2}
        denied={denied}
        opens={
          <Statement
            verb="Drop"
            object={`the ${kind}`}
            query={`DROP ${object}`}
            confirm={name}
            next={link([`${kind}s`])}
          />
        }
      >
        Drop
      </DialogButton>
      <DialogButton
        icon={state === "paused" ? Play : Pause}
        denied={denied}
        opens={<Statement verb={verb} object={`the ${kind}`} query={`ALTER ${object} ${verb.toUpperCase()}`} />}
      >
        {verb}
      </DialogButton>
    </>
  );
}

function ParkedRows({ sink: { name, parked_rows } }: { sink: Sink }) {
  const alter = `ALTER SINK ${identifier(name)}`;
  const actions = (
    <>
      <DialogButton
        disabled={!parked_rows}
        opens={<Statement verb="Discard" object="all parked rows" query={`${alter} SKIP ALL`} confirm={name} />}
      >
        Discard all
      </DialogButton>
      <DialogButton
        icon={Repeat}
        disabled={!parked_rows}
        opens={<Statement verb="Retry" object="all parked rows" query={`${alter} RETRY ALL`} />}
      >
        Retry all
      </DialogButton>
    </>
  );

  return (
    <Card title="Rows that the target has refused" actions={actions}>
      <QueryRows
        label="Parked rows"
        query={`SELECT * FROM daybook.parked_rows WHERE sink = ${literal(name)}`}
        empty={<Empty icon={CircleCheck} title="No parked rows" />}
      />
    </Card>
  );
}

interface StatementProps {
  verb: string;
  object: string;
  query: string;
  confirm?: string;
  /** The address to show afterwards. */
  next?: string;
}

function Statement({ verb, object, query, confirm, next }: StatementProps) {
  async function run() {
    const { tag, notices } = await runSql({ query });
    if (next) go(next);
    return [`${tag} has succeeded`, ...notices.map((notice) => notice.message)].map(sentence).join(" ");
  }
  return (
    <FormDialog title={`${verb} ${object}`} verb={verb} confirm={confirm} action={run}>
      <Code label="Statement" text={query} />
    </FormDialog>
  );
}

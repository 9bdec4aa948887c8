// Sources and sinks. Every change is an SQL statement, which the user sees before it runs.

import { ArrowRightFromLine, ArrowRightToLine, Pause, Play, Plus, Trash2 } from "lucide-preact";
import { useLoad } from "../../api/hooks";
import { Problem, request } from "../../api/request";
import { lacksAdministrator } from "../../api/rights";
import { identifier } from "../../api/sql";
import type { Paged, Sink, Source } from "../../api/types";
import { bytes, count, duration, plural, sentence } from "../../format";
import { go, link, parameter } from "../../route";
import { Code } from "../../ui/code";
import { Button } from "../../ui/controls";
import { DialogButton } from "../../ui/dialog";
import { Card, Figures, Page, Tabs } from "../../ui/layout";
import { List } from "../../ui/list";
import { StatementDialog } from "../../ui/statement";
import { Empty, Loaded, Notice } from "../../ui/states";
import { Status } from "../../ui/status";
import type { Column } from "../../ui/table";
import { Distance } from "../distances/distance";
import { RecentErrors } from "../recent-errors";
import { Inputs } from "../relations";
import { Omissions, SinkOmissionsNotice, SourceOmissionsNotice } from "./omissions";
import { ParkedRows } from "./parked-rows";
import { SourceTables } from "./source-tables";
import { SYSTEMS, systemTitle } from "./systems";

type Kind = "source" | "sink";
type Connector = Source | Sink;

const KINDS = {
  source: {
    title: "Sources",
    icon: ArrowRightToLine,
    description: "A source copies PostgreSQL, MySQL, Kafka or KurrentDB into topics, and keeps them current.",
    advice: "Add one to capture the tables of your database.",
  },
  sink: {
    title: "Sinks",
    icon: ArrowRightFromLine,
    description: "A sink keeps a database, a search index, a cache or files equal to a view.",
    advice: "Add one to send a table, a view or a topic to another system.",
  },
};

const SOURCE_COLUMNS: Column<Source>[] = [
  { title: "System", cell: (source) => source.kind && systemTitle(source.kind) },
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
  const { title, icon, description, advice } = KINDS[kind];
  const list = {
    label: title,
    path: `${kind}s`,
    empty: (
      <Empty icon={icon} title={`No ${kind}s`} permittedOnly>
        {advice}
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
        <Button
          kind="primary"
          icon={Plus}
          denied={kind === "source" && lacksAdministrator()}
          onClick={() => go(link([`${kind}s`], { add: true }))}
        >
          Add {kind}
        </Button>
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
            {kind === "source" ? <SourceTabs source={connector as Source} /> : <SinkTabs sink={connector as Sink} />}
          </>
        )}
      </Loaded>
    </Page>
  );
}

function SourceTabs({ source: { name, kind, state, definition } }: { source: Source }) {
  const hasTables = SYSTEMS[kind ?? ""]?.source === "tables";
  const progress = (
    <>
      {hasTables && <SourceTables name={name} isCopying={["connecting", "copying"].includes(state)} />}
      <Distance kind="source" name={name} />
    </>
  );
  const omissions = hasTables && <Omissions source={name} />;
  return (
    <>
      {hasTables && <SourceOmissionsNotice source={name} />}
      <Tabs
        tabs={{
          Progress: progress,
          Omissions: omissions,
          Errors: <RecentErrors kind="source" name={name} />,
          Definition: definitionTab(definition),
        }}
      />
    </>
  );
}

function SinkTabs({ sink }: { sink: Sink }) {
  const { name, target, rows_written, parked_rows, definition } = sink;
  const progress = (
    <>
      <Figures
        figures={{
          Target: target && systemTitle(target),
          "Rows written": count(rows_written),
          "Parked rows": count(parked_rows),
        }}
      />
      <Distance kind="sink" name={name} />
    </>
  );
  return (
    <>
      {sink.input?.startsWith("SOURCE ") && <SinkOmissionsNotice sink={sink} />}
      {Boolean(parked_rows) && (
        <Notice tone="warning">
          <p>
            The target has refused {plural(parked_rows!, "row")}. The sink parks such rows, and continues with the
            others.{" "}
            {parameter("tab") !== "parked-rows" && <a href={link(["sinks", name], { tab: "parked-rows" })}>See why</a>}
          </p>
        </Notice>
      )}
      <Tabs
        tabs={{
          Progress: progress,
          "Parked rows": <ParkedRows sink={sink} />,
          Errors: <RecentErrors kind="sink" name={name} />,
          Definition: definitionTab(definition),
        }}
      />
    </>
  );
}

function definitionTab(definition: string | null | undefined) {
  return (
    definition != null && (
      <Card padded>
        <Code label="Definition" text={definition} />
      </Card>
    )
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
          <StatementDialog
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
        opens={<StatementDialog verb={verb} object={`the ${kind}`} query={`ALTER ${object} ${verb.toUpperCase()}`} />}
      >
        {verb}
      </DialogButton>
    </>
  );
}

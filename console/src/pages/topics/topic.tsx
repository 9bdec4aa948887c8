// One topic.

import { Scissors, Send, Trash2 } from "lucide-preact";
import { useGet } from "../../api/hooks";
import { path, request } from "../../api/request";
import { lacks } from "../../api/rights";
import type { Partition, TopicDetail } from "../../api/types";
import { bytes, count } from "../../format";
import { go, link } from "../../route";
import { Field, type FormValues } from "../../ui/controls";
import { DialogButton, FormDialog } from "../../ui/dialog";
import { Figures, Page, Tabs } from "../../ui/layout";
import { List } from "../../ui/list";
import { Loaded, NoAccess, Notice } from "../../ui/states";
import { Readers } from "../distances/readers";
import { Links } from "../relations";
import { Tables } from "../tables/list";
import { Activity } from "./activity";
import { Configs } from "./configs";
import { retention, TopicBadges } from "./list";
import { Produce } from "./produce";
import { Records } from "./records";

export function TopicPage({ name }: { name: string }) {
  const resource = useGet<TopicDetail>(path`topics/${name}`);
  const topic = resource.data;
  const unreadable = topic && lacks(topic, "read", "topic");
  const actions = topic && (
    <>
      <DialogButton icon={Trash2} denied={lacks(topic, "delete", "topic")} opens={<DeleteTopic topic={topic} />}>
        Delete
      </DialogButton>
      <DialogButton kind="primary" icon={Send} denied={lacks(topic, "write", "topic")} opens={<Produce topic={name} />}>
        Produce
      </DialogButton>
    </>
  );

  return (
    <Page
      title={name}
      parent={{ title: "Topics", href: "#/topics" }}
      badge={topic && <TopicBadges topic={topic} />}
      actions={actions}
    >
      <Loaded resource={resource}>
        {(topic) => (
          <>
            <Figures
              figures={{
                Records: count(topic.records),
                Size: bytes(topic.bytes),
                Partitions: count(topic.partitions),
                Cleanup: topic.cleanup_policy,
                Retention: retention(topic),
              }}
            />
            <StoredTables topic={topic} />
            <Tabs
              tabs={{
                Records: unreadable ? (
                  <NoAccess>{unreadable} Ask an administrator to grant it.</NoAccess>
                ) : (
                  <Records topic={topic} />
                ),
                Activity: <Activity topic={topic} />,
                Partitions: <Partitions topic={topic} />,
                Readers: <Readers topic={name} />,
                Tables: <Tables topic={name} />,
                Configs: <Configs topic={topic} />,
              }}
            />
          </>
        )}
      </Loaded>
    </Page>
  );
}

function StoredTables({ topic: { stored_tables: names } }: { topic: TopicDetail }) {
  if (!names.length) return null;
  return (
    <Notice tone="info">
      <p>
        {names.length === 1 ? "The table " : "The tables "}
        <Links to={names.map((name) => ({ name, kind: "table" }))} />
        {names.length === 1 ? " keeps" : " keep"} a row when retention or a trim removes its record. To remove a row,
        write a tombstone, or use DELETE or an erasure.
      </p>
    </Notice>
  );
}

function Partitions({ topic }: { topic: TopicDetail }) {
  return (
    <List<Partition>
      plain
      label="Partitions"
      path={path`topics/${topic.name}/partitions`}
      columns={[
        {
          title: "Partition",
          cell: ({ partition }) => <a href={link(["topics", topic.name], { partition })}>Partition {partition}</a>,
        },
        { title: "Start offset", kind: "number", cell: (row) => count(row.start_offset) },
        { title: "Stable offset", kind: "number", cell: (row) => count(row.stable_offset) },
        { title: "End offset", kind: "number", cell: (row) => count(row.end_offset) },
        { title: "Size", kind: "number", cell: (row) => bytes(row.bytes) },
        {
          title: "Actions",
          kind: "actions",
          cell: (row) => (
            <DialogButton
              kind="quiet"
              icon={Scissors}
              denied={lacks(topic, "delete", "topic")}
              opens={<Trim topic={topic} row={row} />}
            >
              Trim
            </DialogButton>
          ),
        },
      ]}
    />
  );
}

function Trim({ topic, row: { partition, start_offset, end_offset } }: { topic: TopicDetail; row: Partition }) {
  async function trim(values: FormValues) {
    await request("POST", path`topics/${topic.name}/trim`, { body: { partition, before: Number(values("before")) } });
    return `Trimmed partition ${partition}`;
  }
  return (
    <FormDialog title={`Trim partition ${partition}`} verb="Delete records" confirm={topic.name} action={trim}>
      <Field
        label="Delete all records before offset"
        name="before"
        type="number"
        min={0}
        required
        hint={`From ${start_offset} to ${end_offset}. Readers that have not reached this offset lose records.`}
      />
      <StoredTables topic={topic} />
    </FormDialog>
  );
}

function DeleteTopic({ topic: { name, stored_tables, read_by } }: { topic: TopicDetail }) {
  async function remove() {
    await request("DELETE", path`topics/${name}`);
    go("#/topics");
    return `Deleted the topic ${name}`;
  }
  return (
    <FormDialog title="Delete the topic" verb="Delete" confirm={name} action={remove}>
      <p>
        This deletes all records of <strong>{name}</strong>
        {stored_tables.length > 0 && ", and the rows that its tables have stored"}. It cannot be undone.
      </p>
      {read_by.length > 0 && (
        <p>
          These read the topic, and will stall: <strong>{read_by.join(", ")}</strong>.
        </p>
      )}
    </FormDialog>
  );
}

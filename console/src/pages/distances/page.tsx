// All readers, what is stuck, the contracts of topics, and the busiest topics.

import { CircleCheck, FileCheck } from "lucide-preact";
import type { Contract, Stuck, TopicLoad } from "../../api/types";
import { byteRate, bytes, compact, count, duration, rate, sentence, words } from "../../format";
import { link } from "../../route";
import { Code } from "../../ui/code";
import { Page, Tabs } from "../../ui/layout";
import { List } from "../../ui/list";
import { Empty } from "../../ui/states";
import { Status } from "../../ui/status";
import { advice, stuckLink } from "./findings";
import { Readers } from "./readers";

export function DistancesPage() {
  return (
    <Page title="Distances" description="How far each reader is behind, and how long it has until it loses data.">
      <Tabs
        tabs={{
          Readers: <Readers />,
          Stuck: <StuckList />,
          Contracts: <Contracts />,
          "Busiest topics": <BusiestTopics />,
        }}
      />
    </Page>
  );
}

function StuckList() {
  return (
    <List<Stuck>
      label="Problems"
      path="distances/stuck"
      empty={
        <Empty icon={CircleCheck} title="Nothing is stuck" permittedOnly>
          Poison records, open transactions, parked messages, slow views and idle slots are listed here.
        </Empty>
      }
      columns={[
        {
          title: "Name",
          cell: (row) => (
            <>
              <a href={stuckLink(row)}>{row.name}</a>
              <small>{words(row.kind)}</small>
            </>
          ),
        },
        {
          title: "Problem",
          kind: "wrap",
          cell: ({ problem, topic, partition, offset }) => (
            <p>
              {sentence(problem)}{" "}
              {topic && offset != null && (
                <a href={link(["topics", topic], { partition, offset, limit: 1 })}>Show the record</a>
              )}
            </p>
          ),
        },
        { title: "Duration", kind: "number", cell: (row) => duration(row.seconds) },
        { title: "Remedy", kind: "wrap", cell: (row) => <Code label="Command" text={row.command} /> },
      ]}
    />
  );
}

function Contracts() {
  return (
    <List<Contract>
      label="Contracts"
      path="distances/contracts"
      empty={
        <Empty icon={FileCheck} title="No contracts" permittedOnly>
          Set daybook.contract.replay.ms or daybook.contract.outage.ms on a topic to have it compared with the measured
          rates.
        </Empty>
      }
      columns={[
        { title: "Topic", cell: ({ topic }) => <a href={link(["topics", topic], { tab: "configs" })}>{topic}</a> },
        {
          title: "Clause",
          cell: (row) => (
            <>
              {words(row.clause)}
              <small>{row.reader}</small>
            </>
          ),
        },
        { title: "Result", cell: (row) => <Status word={row.result} /> },
        { title: "Required", kind: "number", cell: (row) => duration(row.required_seconds) },
        { title: "Available", kind: "number", cell: (row) => duration(row.available_seconds) },
        {
          title: "Reason",
          kind: "wrap",
          cell: (row) => (
            <div class="stack tight">
              {advice(row).text}
              {advice(row).remedy && <Code label="Remedy" text={row.fix!} />}
            </div>
          ),
        },
      ]}
    />
  );
}

function BusiestTopics() {
  return (
    <List<TopicLoad>
      label="Topics"
      path="distances/topics"
      rowKey={(row) => row.name}
      empty={<Empty title="No topics" permittedOnly />}
      columns={[
        { title: "Topic", cell: ({ name }) => <a href={link(["topics", name], { tab: "activity" })}>{name}</a> },
        { title: "Records", kind: "number", cell: (row) => rate(row.write_rate) },
        { title: "Throughput", kind: "number", cell: (row) => byteRate(row.write_bytes_rate) },
        { title: "Partitions", kind: "number", cell: (row) => count(row.partitions) },
        { title: "Busiest partition", kind: "number", cell: (row) => row.skew && `${compact(row.skew)} × average` },
        { title: "Size", kind: "number", cell: (row) => bytes(row.bytes) },
      ]}
    />
  );
}

// The first page: the load of this member, the flow of data, and what needs attention.

import { Workflow } from "lucide-preact";
import { useGet } from "../../api/hooks";
import { lacksOnCluster } from "../../api/rights";
import type { Cluster, Graph } from "../../api/types";
import { byteRate, bytes, count, duration, rate } from "../../format";
import { parameter, setParameters } from "../../route";
import { Code } from "../../ui/code";
import { Button } from "../../ui/controls";
import { Card, Page } from "../../ui/layout";
import { Empty, Loaded, Notice } from "../../ui/states";
import { Attention } from "../distances/findings";
import { Period, type PlotChoice, Plots, useHistory } from "../distances/history";
import { FlowGraph } from "./graph";
import { hasProblems, ProblemGraphs } from "./problems";

const PLOTS: PlotChoice[] = [
  { title: "Records", series: { In: "write_rate", Out: "read_rate" }, format: rate },
  { title: "Throughput", series: { In: "write_bytes_rate", Out: "read_bytes_rate" }, format: byteRate },
  { title: "Write latency", series: { p50: "latency_p50_seconds", p99: "latency_p99_seconds" }, format: duration },
  { title: "Disk", series: { Used: "disk_used_bytes", Free: "disk_available_bytes" }, format: bytes },
];

export function OverviewPage() {
  const seesMember = !lacksOnCluster("describe");
  const history = useHistory(seesMember ? {} : null);
  const graph = useGet<Graph>("distances/graph");
  const omitted = graph.data?.omitted;
  const isFailing = Boolean(graph.data && hasProblems(graph.data));
  const isCollapsed = isFailing && Boolean(omitted) && !parameter("graph");

  return (
    <Page title="Overview" actions={seesMember && <Period />}>
      {seesMember && <MemberProblems />}
      {graph.data && <ProblemGraphs graph={graph.data} />}
      {seesMember && <Plots history={history} plots={PLOTS} />}
      <Attention hasProblems={isFailing} />
      <Card
        title="Data flow"
        actions={
          isCollapsed ? undefined : omitted ? (
            <a href="#/distances">{count(omitted)} more are not shown</a>
          ) : (
            <small>Records per second, and lag in records</small>
          )
        }
      >
        <Loaded resource={graph}>
          {(graph) =>
            isCollapsed ? (
              <div class="padded row">
                <span class="grow muted">
                  The graph has {count(graph.nodes.length + graph.omitted)} parts, so only the problems are drawn above.
                </span>
                <Button onClick={() => setParameters({ graph: true })}>Show the graph</Button>
              </div>
            ) : graph.nodes.length ? (
              <FlowGraph graph={graph} />
            ) : (
              <Empty icon={Workflow} title="No data yet" permittedOnly>
                <p>
                  <a href="#/topics">Create a topic</a>, or write a first record:
                </p>
                <Code label="Command" text={`echo '{"hello": "world"}' | daybook produce greetings`} />
              </Empty>
            )
          }
        </Loaded>
      </Card>
    </Page>
  );
}

function MemberProblems() {
  const members = useGet<Cluster>("cluster").data?.members.filter((member) => member.problem);
  if (!members?.length) return null;

  return (
    <Notice tone="bad" quiet>
      {members.map(({ node, problem }) => (
        <p>
          <a href="#/members">Node {node}</a> is not ready: {problem}
        </p>
      ))}
    </Notice>
  );
}

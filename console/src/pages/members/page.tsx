// The members of the cluster.

import { Crown, Trash2 } from "lucide-preact";
import { useGet } from "../../api/hooks";
import { path, request } from "../../api/request";
import { lacksAdministrator } from "../../api/rights";
import type { Cluster, Member } from "../../api/types";
import { bytes, count, duration, sentence, words } from "../../format";
import { DialogButton, FormDialog } from "../../ui/dialog";
import { Card, Figures, Page } from "../../ui/layout";
import { Badge, Loaded, Notice } from "../../ui/states";
import { Status } from "../../ui/status";
import { Table } from "../../ui/table";
import { Jobs } from "./jobs";
import { Placements } from "./placements";
import { Shards } from "./shards";

export function MembersPage() {
  const resource = useGet<Cluster>("cluster");
  return (
    <Page title="Members" description="The nodes that store the log.">
      <Loaded resource={resource}>{(cluster) => <Members cluster={cluster} />}</Loaded>
    </Page>
  );
}

function Members({ cluster }: { cluster: Cluster }) {
  const { members, leader, node, term, rules, draining } = cluster;
  const shards = cluster.shards.filter((shard) => !shard.abandoned);
  const hasShards = shards.length > 0;

  const voters = members.filter((member) => member.role === "leader" || member.role === "follower");
  const hasRegions = members.some((member) => member.region !== cluster.primary_region);
  const ready = voters.filter((member) => !member.problem).length;
  const aboveMajority = (working: number, all: number) => working - (Math.floor(all / 2) + 1);
  const spare = Math.min(
    aboveMajority(ready, voters.length),
    ...shards.map((shard) => (shard.leader == null ? 0 : aboveMajority(shard.in_sync.length, shard.voters.length))),
  );

  const name = {
    title: "Member",
    cell: (member: Member) => (
      <span class="row">
        <strong>Node {member.node}</strong>
        {member.node === node && <small>serves this page</small>}
      </span>
    ),
  };
  const address = (title: string, port: "kafka" | "sql" | "http" | "cluster") => ({
    title,
    cell: (member: Member) => member[port] && <code>{member[port]}</code>,
  });

  return (
    <>
      <Figures
        figures={{
          Leader: leader == null ? "None" : `Node ${leader}`,
          "Voters ready": `${ready} of ${voters.length}`,
          "Failures tolerated": Math.max(spare, 0),
          "Primary region": hasRegions && cluster.primary_region,
          Term: count(term),
          "Rules version": rules,
        }}
      />
      {leader == null && (
        <Notice tone="bad">The cluster has no leader and accepts no writes. Start a majority of the voters.</Notice>
      )}
      {members.length === 1 && (
        <Notice tone="info">
          The data is on one node. To replicate it, start two more with{" "}
          <code>daybook serve --join {members[0]!.cluster}</code>
        </Notice>
      )}
      {!!cluster.switching_shards?.length && (
        <Notice tone="info">A switchover to the region {cluster.primary_region} is running.</Notice>
      )}
      {cluster.hints.map((hint) => (
        <Notice tone="info">{withCode(sentence(hint))}</Notice>
      ))}
      <Card title="State">
        <Table
          label="Members"
          rows={members}
          columns={[
            name,
            {
              title: "Role",
              cell: ({ role }) => <Badge tone={role === "leader" ? "info" : "neutral"}>{words(role)}</Badge>,
            },
            {
              title: "Health",
              kind: "wrap",
              cell: ({ node, problem, waiting_for }) => (
                <>
                  <Status word={problem || waiting_for ? "not ready" : draining.includes(node) ? "leaving" : "ready"} />
                  <small>{problem ?? waiting_for}</small>
                </>
              ),
            },
            members.length > 1 && { title: "Can stop", kind: "wrap", cell: canStop },
            { title: "Version", cell: (member) => member.version },
            hasShards && {
              title: "Replicas",
              kind: "number",
              cell: ({ node }) => count(shards.filter((shard) => shard.voters.includes(node)).length),
            },
            { title: "Applied LSN", kind: "number", cell: (member) => count(member.lsn) },
            { title: "Entries behind", kind: "number", cell: (member) => count(member.lag) },
            { title: "Free disk", kind: "number", cell: (member) => bytes(member.disk_free_bytes) },
            members.length > 1 && { title: "Actions", kind: "actions", cell: (member) => actions(member, hasShards) },
          ]}
        />
      </Card>
      {(hasRegions || members.some((member) => member.role === "serving" || member.labels?.length)) && (
        <Card title="Regions and labels">
          <Table
            label="Regions and labels"
            rows={members}
            columns={[
              name,
              { title: "Region", cell: (member) => member.region },
              { title: "Labels", kind: "wrap", cell: (member) => member.labels?.join(", ") || null },
              { title: "Lag in time", kind: "number", cell: (member) => duration(member.lag_seconds) },
            ]}
          />
        </Card>
      )}
      <Placements title="Placed by label" rows={cluster.placements} />
      {(hasShards || members.length > 1) && <Shards shards={shards} />}
      {cluster.jobs.length > 0 && <Jobs jobs={cluster.jobs} />}
      <Card title="Addresses">
        <Table
          label="Addresses"
          rows={members}
          columns={[
            name,
            address("Kafka", "kafka"),
            address("SQL", "sql"),
            address("HTTP and gRPC", "http"),
            address("Cluster", "cluster"),
            { title: "Rack", cell: (member) => member.rack },
          ]}
        />
      </Card>
    </>
  );
}

function canStop({ stop_risks: risks = [] }: Member) {
  const [first, ...more] = risks;
  if (!first) return <Badge tone="good">Yes</Badge>;
  return (
    <>
      <Badge tone="warning">No</Badge>
      <small>
        {first.reason}
        {more.length > 0 && `, and ${count(more.length)} more`}
      </small>
    </>
  );
}

/** Shows the parts between backticks as code. */
function withCode(text: string) {
  return text.split("`").map((part, index) => (index % 2 === 1 ? <code>{part}</code> : part));
}

function actions({ node, role }: Member, hasShards: boolean) {
  const lead = () => request("POST", path`cluster/members/${node}/lead`).then(() => `Node ${node} is the leader`);
  const removed = hasShards ? `Node ${node} is being removed` : `Removed node ${node}`;
  const remove = () => request("DELETE", path`cluster/members/${node}`).then(() => removed);
  const [leadTitle, removeTitle] = [`Make node ${node} the leader`, `Remove node ${node}`];

  return (
    <>
      {role === "follower" && (
        <DialogButton
          kind="quiet"
          icon={Crown}
          label={leadTitle}
          denied={lacksAdministrator()}
          opens={
            <FormDialog title={leadTitle} verb="Transfer" action={lead}>
              Writes pause during the transfer.
            </FormDialog>
          }
        />
      )}
      <DialogButton
        kind="quiet"
        icon={Trash2}
        label={removeTitle}
        denied={lacksAdministrator()}
        opens={
          <FormDialog title={removeTitle} verb="Remove" confirm={`node ${node}`} action={remove}>
            {role === "serving"
              ? "The voters and standbys take over the tables, views and sinks whose label only this node has."
              : hasShards && role !== "standby"
                ? "Its replicas move to the other members first. Keep the node running until it exits."
                : "The node no longer receives the log, and the cluster has one copy less."}
          </FormDialog>
        }
      />
    </>
  );
}

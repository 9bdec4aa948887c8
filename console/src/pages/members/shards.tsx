// The data shards of the cluster, and the progress of their moves.

import { Plus } from "lucide-preact";
import { request } from "../../api/request";
import { lacksAdministrator } from "../../api/rights";
import type { Shard } from "../../api/types";
import { bytes, count } from "../../format";
import { Field, type FormValues } from "../../ui/controls";
import { DialogButton, FormDialog } from "../../ui/dialog";
import { Bar, Card } from "../../ui/layout";
import { Badge } from "../../ui/states";
import { Status } from "../../ui/status";
import { Table } from "../../ui/table";

/** `shards` are those that are not abandoned. */
export function Shards({ shards }: { shards: Shard[] }) {
  const add = (
    <DialogButton icon={Plus} denied={lacksAdministrator()} opens={<AddShards existing={shards.length} />}>
      Add shards
    </DialogButton>
  );

  return (
    <Card title="Data shards" actions={add} padded={shards.length === 0}>
      {shards.length === 0 ? (
        <p>Every member stores all topics. With data shards, new topics are divided among the members.</p>
      ) : (
        <Table
          label="Data shards"
          rows={shards}
          columns={[
            { title: "Shard", cell: ({ id }) => <strong>Shard {id}</strong> },
            { title: "Health", kind: "wrap", cell: health },
            { title: "Replicas", cell: replicas },
            shards.some((shard) => shard.moving) && { title: "Move", cell: move },
            { title: "Partitions", kind: "number", cell: (shard) => count(shard.partitions) },
            { title: "Size", kind: "number", cell: (shard) => bytes(shard.bytes) },
          ]}
        />
      )}
    </Card>
  );
}

function health({ leader, problem, moving, voters, in_sync }: Shard) {
  // The new replica of a move is not ready, but the shard does not depend on it yet.
  const isDegraded = in_sync.length < voters.length || (problem && !moving);
  const working = isDegraded ? "degraded" : moving ? "moving" : "ready";
  return (
    <>
      <Status word={leader == null ? "not ready" : working} />
      <small>{problem}</small>
    </>
  );
}

function replicas({ voters, leader, in_sync }: Shard) {
  function replica(node: number) {
    if (node === leader) return <Badge tone="info">Node {node} leads</Badge>;
    return in_sync.includes(node) ? <Badge>Node {node}</Badge> : <Badge tone="warning">Node {node} is behind</Badge>;
  }
  return <span class="row">{voters.map(replica)}</span>;
}

function move({ moving, voters, wanted, copied_bytes, bytes: size }: Shard) {
  if (!moving) return null;

  const only = (nodes: number[], others: number[]) => nodes.filter((node) => !others.includes(node)).join(", ");
  const [from, to] = [only(voters, wanted), only(wanted, voters)];
  const share = size ? Math.min(copied_bytes / size, 1) : 0;

  if (!to) return from ? `Leaving node ${from}` : "Finishing";
  return (
    <span class="row">
      {from ? `Node ${from} to node ${to}` : `To node ${to}`}
      <Bar share={share} />
      {Math.floor(share * 100)}%
    </span>
  );
}

function AddShards({ existing }: { existing: number }) {
  async function add(values: FormValues) {
    await request("POST", "cluster/shards", { body: { count: Number(values("count")) } });
    return "The new data shards are starting";
  }

  return (
    <FormDialog title="Add data shards" verb="Add" danger action={add}>
      <Field
        label="Total number"
        name="count"
        type="number"
        min={existing + 1}
        required
        hint="It cannot be reduced later. Existing partitions stay in their shards."
      />
    </FormDialog>
  );
}

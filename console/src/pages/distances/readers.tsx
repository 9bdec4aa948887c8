// The list of readers, worst first, and the link to each kind of reader.

import { Gauge } from "lucide-preact";
import type { Reader, ReaderKind } from "../../api/types";
import { bytes, count, duration, rate, UNKNOWN, words } from "../../format";
import { link, parameter } from "../../route";
import { Segments } from "../../ui/controls";
import { List } from "../../ui/list";
import { Empty } from "../../ui/states";
import { Status, toneOf } from "../../ui/status";

export function Readers({ topic }: { topic?: string }) {
  const attention = parameter("attention");
  return (
    <List<Reader>
      label="Readers"
      path="distances/readers"
      query={{ topic, attention }}
      rowKey={({ kind, name }) => `${kind}:${name}`}
      filters={
        <Segments
          label="Status"
          name="attention"
          options={[
            ["", "All"],
            ["true", "Needs attention"],
          ]}
        />
      }
      empty={
        <Empty icon={Gauge} title={attention ? "No reader needs attention" : "No readers"} permittedOnly>
          Groups, subscriptions, tables, views, sources, sinks and followers are measured here.
        </Empty>
      }
      columns={[
        {
          title: "Reader",
          cell: ({ kind, name }) => (
            <>
              <a href={linkTo(kind, name)}>{name}</a>
              <small>{words(kind)}</small>
            </>
          ),
        },
        { title: "Status", cell: (reader) => <Status word={reader.status} /> },
        { title: "Lag", kind: "number", cell: (reader) => count(reader.lag_records) },
        { title: "Lag in time", kind: "number", cell: (reader) => duration(reader.lag_seconds) },
        { title: "Reads", kind: "number", cell: (reader) => rate(reader.read_rate) },
        { title: "Arrives", kind: "number", cell: (reader) => rate(reader.write_rate) },
        { title: "Catches up in", kind: "number", cell: catchUp },
        { title: "Loses data in", kind: "number", cell: untilLoss },
        { title: "Lost", kind: "number", cell: lost },
        { title: "Holds", kind: "number", cell: (reader) => bytes(reader.held_bytes) },
      ]}
    />
  );
}

export function linkTo(kind: string, name: string): string {
  switch (kind as ReaderKind | "topic") {
    case "share_group":
      return link(["groups", name]);
    case "subscription":
      return link(["subscriptions", ...name.split(/::(?!.*::)/)]);
    case "follower":
    case "standby":
      return link(["members"]);
    default:
      return link([`${kind}s`, name]);
  }
}

export function catchUp({ status, catch_up_seconds, read_rate, lag_records }: Reader): string {
  if (catch_up_seconds) return duration(catch_up_seconds);
  return catch_up_seconds == null && status !== "ok" && lag_records && read_rate != null ? "Never" : UNKNOWN;
}

export function untilLoss({ status, until_loss_seconds: seconds }: Reader) {
  const text = seconds === 0 ? "Now" : duration(seconds);
  return seconds != null && toneOf(status) === "bad" ? <span class="toned bad">{text}</span> : text;
}

export function lost({ lost_records }: Reader) {
  return lost_records && <span class="toned bad">{count(lost_records)}</span>;
}

/** The changes that its input keeps on disk for a view or a sink. */
export function held({ held_bytes, held_bytes_max }: Pick<Reader, "held_bytes" | "held_bytes_max">) {
  return held_bytes == null ? undefined : `${bytes(held_bytes)} of ${bytes(held_bytes_max)}`;
}

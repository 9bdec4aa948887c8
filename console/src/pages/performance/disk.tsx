// What the files in the data directory of this member belong to.

import { HardDrive } from "lucide-preact";
import { useLoad } from "../../api/hooks";
import { selectRows } from "../../api/sql";
import { bytes, UNKNOWN, words } from "../../format";
import { Card } from "../../ui/layout";
import { Empty, Loaded } from "../../ui/states";
import { Table } from "../../ui/table";
import { linkTo } from "../distances/readers";
import { Share } from "./cost";

/** The server reads the size of every file for each query. */
const MEASURE_EVERY_MS = 30_000;
const LARGEST_MAX = 50;

type Part = { kind: string; name: string | null; bytes: number; kind_bytes: number };

const PARTS = `SELECT * FROM (
    SELECT *, sum(bytes) OVER (PARTITION BY kind) AS kind_bytes,
      row_number() OVER (PARTITION BY kind ORDER BY bytes DESC) AS place
    FROM daybook.disk_usage) AS parts
  WHERE place <= ${LARGEST_MAX} ORDER BY bytes DESC, name`;

const CONTENTS: Record<string, string> = {
  topic: "The records of topics. Their retention limits this.",
  table: "The rows and the history of stored tables",
  view: "The rows, the history and the state of materialized views",
  index: "The indexes of tables and views, as an estimate",
  held_changes: "Changes that are kept for readers that are behind, as an estimate",
  wal: "The write-ahead log",
  index_store: "The positions of streams, the offsets of groups and other state of the log",
  reserve: "Space that is kept for a checkpoint on a full disk",
  column_cache: "Copies of tables in columns, for faster queries",
  bucket_cache: "Copies of files in object storage",
  sink_scratch: "The temporary files of sinks",
  other: "Everything else, such as files that only a running backup keeps",
};

export function Disk() {
  const parts = useLoad("disk", "", (signal) => selectRows<Part>(PARTS, signal), MEASURE_EVERY_MS);
  return <Loaded resource={parts}>{(parts) => <Parts parts={parts} />}</Loaded>;
}

function Parts({ parts }: { parts: Part[] }) {
  const kinds = [...new Map(parts.map((part) => [part.kind, part])).values()];
  const total = kinds.reduce((sum, part) => sum + part.kind_bytes, 0);

  return (
    <>
      <Card title="By kind" actions={<span>{bytes(total)} in total</span>}>
        <Table
          label="Kinds of files"
          rows={kinds.toSorted((a, b) => b.kind_bytes - a.kind_bytes)}
          empty={<Empty icon={HardDrive} title="No files" />}
          columns={[
            { title: "Kind", cell: ({ kind }) => kindTitle(kind) },
            { title: "Size", kind: "number", cell: (part) => bytes(part.kind_bytes) },
            { title: "Share", cell: (part) => <Share of={part.kind_bytes / total} /> },
            { title: "Contents", kind: "fill", cell: ({ kind }) => <span class="muted">{CONTENTS[kind]}</span> },
          ]}
        />
      </Card>
      <Card title="Largest parts">
        <Table
          label="Largest parts"
          rows={parts.slice(0, LARGEST_MAX)}
          columns={[
            { title: "Name", cell: nameOf },
            { title: "Size", kind: "number", cell: (part) => bytes(part.bytes) },
            { title: "Share", cell: (part) => <Share of={part.bytes / total} /> },
            { title: "Kind", kind: "fill", cell: ({ kind }) => kindTitle(kind) },
          ]}
        />
      </Card>
    </>
  );
}

function kindTitle(kind: string): string {
  return kind === "wal" ? "WAL" : words(kind);
}

function nameOf({ kind, name }: Part) {
  if (name == null) return kind === "topic" ? "Deleted topics" : UNKNOWN;
  return ["topic", "table", "view"].includes(kind) ? <a href={linkTo(kind, name)}>{name}</a> : name;
}

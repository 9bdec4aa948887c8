// Browses, searches, follows and exports the records of a topic.
// An SQL condition in the address runs only after the user has submitted it, because anyone can send the user a link.

import { Download, Pause, Play, Radio, Search, X } from "lucide-preact";
import { useEffect, useState } from "preact/hooks";
import type { TopicDetail, TopicRecord } from "../../api/types";
import { downloadCsv, downloadJsonLines } from "../../download";
import { count, plural, preciseTime, time } from "../../format";
import { parameter, type Query, queryString, setParameters } from "../../route";
import { Preview } from "../../ui/code";
import { Button, Field, type FormValues, submitted } from "../../ui/controls";
import { DialogButton, FormDialog } from "../../ui/dialog";
import { Bar, Card } from "../../ui/layout";
import { Empty, ErrorNotice, Loading, Notice } from "../../ui/states";
import { SlicedTable } from "../../ui/table";
import { DEFAULT_LIMIT } from "./condition";
import { RecordDetails } from "./record";
import { dataText, wholeRecord } from "./record-data";
import { RECORDS_MAX, rescan, type Scan, useScan } from "./scan";

export function Records({ topic }: { topic: TopicDetail }) {
  const [submittedCondition, setSubmittedCondition] = useState("");
  const where = parameter("where") === submittedCondition && !parameter("follow") ? submittedCondition : "";
  const query: Query = { ...scanQuery(), where };
  const { scan, cancel, restart, loadMore } = useScan(topic.name, query);
  const [follows, isRunning] = [Boolean(query.follow), scan.state === "running"];

  // While the user looks at a followed record, new ones must not move it.
  const [paused, setPaused] = useState<TopicRecord[]>();
  const records = paused ?? scan.records;
  useEffect(() => setPaused(undefined), [queryString(query), isRunning]);

  return (
    <Card>
      <Filters
        key={queryString({ ...query, where: parameter("where") })}
        follows={follows}
        onCondition={setSubmittedCondition}
      />
      {parameter("where") && !where && (
        <Notice tone="info">The condition is not applied yet. Check it, and choose Search.</Notice>
      )}
      <div class="card-status">
        {isRunning && !follows && !where && <Bar share={scan.scanned / scan.total} />}
        <span class="grow">{paused ? "Paused" : summary(scan, query)}</span>
        {isRunning && !follows && (
          <Button kind="quiet" icon={X} onClick={cancel}>
            Cancel
          </Button>
        )}
        {isRunning && follows && (
          <Button kind="quiet" icon={paused ? Play : Pause} onClick={() => setPaused(paused ? undefined : records)}>
            {paused ? "Resume" : "Pause"}
          </Button>
        )}
        {!isRunning && follows && (
          <Button kind="quiet" icon={Play} onClick={restart}>
            Start again
          </Button>
        )}
        {scan.cursor && records.length < RECORDS_MAX && (
          <Button kind="quiet" onClick={loadMore}>
            Load more
          </Button>
        )}
        <DialogButton
          kind="quiet"
          icon={Download}
          disabled={!records.length}
          opens={<Export topic={topic.name} records={records} />}
        >
          Export
        </DialogButton>
      </div>
      <ErrorNotice error={scan.error} />
      {!records.length ? (
        <NoRecords scan={scan} follows={follows} />
      ) : (
        <SlicedTable
          label="Records"
          rows={records}
          rowKey={(record) => `${record.partition}:${record.offset}`}
          onExpand={() => follows && setPaused(records)}
          details={(record) => <RecordDetails topic={topic} record={record} />}
          columns={[
            { title: "Time", cell: (record) => preciseTime(record.timestamp_ms) },
            { title: "Partition", kind: "number", cell: (record) => record.partition },
            { title: "Offset", kind: "number", cell: (record) => record.offset },
            { title: "Key", cell: (record) => <Preview text={dataText(record.key)} length={28} /> },
            { title: "Value", kind: "fill", cell: (record) => <Preview text={dataText(record.value)} /> },
          ]}
        />
      )}
    </Card>
  );
}

/** The parameters of the address have the same names as those of the route. */
function scanQuery(): Query {
  const range = parameter("follow") ? ["follow"] : ["from", "offset", "time_ms", "limit"];
  return Object.fromEntries(["search", "partition", ...range].map((name) => [name, parameter(name)]));
}

function Filters({ follows, onCondition }: { follows: boolean; onCondition: (condition: string) => void }) {
  const [start, setStart] = useState(["offset", "time_ms"].find((name) => parameter(name)) ?? parameter("from"));
  const startTime = time(Number(parameter("time_ms")) || Date.now()).replace(" ", "T");

  function apply(values: FormValues) {
    const typed = Object.fromEntries(["search", "partition", "offset", "limit"].map((name) => [name, values(name)]));
    const where = values("where").trim();
    onCondition(where);
    setParameters({
      ...typed,
      where,
      follow: follows && !where,
      from: start === "oldest" && start,
      time_ms: values("time") && Date.parse(values("time")),
    });
    rescan();
  }
  return (
    <form class="toolbar" onSubmit={submitted(apply)}>
      <Field
        label="Start at"
        value={start}
        onValue={setStart}
        disabled={follows}
        options={[
          ["", "Newest"],
          ["oldest", "Oldest"],
          ["offset", "An offset"],
          ["time_ms", "A time"],
        ]}
      />
      {start === "offset" && (
        <Field
          label="Offset"
          name="offset"
          type="number"
          min={0}
          initial={parameter("offset")}
          disabled={follows}
          required
        />
      )}
      {start === "time_ms" && (
        <Field label="Time" name="time" type="datetime-local" initial={startTime} disabled={follows} required />
      )}
      <Field
        label="Partition"
        name="partition"
        type="number"
        min={0}
        placeholder="All"
        initial={parameter("partition")}
      />
      <Field
        label="Limit"
        name="limit"
        initial={parameter("limit", "50")}
        disabled={follows}
        options={["1", "50", "500", "5000"]}
      />
      <div class="grow">
        <Field
          label="Contains"
          name="search"
          initial={parameter("search")}
          placeholder="Text in the key, value or headers"
        />
      </div>
      <div class="condition">
        <Field
          label="SQL condition on key, value, headers or timestamp"
          name="where"
          initial={parameter("where")}
          placeholder="(value::jsonb ->> 'amount')::numeric > 100"
        />
      </div>
      <Button type="submit" icon={Search}>
        Search
      </Button>
      <Button
        icon={Radio}
        aria-pressed={follows}
        denied={!follows && Boolean(parameter("where")) && "Remove the SQL condition to follow the topic."}
        onClick={() => setParameters({ follow: !follows })}
      >
        Follow live
      </Button>
    </form>
  );
}

function summary({ records, state, scanned, total }: Scan, { follow, where, limit }: Query): string {
  const found = plural(records.length, "record");
  if (where && state !== "ended") return state === "running" ? "Searching…" : "Cancelled";
  if (where) return records.length < (Number(limit) || DEFAULT_LIMIT) ? found : `${found}, which is the limit`;
  if (follow) return `${state === "running" ? "Following" : "Stopped"} · ${found}, newest first`;

  const progress = `${found} · searched ${count(scanned)} of ${count(total)}`;
  if (state === "cancelled") return `Cancelled · ${progress}`;
  return parameter("search") ? progress : found;
}

function NoRecords({ scan, follows }: { scan: Scan; follows: boolean }) {
  if (scan.error) return null;
  if (scan.state === "running")
    return follows ? (
      <Empty icon={Radio} title="Waiting for records">
        New records appear here when they are committed.
      </Empty>
    ) : (
      <Loading />
    );
  return <Empty title="No records found">Change the start or the filters, or produce a record.</Empty>;
}

function Export({ topic, records }: { topic: string; records: TopicRecord[] }) {
  async function save(values: FormValues) {
    const rows = [];
    for (const record of records) {
      const { partition, offset, timestamp_ms, key, value, headers } = await wholeRecord(topic, record);
      rows.push({ partition, offset, timestamp_ms, key, value, headers });
    }

    if (values("format") === "csv") {
      const fields = rows.map((row) => [
        row.partition,
        row.offset,
        row.timestamp_ms,
        dataText(row.key),
        dataText(row.value),
      ]);
      downloadCsv(topic, ["partition", "offset", "timestamp_ms", "key", "value"], fields);
    } else {
      downloadJsonLines(topic, rows);
    }
    return `Exported ${plural(rows.length, "record")}`;
  }
  return (
    <FormDialog title={`Export ${plural(records.length, "record")}`} verb="Export" action={save}>
      <Field
        label="Format"
        name="format"
        options={[
          ["json", "JSON Lines, with headers and the original bytes"],
          ["csv", "CSV, with decoded keys and values"],
        ]}
        hint="The file contains the records that are loaded. Use daybook consume for a whole topic."
      />
    </FormDialog>
  );
}

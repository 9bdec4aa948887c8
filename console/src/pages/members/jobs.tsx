// The moves of replicas and the removals of members.

import { X } from "lucide-preact";
import { path, request } from "../../api/request";
import { lacksAdministrator } from "../../api/rights";
import type { Job } from "../../api/types";
import { bytes, time, words } from "../../format";
import { DialogButton, FormDialog } from "../../ui/dialog";
import { Card } from "../../ui/layout";
import { Status } from "../../ui/status";
import { Table } from "../../ui/table";

const ENDED_JOBS_MAX = 5;

/** Shows the running jobs, and the newest ones that have ended. */
export function Jobs({ jobs }: { jobs: Job[] }) {
  const running = jobs.filter((job) => job.state === "running");
  const ended = jobs.filter((job) => job.state !== "running").slice(-ENDED_JOBS_MAX);

  return (
    <Card title="Moves and removals">
      <Table
        label="Jobs"
        rows={[...running, ...ended.reverse()]}
        columns={[
          { title: "Job", cell: ({ id }) => <strong>Job {id}</strong> },
          { title: "State", cell: ({ state }) => <Status word={state} /> },
          { title: "Work", kind: "wrap", cell: ({ description }) => words(description) },
          { title: "Left to copy", kind: "number", cell: (job) => bytes(job.remaining_bytes) },
          { title: "Started", cell: (job) => time(job.started_at_ms) },
          { title: "Deadline", cell: (job) => time(job.deadline_ms) },
          running.length > 0 && { title: "Actions", kind: "actions", cell: cancelButton },
        ]}
      />
    </Card>
  );
}

function cancelButton({ id, state, node }: Job) {
  if (state !== "running") return null;

  const cancel = () => request("POST", path`cluster/jobs/${id}/cancel`).then(() => `Canceled job ${id}`);
  const title = `Cancel job ${id}`;
  return (
    <DialogButton
      kind="quiet"
      icon={X}
      label={title}
      denied={lacksAdministrator()}
      opens={
        <FormDialog title={title} verb="Stop the job" action={cancel}>
          {node == null ? "The shard keeps its previous replicas." : `Node ${node} remains a member.`}
        </FormDialog>
      }
    />
  );
}

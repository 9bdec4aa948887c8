// The list of connections.

import { Pencil, Plug, Plus, Trash2 } from "lucide-preact";
import { lacksAdministrator } from "../../api/rights";
import { identifier, selectPage } from "../../api/sql";
import type { Connection } from "../../api/types";
import { Code } from "../../ui/code";
import { Dialog, DialogButton } from "../../ui/dialog";
import { Page } from "../../ui/layout";
import { List } from "../../ui/list";
import { StatementDialog } from "../../ui/statement";
import { Empty } from "../../ui/states";
import { AddConnection, ChangeConnection } from "./connection-forms";
import { previewQuery, TestResult, usePreview } from "./preview";
import { SYSTEMS, systemTitle } from "./systems";

export function ConnectionsPage() {
  return (
    <Page
      title="Connections"
      description="A connection stores the address and the credentials of another system, for sources and sinks."
      actions={
        <DialogButton kind="primary" icon={Plus} denied={lacksAdministrator()} opens={<AddConnection />}>
          Add connection
        </DialogButton>
      }
    >
      <List<Connection>
        label="Connections"
        path="connections"
        load={(page, signal) => selectPage("SELECT * FROM daybook.connections", "name", page, signal)}
        rowKey={({ name }) => name}
        details={({ definition }) => <Code label="Definition" text={definition} />}
        empty={
          <Empty icon={Plug} title="No connections" permittedOnly>
            Add one for each system that Daybook should read or write.
          </Empty>
        }
        columns={[
          { title: "Name", cell: ({ name }) => <strong>{name}</strong> },
          { title: "System", cell: ({ kind }) => systemTitle(kind) },
          { title: "Sinks may write", kind: "wrap", cell: ({ targets }) => targets && <code>{targets}</code> },
          { title: "Used by", kind: "wrap", cell: ({ used_by }) => used_by },
          { title: "Actions", kind: "actions", cell: actions },
        ]}
      />
    </Page>
  );
}

function actions(connection: Connection) {
  const { name, kind } = connection;
  const common = { kind: "quiet", denied: lacksAdministrator() } as const;
  const drop = (
    <StatementDialog verb="Drop" object="the connection" query={`DROP CONNECTION ${identifier(name)}`} confirm={name} />
  );
  return (
    <>
      {SYSTEMS[kind]?.source && (
        <DialogButton {...common} opens={<TestConnection connection={connection} />}>
          Test
        </DialogButton>
      )}
      {SYSTEMS[kind] && (
        <DialogButton
          {...common}
          icon={Pencil}
          label={`Change ${name}`}
          opens={<ChangeConnection connection={connection} />}
        />
      )}
      <DialogButton {...common} icon={Trash2} label={`Drop ${name}`} opens={drop} />
    </>
  );
}

function TestConnection({ connection }: { connection: Connection }) {
  const preview = usePreview(previewQuery(connection));
  return (
    <Dialog title={`Test of ${connection.name}`}>
      <div class="padded">
        <TestResult kind={connection.kind} preview={preview} />
      </div>
    </Dialog>
  );
}

// The form that adds a sink: its input, its target, and a name. The parameter `from` of the address chooses the input.

import { Pencil } from "lucide-preact";
import { useState } from "preact/hooks";
import { lacksAdministrator } from "../../api/rights";
import { identifier, qualified, RELATIONS, useNames } from "../../api/sql";
import type { Connection } from "../../api/types";
import { link, parameter } from "../../route";
import { Checkbox, Field } from "../../ui/controls";
import { DialogButton } from "../../ui/dialog";
import { Card, Page } from "../../ui/layout";
import { StatementForm } from "../../ui/statement";
import { ErrorNotice, Notice } from "../../ui/states";
import { ChangeConnection, ConnectionChoice, useConnections } from "./connection-forms";
import { NameField, OptionFields, optionsOf, OtherOptions } from "./fields";
import { type Option, through, withOptions } from "./statements";
import { SYSTEMS, TOPIC_FIELDS, type Values } from "./systems";

/** No connection can have this name. */
const OWN_TOPIC = "(topic)";

const INPUTS = {
  relation: {
    title: "A table or a view",
    label: "Table or view",
    list: RELATIONS,
    sql: qualified,
  },
  source: {
    title: "All tables of a source",
    label: "Source",
    list: "daybook.sources WHERE kind IN ('postgres', 'mysql')",
    sql: (name: string) => `SOURCE ${identifier(name)}`,
  },
  topic: {
    title: "The records of a topic",
    label: "Topic",
    list: "daybook.topics",
    sql: (name: string) => `TOPIC ${identifier(name)}`,
  },
};

export function AddSinkPage() {
  const connections = useConnections();
  const [from, setFrom] = useState({ kind: "relation", name: parameter("from") });
  const [using, setUsing] = useState("");
  const [values, setValues] = useState<Values>({});
  const [overwrites, setOverwrites] = useState(false);
  const [name, setName] = useState("");
  const [others, setOthers] = useState<Option[]>([]);

  const input = INPUTS[from.kind as keyof typeof INPUTS];
  const inputs = useNames(input.list);
  const hasSeveral = from.kind === "source";
  const connection = connections.data?.find((each) => each.name === using);
  const target = connection ? through(connection) : using === OWN_TOPIC && !hasSeveral && "TOPIC";
  const sink = connection && SYSTEMS[connection.kind]?.sink;
  const fields = (hasSeveral && sink?.severalTables) || sink?.fields || TOPIC_FIELDS;

  const start = `CREATE SINK ${identifier(name)}\nFROM ${input.sql(from.name)}\nINTO ${target}`;
  const options: Option[] = [...optionsOf(fields, values), ["overwrite", overwrites ? "true" : ""], ...others];
  const missing =
    (!from.name && "Choose what to send.") ||
    (!target && "Choose or add a connection.") ||
    (!name && "Give the sink a name.");

  function changeConnection(name: string) {
    setUsing(name);
    setOverwrites(false);
  }
  return (
    <Page title="Add a sink" parent={{ title: "Sinks", href: link(["sinks"]) }}>
      <StatementForm
        verb="Create sink"
        {...withOptions(start, options)}
        missing={missing}
        effect="Daybook tests the connection and checks the target. It then sends the existing rows, and continues with every change."
        next={link(["sinks", name])}
      >
        <Card title="Choose what to send" padded>
          <div class="columns">
            <Field
              label="Send"
              options={Object.entries(INPUTS).map(([kind, { title }]) => [kind, title] as const)}
              onValue={(kind) => setFrom({ kind, name: "" })}
            />
            <Field
              label={input.label}
              options={[["", "Choose…"], ...(inputs.data ?? [])]}
              value={from.name}
              onValue={(name) => setFrom({ ...from, name })}
            />
          </div>
          <ErrorNotice error={inputs.error} />
        </Card>
        <Card title="Choose the target" padded>
          <ConnectionChoice
            purpose="sink"
            connections={connections}
            others={hasSeveral ? [] : [[OWN_TOPIC, "None: write to a topic of this cluster"]]}
            value={using}
            onValue={changeConnection}
          />
          {connection && <AllowedTargets connection={connection} />}
          {target && <OptionFields fields={fields} value={values} onValue={setValues} />}
          {hasSeveral && sink && !sink.severalTables && (
            <small>
              Write <code>{"{table}"}</code> where the name of each table belongs.
            </small>
          )}
          {target && connection?.kind !== "webhook" && (
            <Checkbox label="Take over a target that already has data" checked={overwrites} onValue={setOverwrites} />
          )}
          {overwrites && (
            <Notice tone="warning">The sink can delete every row of the target that is not in its input.</Notice>
          )}
        </Card>
        <Card title="Name the sink" padded>
          <NameField placeholder="totals_out" value={name} onValue={setName} />
          <OtherOptions value={others} onValue={setOthers} />
        </Card>
      </StatementForm>
    </Page>
  );
}

function AllowedTargets({ connection }: { connection: Connection }) {
  const allowed = connection.targets ?? (connection.kind === "webhook" && "its URL");
  return (
    <div class="row">
      <div class="grow">
        <Notice tone={allowed ? "neutral" : "warning"}>
          {allowed ? `This connection lets sinks write to ${allowed}` : "This connection allows no targets yet."}
        </Notice>
      </div>
      <DialogButton icon={Pencil} denied={lacksAdministrator()} opens={<ChangeConnection connection={connection} />}>
        Change targets
      </DialogButton>
    </div>
  );
}

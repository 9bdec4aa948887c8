// The dialogs that add and change a connection, and the field that chooses one.

import { Plus, PlugZap } from "lucide-preact";
import { useState } from "preact/hooks";
import type { Resource } from "../../api/hooks";
import { lacksAdministrator } from "../../api/rights";
import { identifier, runSql, useRows } from "../../api/sql";
import type { Connection } from "../../api/types";
import { Code } from "../../ui/code";
import { Button, Field } from "../../ui/controls";
import { DialogButton, FormDialog } from "../../ui/dialog";
import { StatementDialog } from "../../ui/statement";
import { ErrorNotice } from "../../ui/states";
import { NameField, NO_SECRET, OptionFields, OtherOptions, SecretFields } from "./fields";
import { previewQuery, TestResult, usePreview } from "./preview";
import { type Option, withOptions } from "./statements";
import { SYSTEMS, systemTitle, type Values } from "./systems";

type Purpose = "source" | "sink";

export function useConnections(): Resource<Connection[]> {
  return useRows("SELECT * FROM daybook.connections ORDER BY name");
}

interface ChoiceProps {
  purpose: Purpose;
  connections: Resource<Connection[]>;
  /** Choices that are not connections. */
  others?: [string, string][];
  value: string;
  onValue: (name: string) => void;
}

export function ConnectionChoice({ purpose, connections, others = [], value, onValue }: ChoiceProps) {
  const usable = (connections.data ?? []).filter(({ kind }) => SYSTEMS[kind]?.[purpose]);
  const choices = [...usable.map(({ name, kind }) => [name, `${name} (${systemTitle(kind)})`] as const), ...others];
  return (
    <>
      <div class="field-row">
        <Field
          label="Connection"
          options={[["", choices.length ? "Choose…" : "No connections yet"], ...choices]}
          value={value}
          onValue={onValue}
        />
        <DialogButton
          icon={Plus}
          denied={lacksAdministrator()}
          opens={<AddConnection purpose={purpose} onAdded={onValue} />}
        >
          Add connection
        </DialogButton>
      </div>
      <ErrorNotice error={connections.error} />
    </>
  );
}

export function AddConnection({ purpose, onAdded }: { purpose?: Purpose; onAdded?: (name: string) => void }) {
  const [kind, setKind] = useState("postgres");
  const [name, setName] = useState("");
  const [address, setAddress] = useState<Values>({});
  const [secret, setSecret] = useState(NO_SECRET);
  const [targets, setTargets] = useState("");
  const [others, setOthers] = useState<Option[]>([]);

  const system = SYSTEMS[kind]!;
  const kinds = Object.keys(SYSTEMS).filter((each) => !purpose || SYSTEMS[each]![purpose]);
  const options: Option[] = [
    ...Object.entries(system.combine?.(address) ?? address),
    [system.secret.name + secret.suffix, secret.text],
    ...others,
  ];
  const start = `CREATE CONNECTION ${identifier(name)} TO ${kind.toUpperCase()}`;
  const { query, shown } = withOptions(start, [...options, ["targets", targets]]);

  function changeKind(kind: string) {
    setKind(kind);
    setAddress({});
    setSecret(NO_SECRET);
    setTargets("");
  }

  async function add() {
    await runSql({ query });
    onAdded?.(name);
    return `Added the connection ${name}`;
  }

  // The key removes the result of a test when a field changes.
  const test = previewQuery({ kind }, options);
  const footer = system.source ? (
    <Test key={test} kind={kind} query={test} />
  ) : (
    <small>Daybook tests this connection when you add a sink.</small>
  );
  return (
    <FormDialog wide title="Add a connection" verb="Add" action={add} footer={footer}>
      <div class="columns">
        <Field label="System" options={kinds.map((each) => [each, systemTitle(each)] as const)} onValue={changeKind} />
        <NameField placeholder="shop_db" value={name} onValue={setName} />
      </div>
      <div class="columns">
        <OptionFields fields={system.address} value={address} onValue={setAddress} />
      </div>
      <SecretFields label={system.secret.label} value={secret} onValue={setSecret} />
      {purpose !== "source" && <Targets kind={kind} value={targets} onValue={setTargets} />}
      <OtherOptions value={others} onValue={setOthers} />
      {name && <Code label="Statement" text={shown} />}
    </FormDialog>
  );
}

export function ChangeConnection({ connection }: { connection: Connection }) {
  const [secret, setSecret] = useState(NO_SECRET);
  const [targets, setTargets] = useState(connection.targets ?? "");
  const [others, setOthers] = useState<Option[]>([]);

  const field = SYSTEMS[connection.kind]!.secret;
  const options: Option[] = [
    [field.name + secret.suffix, secret.text],
    ["targets", targets === connection.targets ? "" : targets],
    ...others,
  ];
  const reset = connection.targets && !targets ? "RESET (targets)" : "";
  const statement = withOptions(`ALTER CONNECTION ${identifier(connection.name)} SET`, options, reset);
  const isChanged = reset || options.some(([, value]) => value);

  return (
    <StatementDialog verb="Change" object={`the connection ${connection.name}`} disabled={!isChanged} {...statement}>
      <p>Its sources and sinks connect again, and continue where they were.</p>
      <Targets kind={connection.kind} value={targets} onValue={setTargets} />
      <SecretFields label={`New ${field.label.toLowerCase()}`} value={secret} onValue={setSecret} />
      <OtherOptions value={others} onValue={setOthers} />
    </StatementDialog>
  );
}

function Targets({ kind, ...field }: { kind: string; value: string; onValue: (targets: string) => void }) {
  const example = SYSTEMS[kind]?.sink?.targets;
  if (!example) return null;

  const hint = `Names or prefixes with commas between them, such as ${example}. A single * allows all.`;
  return <Field label="Targets that sinks may write" placeholder="None" hint={hint} {...field} />;
}

function Test({ kind, query }: { kind: string; query: string }) {
  const [attempt, setAttempt] = useState(0);
  const preview = usePreview(attempt ? query : undefined, attempt);
  return (
    <>
      {attempt > 0 && <TestResult kind={kind} preview={preview} />}
      <Button icon={PlugZap} onClick={(event) => event.currentTarget.form!.reportValidity() && setAttempt(attempt + 1)}>
        Test connection
      </Button>
    </>
  );
}

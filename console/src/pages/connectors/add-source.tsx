// The form that adds a source: a connection, the tables to capture, and a name.

import { Repeat } from "lucide-preact";
import { useState } from "preact/hooks";
import { identifier } from "../../api/sql";
import { count, sentence } from "../../format";
import { link } from "../../route";
import { Button, Checkbox, Field } from "../../ui/controls";
import { Card, Page } from "../../ui/layout";
import { StatementForm } from "../../ui/statement";
import { Badge, Notice } from "../../ui/states";
import { SlicedTable } from "../../ui/table";
import { ConnectionChoice, useConnections } from "./connection-forms";
import { NameField, OptionFields, optionsOf, OtherOptions } from "./fields";
import { previewQuery, TABLES_MAX, TestResult, type UpstreamTable, usePreview } from "./preview";
import { type Option, through, withOptions } from "./statements";
import { SYSTEMS, type Values } from "./systems";

const ALL_TABLES = "*.*";

export function AddSourcePage() {
  const connections = useConnections();
  const [using, setUsing] = useState("");
  const [attempt, setAttempt] = useState(0);
  const [chosen, setChosen] = useState<string[]>([]);
  const [values, setValues] = useState<Values>({});
  const [name, setName] = useState("");
  const [others, setOthers] = useState<Option[]>([]);

  const connection = connections.data?.find((each) => each.name === using);
  const preview = usePreview(connection && previewQuery(connection), attempt);
  const fields = (connection && SYSTEMS[connection.kind]?.source) ?? "tables";
  const hasTables = fields === "tables";

  const selection: Option[] = hasTables ? [["tables", chosen.join(", ")]] : optionsOf(fields, values);
  const start = `CREATE SOURCE ${identifier(name)}\nFROM ${connection && through(connection)}`;
  const missing =
    (!connection && "Choose or add a connection.") ||
    (hasTables && !chosen.length && "Choose at least one table.") ||
    (!name && "Give the source a name.");

  function changeConnection(name: string) {
    setUsing(name);
    setChosen([]);
  }
  return (
    <Page title="Add a source" parent={{ title: "Sources", href: link(["sources"]) }}>
      <StatementForm
        verb="Create source"
        {...withOptions(start, [...selection, ...others], hasTables ? "FOR ALL TABLES" : "")}
        missing={missing}
        effect="Daybook checks the settings of the other system and your rights there. It then copies the existing data, and continues with every change."
        next={link(["sources", name])}
      >
        <Card
          title="Connect"
          padded
          actions={
            connection && (
              <Button kind="quiet" icon={Repeat} onClick={() => setAttempt(attempt + 1)}>
                Test again
              </Button>
            )
          }
        >
          <ConnectionChoice purpose="source" connections={connections} value={using} onValue={changeConnection} />
          {connection && <TestResult kind={connection.kind} preview={preview} />}
          {connection?.kind === "postgres" && (
            <small>
              PostgreSQL needs <code>wal_level = logical</code>. The user needs the <code>REPLICATION</code> attribute
              and <code>CREATE</code> on the database, and must own the tables.
            </small>
          )}
        </Card>
        <Card title="Choose what to capture" padded={!hasTables || !preview.data}>
          {!hasTables && <OptionFields fields={fields} value={values} onValue={setValues} />}
          {hasTables && !preview.data && <p class="muted">The tables appear here when the connection works.</p>}
          {hasTables && preview.data && <TableChoice tables={preview.data} chosen={chosen} onChosen={setChosen} />}
        </Card>
        <Card title="Name the source" padded>
          <NameField placeholder="shop" value={name} onValue={setName} />
          <OtherOptions value={others} onValue={setOthers} />
        </Card>
      </StatementForm>
    </Page>
  );
}

interface TableChoiceProps {
  tables: UpstreamTable[];
  /** The items of the option `tables`. */
  chosen: string[];
  onChosen: (chosen: string[]) => void;
}

function TableChoice({ tables, chosen, onChosen }: TableChoiceProps) {
  const [search, setSearch] = useState("");
  const takesAll = chosen.includes(ALL_TABLES);
  const title = ({ schema, table }: UpstreamTable) => `${schema}.${table}`;
  const item = ({ schema, table }: UpstreamTable) => `${identifier(schema)}.${identifier(table)}`;
  const listed = tables.filter((table) => title(table).toLowerCase().includes(search.toLowerCase()));

  const checkbox = (table: UpstreamTable) => (
    <Checkbox
      label={title(table)}
      disabled={takesAll}
      checked={(takesAll && table.columns > 0) || chosen.includes(item(table))}
      onValue={(checked) =>
        onChosen(checked ? [...chosen, item(table)] : chosen.filter((each) => each !== item(table)))
      }
    />
  );
  const key = ({ columns, key, warning }: UpstreamTable) => (
    <>
      {key ? (
        <code>{key}</code>
      ) : (
        <Badge tone={warning ? "warning" : "neutral"}>{columns ? "No key" : "Omitted"}</Badge>
      )}
      {warning && <small>{sentence(warning)}</small>}
    </>
  );

  return (
    <>
      <div class="toolbar">
        <div class="grow">
          <Field label="Find tables" onValue={setSearch} />
        </div>
        <Button disabled={takesAll} onClick={() => onChosen([...new Set([...chosen, ...listed.map(item)])])}>
          Choose these {count(listed.length)}
        </Button>
        <Checkbox
          label="All tables, also future ones"
          checked={takesAll}
          onValue={(checked) => onChosen(checked ? [ALL_TABLES] : [])}
        />
      </div>
      {tables.length === TABLES_MAX && (
        <Notice tone="info">Only the first {count(TABLES_MAX)} tables are listed.</Notice>
      )}
      <SlicedTable
        label="Tables of the database"
        rows={listed}
        rowKey={item}
        columns={[
          { title: "Table", cell: checkbox },
          { title: "Columns", kind: "number", cell: (table) => table.columns },
          { title: "Key", kind: "wrap", cell: key },
        ]}
      />
    </>
  );
}

// The form that creates a view. Fields produce a query of one table, and any other query can be written as text.

import { Play, Plus, X } from "lucide-preact";
import { useState } from "preact/hooks";
import { useLoad } from "../../api/hooks";
import { identifier, NUMERIC, qualified, RELATIONS, selectRows, useNames } from "../../api/sql";
import { link } from "../../route";
import { Button, Checkbox, Field } from "../../ui/controls";
import { Card, Page } from "../../ui/layout";
import { StatementForm } from "../../ui/statement";
import { Empty, ErrorNotice } from "../../ui/states";
import { QueryRows } from "../sql/result";

const PREVIEW_ROWS = 5;
const FUNCTIONS = [
  ["count", "Count"],
  ["sum", "Sum"],
  ["avg", "Average"],
  ["min", "Minimum"],
  ["max", "Maximum"],
] as const;
const KINDS = [
  ["MATERIALIZED VIEW", "Materialized: stored and kept current"],
  ["VIEW", "Plain: computed when it is read"],
] as const;

type InputColumn = { column: string; type: string };
/** Without a column, it counts rows. */
type Total = { aggregate: string; column: string; name: string };
type Draft = { input: string; columns: string[]; totals: Total[]; condition: string };

const EMPTY: Draft = { input: "", columns: [], totals: [], condition: "" };

export function CreateViewPage() {
  const [draft, setDraft] = useState(EMPTY);
  const [text, setText] = useState<string>();
  const [previewed, setPreviewed] = useState<string>();
  const [name, setName] = useState("");
  const [kind, setKind] = useState<string>(KINDS[0][0]);

  const isText = text !== undefined;
  const select = isText ? text.trim().replace(/;$/, "") : queryOf(draft);
  const switchEditor = (
    <Button kind="quiet" onClick={() => setText(isText ? undefined : select)}>
      {isText ? "Back to the fields" : "Edit as SQL"}
    </Button>
  );
  const preview = (
    <Button kind="quiet" icon={Play} disabled={!select} onClick={() => setPreviewed(select)}>
      Show first rows
    </Button>
  );

  return (
    <Page title="Create a view" parent={{ title: "Views", href: link(["views"]) }}>
      <StatementForm
        verb="Create view"
        query={`CREATE ${kind} ${qualified(name)} AS\n${select}`}
        missing={(!select && "Choose a table, or write a query.") || (!name && "Give the view a name.")}
        effect={
          kind === "VIEW"
            ? "Daybook stores only the query."
            : "Daybook computes the result once, and then updates it with every change of its input."
        }
        next={link(["views", name.replace(/^public\./, "")])}
      >
        <Card title="Define the rows" actions={switchEditor} padded>
          {isText ? (
            <Field label="Query" rows={10} value={text} onValue={setText} />
          ) : (
            <QueryFields draft={draft} onDraft={setDraft} />
          )}
        </Card>
        <Card title="Check the result" actions={preview}>
          {previewed === select && (
            <QueryRows
              once
              label="First rows"
              query={`SELECT * FROM (${select}\n) AS preview LIMIT ${PREVIEW_ROWS}`}
              empty={<Empty title="The result has no rows" />}
            />
          )}
        </Card>
        <Card title="Name the view" padded>
          <div class="columns">
            <Field label="Name" placeholder="totals" onValue={setName} required />
            <Field label="Kind" options={KINDS} onValue={setKind} />
          </div>
        </Card>
      </StatementForm>
    </Page>
  );
}

function QueryFields({ draft, onDraft }: { draft: Draft; onDraft: (draft: Draft) => void }) {
  const { input, columns, totals, condition } = draft;
  const inputs = useNames(RELATIONS);
  const described = useLoad(
    input || null,
    "",
    (signal) => selectRows<InputColumn>(`DESCRIBE ${qualified(input)}`, signal),
    0,
  );
  const change = (changes: Partial<Draft>) => onDraft({ ...draft, ...changes });

  const checkbox = ({ column }: InputColumn) => (
    <Checkbox
      label={column}
      checked={columns.includes(column)}
      onValue={(checked) =>
        change({ columns: checked ? [...columns, column] : columns.filter((each) => each !== column) })
      }
    />
  );

  function totalFields(total: Total, index: number) {
    const set = (changes: Partial<Total>) => change({ totals: totals.with(index, { ...total, ...changes }) });
    const counts = total.aggregate === "count";
    const usable = described.data!.filter(
      ({ type }) => !["sum", "avg"].includes(total.aggregate) || NUMERIC.test(type),
    );
    return (
      <div class="field-row">
        <Field
          label="Total"
          options={FUNCTIONS}
          value={total.aggregate}
          onValue={(aggregate) => set({ aggregate, column: "" })}
        />
        <Field
          label="Of"
          options={[["", counts ? "All rows" : "Choose…"], ...usable.map(({ column }) => column)]}
          value={total.column}
          onValue={(column) => set({ column })}
          required={!counts}
        />
        <Field label="Column name" placeholder={nameOf(total)} value={total.name} onValue={(name) => set({ name })} />
        <Button icon={X} label="Remove the total" onClick={() => change({ totals: totals.toSpliced(index, 1) })} />
      </div>
    );
  }
  return (
    <>
      <Field
        label="Table or view"
        options={[["", "Choose…"], ...(inputs.data ?? [])]}
        value={input}
        onValue={(input) => onDraft({ ...EMPTY, input })}
      />
      <ErrorNotice error={inputs.error ?? described.error} />
      {described.data && (
        <>
          <fieldset>
            <legend>{totals.length ? "One row for each" : "Columns (all, if you choose none)"}</legend>
            {described.data.map(checkbox)}
          </fieldset>
          {totals.map(totalFields)}
          <div>
            <Button
              icon={Plus}
              onClick={() => change({ totals: [...totals, { aggregate: "count", column: "", name: "" }] })}
            >
              Add a total
            </Button>
          </div>
          <Field
            label="Only rows where"
            placeholder="An optional SQL condition, such as amount > 100"
            value={condition}
            onValue={(condition) => change({ condition })}
          />
        </>
      )}
    </>
  );
}

function queryOf({ input, columns, totals, condition }: Draft): string {
  if (!input) return "";

  const keys = columns.map(identifier);
  const aggregates = totals.map(
    (total) => `${total.aggregate}(${total.column ? identifier(total.column) : "*"}) AS ${identifier(nameOf(total))}`,
  );
  const clauses = [
    `SELECT ${[...keys, ...aggregates].join(",\n       ") || "*"}`,
    `FROM ${qualified(input)}`,
    condition.trim() && `WHERE ${condition}`,
    totals.length && keys.length && `GROUP BY ${keys.join(", ")}`,
  ];
  return clauses.filter(Boolean).join("\n");
}

function nameOf({ aggregate, column, name }: Total): string {
  return name || (column ? `${aggregate}_${column}` : aggregate);
}

// The privileges of a user or role on SQL objects, and the dialogs that grant and revoke them.

import { Plus, Trash2 } from "lucide-preact";
import { useState } from "preact/hooks";
import { useGet } from "../../api/hooks";
import { identifier, qualified, RELATIONS, useNames } from "../../api/sql";
import type { Grant } from "../../api/types";
import { words } from "../../format";
import { Checkbox, Field } from "../../ui/controls";
import { DialogButton } from "../../ui/dialog";
import { Card } from "../../ui/layout";
import { StatementDialog } from "../../ui/statement";
import { ErrorNotice, Loaded } from "../../ui/states";
import { SlicedTable } from "../../ui/table";
import { principalLinks } from "./roles";

const CLASSES = [
  {
    title: "Table or view",
    kinds: ["table", "view", "materialized view"],
    list: RELATIONS,
    privileges: ["SELECT", "INSERT", "UPDATE", "DELETE", "TRUNCATE"],
    sql: (name: string) => `TABLE ${qualified(name)}`,
  },
  {
    title: "Schema",
    kinds: ["schema"],
    list: "(SELECT rtrim(name, '.') AS name FROM daybook.definitions WHERE kind = 'schema' UNION SELECT 'public') AS schemas",
    privileges: ["USAGE", "CREATE"],
    sql: (name: string) => `SCHEMA ${identifier(name)}`,
  },
  {
    title: "Connection",
    kinds: ["connection"],
    list: "daybook.connections",
    privileges: ["USAGE"],
    sql: (name: string) => `CONNECTION ${identifier(name)}`,
  },
];

export function Privileges({ name, grantees }: { name: string; grantees: Set<string> }) {
  const grants = useGet<Grant[]>("grants");
  const origin = ({ grantee }: Grant) => (grantee === "*" ? "All users" : principalLinks([grantee]));

  return (
    <Card
      title="Privileges on SQL objects"
      actions={
        <DialogButton icon={Plus} opens={<GrantPrivileges grantee={name} />}>
          Grant privileges
        </DialogButton>
      }
    >
      <Loaded resource={grants}>
        {(all) => (
          <SlicedTable
            label="Privileges"
            rows={all.filter(({ grantee }) => grantees.has(grantee))}
            empty={<p class="padded muted">None</p>}
            columns={[
              { title: "Object", cell: (grant) => <strong>{grant.name}</strong> },
              { title: "Kind", cell: (grant) => words(grant.kind) },
              { title: "Privilege", cell: (grant) => <code>{grant.privilege}</code> },
              { title: "Granted to", cell: (grant) => (grant.grantee === name ? name : origin(grant)) },
              { title: "Actions", kind: "actions", cell: (grant) => grant.grantee === name && revokeButton(grant) },
            ]}
          />
        )}
      </Loaded>
    </Card>
  );
}

function revokeButton({ grantee, privilege, kind, name }: Grant) {
  const object = CLASSES.find(({ kinds }) => kinds.includes(kind))?.sql(name);
  if (!object || privilege === "OWNER") return false;

  const query = `REVOKE ${privilege} ON ${object} FROM ${identifier(grantee)}`;
  return (
    <DialogButton
      kind="quiet"
      icon={Trash2}
      label={`Revoke ${privilege} on ${name}`}
      opens={<StatementDialog verb="Revoke" object="the privilege" query={query} />}
    />
  );
}

function GrantPrivileges({ grantee }: { grantee: string }) {
  const initial = (type = CLASSES[0]!) => ({ type, name: "", chosen: type.privileges.slice(0, 1) });
  const [draft, setDraft] = useState(initial());
  const { type, name, chosen } = draft;
  const names = useNames(type.list);
  const query = `GRANT ${chosen.join(", ")} ON ${type.sql(name)} TO ${identifier(grantee)}`;

  const checkbox = (privilege: string) => (
    <Checkbox
      label={privilege}
      checked={chosen.includes(privilege)}
      onValue={(checked) =>
        setDraft({ ...draft, chosen: checked ? [...chosen, privilege] : chosen.filter((each) => each !== privilege) })
      }
    />
  );
  return (
    <StatementDialog verb="Grant" object={`privileges to ${grantee}`} query={query} disabled={!name || !chosen.length}>
      <div class="columns">
        <Field
          label="Kind"
          options={CLASSES.map(({ title }) => title)}
          onValue={(title) => setDraft(initial(CLASSES.find((each) => each.title === title)))}
        />
        <Field
          label="Object"
          options={[["", "Choose…"], ...(names.data ?? [])]}
          value={name}
          onValue={(name) => setDraft({ ...draft, name })}
        />
      </div>
      <ErrorNotice error={names.error} />
      <fieldset>
        <legend>Privileges</legend>
        {type.privileges.map(checkbox)}
      </fieldset>
      {name.includes(".") && <small>An object outside the schema public also needs USAGE on its schema.</small>}
    </StatementDialog>
  );
}

// The list of access rules and its dialogs.

import { Plus, ShieldCheck, Trash2 } from "lucide-preact";
import { useState } from "preact/hooks";
import { useGet } from "../../api/hooks";
import { request } from "../../api/request";
import { lacksOnCluster } from "../../api/rights";
import type { Rule } from "../../api/types";
import { words } from "../../format";
import { Field, type FormValues } from "../../ui/controls";
import { DialogButton, FormDialog } from "../../ui/dialog";
import { Card } from "../../ui/layout";
import { List } from "../../ui/list";
import { Badge, Empty, Loaded } from "../../ui/states";
import { type Column, SlicedTable } from "../../ui/table";

const OPERATIONS = [
  "READ",
  "WRITE",
  "CREATE",
  "DELETE",
  "ALTER",
  "DESCRIBE",
  "DESCRIBE_CONFIGS",
  "ALTER_CONFIGS",
  "IDEMPOTENT_WRITE",
  "ALL",
];
const RESOURCES = ["topic", "group", "category", "view", "subject", "sink", "secret", "transactional_id", "cluster"];

export function Rules() {
  const denied = lacksOnCluster("alter");
  return (
    <List<Rule>
      label="Rules"
      path="acls"
      rowKey={(rule) => JSON.stringify(rule)}
      actions={
        <DialogButton kind="primary" icon={Plus} denied={denied} opens={<AddRule />}>
          Add rule
        </DialogButton>
      }
      empty={
        <Empty icon={ShieldCheck} title="No rules">
          A user may do something if a rule allows it and no rule denies it. Administrators need no rules.
        </Empty>
      }
      columns={columns()}
    />
  );
}

/** The rules that apply to the user or role `name`, which are those of all `grantees`. */
export function RulesOf({ name, grantees }: { name: string; grantees: Set<string> }) {
  const rules = useGet<Rule[]>("acls");
  const add = (
    <DialogButton icon={Plus} denied={lacksOnCluster("alter")} opens={<AddRule user={name} />}>
      Add rule
    </DialogButton>
  );
  return (
    <Card title="Rules for topics, groups and other resources" actions={add}>
      <Loaded resource={rules}>
        {(all) => (
          <SlicedTable
            label="Rules"
            rows={all.filter((rule) => grantees.has(userOf(rule)))}
            empty={<p class="padded muted">None</p>}
            columns={columns()}
          />
        )}
      </Loaded>
    </Card>
  );
}

function columns(): Column<Rule>[] {
  const denied = lacksOnCluster("alter");
  return [
    { title: "User or role", cell: (rule) => <strong>{userOf(rule)}</strong> },
    {
      title: "Effect",
      cell: ({ permission }) => <Badge tone={permission === "allow" ? "good" : "bad"}>{words(permission)}</Badge>,
    },
    { title: "Operation", cell: (rule) => <code>{rule.operation}</code> },
    { title: "Resource", cell: (rule) => words(rule.resource_type) },
    {
      title: "Name",
      cell: (rule) => (
        <>
          {rule.pattern === "prefixed" && "Starts with "}
          <code>{rule.name}</code>
        </>
      ),
    },
    { title: "Host", cell: (rule) => (rule.host === "*" ? "Any" : rule.host) },
    {
      title: "Actions",
      kind: "actions",
      cell: (rule) => (
        <DialogButton
          kind="quiet"
          icon={Trash2}
          label="Remove the rule"
          denied={denied}
          opens={<RemoveRule rule={rule} />}
        />
      ),
    },
  ];
}

function userOf(rule: Rule): string {
  return rule.principal.replace(/^User:/, "");
}

function AddRule({ user }: { user?: string }) {
  const [resource, setResource] = useState("topic");
  const isCluster = resource === "cluster";

  async function add(values: FormValues) {
    const rule: Rule = {
      principal: `User:${values("user")}`,
      permission: values("permission"),
      operation: values("operation"),
      resource_type: resource,
      pattern: isCluster ? "literal" : values("pattern"),
      name: isCluster ? "kafka-cluster" : values("name"),
      host: values("host") || "*",
    };
    await request("POST", "acls", { body: [rule] });
    return "Added the rule";
  }
  return (
    <FormDialog title="Add a rule" verb="Add" action={add}>
      <div class="columns">
        <Field label="User or role" name="user" initial={user} placeholder="A name, or * for all" required />
        <Field
          label="Effect"
          name="permission"
          options={[
            ["allow", "Allow"],
            ["deny", "Deny"],
          ]}
        />
        <Field label="Operation" name="operation" options={OPERATIONS} />
        <Field label="Resource" options={RESOURCES.map((each) => [each, words(each)] as const)} onValue={setResource} />
        <Field
          label="Match"
          name="pattern"
          disabled={isCluster}
          options={[
            ["literal", "The whole name"],
            ["prefixed", "The start of the name"],
          ]}
        />
        <Field label="Name" name="name" disabled={isCluster} placeholder="A name, or * for all" required />
      </div>
      <Field label="Host" name="host" placeholder="Any IP address" />
    </FormDialog>
  );
}

function RemoveRule({ rule }: { rule: Rule }) {
  const remove = () => request("POST", "acls/delete", { body: [rule] }).then(() => "Removed the rule");
  return (
    <FormDialog danger title="Remove the rule" verb="Remove" action={remove}>
      <code>
        {rule.permission} {rule.principal} {rule.operation} on {rule.resource_type} {rule.name} ({rule.pattern})
      </code>
      <p>The change also applies to open connections.</p>
    </FormDialog>
  );
}

// The list of users and its dialogs.

import { KeyRound, Plus, ShieldCheck, Trash2 } from "lucide-preact";
import { useGet } from "../../api/hooks";
import { request, session } from "../../api/request";
import { lacksAdministrator, lacksOnCluster } from "../../api/rights";
import type { Role, User } from "../../api/types";
import { link } from "../../route";
import { Field, type FormValues } from "../../ui/controls";
import { DialogButton, FormDialog } from "../../ui/dialog";
import { List } from "../../ui/list";
import { Badge, Empty, Notice } from "../../ui/states";
import { principalLinks, rolesOf } from "./roles";

const KINDS = [
  ["", "User: may do what the rules allow"],
  ["administrator", "Administrator: may do everything"],
] as const;

export function Users() {
  const roles = useGet<Role[]>("roles").data;
  return (
    <List<User>
      label="Users"
      path="users"
      rowKey={(user) => user.name}
      actions={
        <DialogButton kind="primary" icon={Plus} denied={lacksOnCluster("alter")} opens={<CreateUser />}>
          Create user
        </DialogButton>
      }
      empty={
        <Empty icon={ShieldCheck} title="No users">
          Create an administrator to make clients sign in with a password.
        </Empty>
      }
      columns={[
        { title: "Name", cell: ({ name }) => <a href={link(["access", name])}>{name}</a> },
        {
          title: "Kind",
          cell: (user) => (user.administrator ? <Badge tone="info">Administrator</Badge> : <Badge>User</Badge>),
        },
        { title: "Password", cell: (user) => user.mechanisms.join(", ") || "None" },
        { title: "Roles", kind: "wrap", cell: ({ name }) => principalLinks(rolesOf(name, roles)) },
        { title: "Actions", kind: "actions", cell: actions },
      ]}
    />
  );
}

export function ChangePassword({ name }: { name: string }) {
  async function change(values: FormValues) {
    await request("POST", "users/alter", { body: { name, password: newPassword(values) } });
    return `Changed the password of ${name}`;
  }
  return (
    <FormDialog title={`Change the password of ${name}`} verb="Change" action={change}>
      <p>This ends the connections that signed in with the old password.</p>
      <PasswordFields />
    </FormDialog>
  );
}

function actions({ name, administrator }: User) {
  const denied = administrator ? lacksAdministrator() : lacksOnCluster("alter");
  const remove = () => request("POST", "users/delete", { body: { name } }).then(() => `Deleted the user ${name}`);

  async function changeKind(values: FormValues) {
    await request("POST", "users/alter", { body: { name, administrator: Boolean(values("kind")) } });
    return `Changed the kind of ${name}`;
  }
  return (
    <>
      <DialogButton
        kind="quiet"
        icon={KeyRound}
        label={`Change the password of ${name}`}
        denied={denied}
        opens={<ChangePassword name={name} />}
      />
      <DialogButton
        kind="quiet"
        icon={ShieldCheck}
        label={`Change the kind of ${name}`}
        denied={lacksAdministrator()}
        opens={
          <FormDialog title={`Change the kind of ${name}`} verb="Change" action={changeKind}>
            <Field label="Kind" name="kind" options={KINDS} initial={administrator ? "administrator" : ""} />
          </FormDialog>
        }
      />
      <DialogButton
        kind="quiet"
        icon={Trash2}
        label={`Delete ${name}`}
        denied={denied}
        opens={
          <FormDialog title="Delete the user" verb="Delete" confirm={name} action={remove}>
            This also deletes the user's tokens and the rules that allow it something.
          </FormDialog>
        }
      />
    </>
  );
}

function CreateUser() {
  const isFirst = session.value?.open;

  async function create(values: FormValues) {
    const body = { name: values("name"), password: newPassword(values), administrator: Boolean(values("kind")) };
    await request("POST", "users", { body });
    return `Created the user ${body.name}`;
  }
  return (
    <FormDialog title="Create a user" verb="Create" action={create}>
      {isFirst && <Notice tone="warning">Once a user exists, clients that do not sign in lose their access.</Notice>}
      <Field label="Name" name="name" required />
      <PasswordFields />
      <Field label="Kind" name="kind" options={isFirst ? KINDS.slice(1) : KINDS} />
    </FormDialog>
  );
}

function PasswordFields() {
  return (
    <div class="columns">
      <Field label="New password" name="password" type="password" autocomplete="new-password" required />
      <Field label="Repeat the password" name="repeated" type="password" autocomplete="new-password" required />
    </div>
  );
}

function newPassword(values: FormValues): string {
  if (values("password") !== values("repeated")) throw new Error("The two passwords differ. Type them again.");
  return values("password");
}

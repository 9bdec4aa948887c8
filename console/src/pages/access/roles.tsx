// The list of roles, and the dialogs that change their members.

import { Plus, Trash2, UsersRound } from "lucide-preact";
import { useGet } from "../../api/hooks";
import { request } from "../../api/request";
import { lacksOnCluster } from "../../api/rights";
import type { Role, User } from "../../api/types";
import { go, link } from "../../route";
import { Field, type FormValues } from "../../ui/controls";
import { DialogButton, FormDialog } from "../../ui/dialog";
import { List } from "../../ui/list";
import { Empty } from "../../ui/states";
import { Links } from "../relations";

export function Roles() {
  return (
    <List<Role>
      label="Roles"
      path="roles"
      rowKey={(role) => role.name}
      actions={
        <DialogButton kind="primary" icon={Plus} denied={lacksOnCluster("alter")} opens={<CreateRole />}>
          Create role
        </DialogButton>
      }
      empty={
        <Empty icon={UsersRound} title="No roles">
          Give privileges and rules to a role, and they apply to all its members.
        </Empty>
      }
      columns={[
        { title: "Name", cell: ({ name }) => <a href={link(["access", name])}>{name}</a> },
        { title: "Members", kind: "wrap", cell: ({ members }) => principalLinks(members) },
        { title: "Actions", kind: "actions", cell: deleteButton },
      ]}
    />
  );
}

export function principalLinks(names: string[] = []) {
  return names.length ? <Links to={names.map((name) => ({ name, kind: "principal" }))} /> : null;
}

/** Only those of which it is a direct member. */
export function rolesOf(member: string, roles: Role[] = []): string[] {
  return roles.filter(({ members }) => members?.includes(member)).map(({ name }) => name);
}

export function AddMember({ role }: { role: string }) {
  const users = useGet<User[]>("users", {}, 0).data;
  return (
    <FormDialog title={`Add a member to ${role}`} verb="Add" action={(values) => addMember(role, values("member"))}>
      <Field
        label="Member"
        name="member"
        suggestions={users?.map(({ name }) => name)}
        hint="A user, another role, the name in a certificate, or ISSUER::SUBJECT for a JWT."
        required
      />
    </FormDialog>
  );
}

export function JoinRole({ member, roles }: { member: string; roles: string[] }) {
  return (
    <FormDialog title={`Add ${member} to a role`} verb="Add" action={(values) => addMember(values("role"), member)}>
      <Field label="Role" name="role" options={roles} required />
    </FormDialog>
  );
}

export function removeMemberButton(role: string, member: string) {
  const title = `Remove ${member} from ${role}`;
  const remove = () =>
    request("POST", "roles/members", { body: { name: role, remove: [member] } }).then(
      () => `Removed ${member} from ${role}`,
    );
  const confirmation = (
    <FormDialog danger title={title} verb="Remove" action={remove}>
      The privileges and rules of the role will no longer apply to this member.
    </FormDialog>
  );
  return (
    <DialogButton kind="quiet" icon={Trash2} label={title} denied={lacksOnCluster("alter")} opens={confirmation} />
  );
}

async function addMember(role: string, member: string) {
  await request("POST", "roles/members", { body: { name: role, add: [member] } });
  return `Added ${member} to ${role}`;
}

function CreateRole() {
  async function create(values: FormValues) {
    const name = values("name");
    await request("POST", "roles", { body: { name } });
    go(link(["access", name]));
    return `Created the role ${name}`;
  }
  return (
    <FormDialog title="Create a role" verb="Create" action={create}>
      <Field label="Name" name="name" placeholder="analysts" required />
    </FormDialog>
  );
}

function deleteButton({ name }: Role) {
  const remove = () => request("POST", "roles/delete", { body: { name } }).then(() => `Deleted the role ${name}`);
  const confirmation = (
    <FormDialog title="Delete the role" verb="Delete" confirm={name} action={remove}>
      Its members lose the rights that they have through it.
    </FormDialog>
  );
  return (
    <DialogButton
      kind="quiet"
      icon={Trash2}
      label={`Delete ${name}`}
      denied={lacksOnCluster("alter")}
      opens={confirmation}
    />
  );
}

// The page of one user or role: its members, its roles, its privileges and its rules.

import { Plus } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useGet } from "../../api/hooks";
import { lacksOnCluster } from "../../api/rights";
import type { Role, User } from "../../api/types";
import { link } from "../../route";
import { DialogButton } from "../../ui/dialog";
import { Card, Page } from "../../ui/layout";
import { Badge, Loaded, Notice } from "../../ui/states";
import { SlicedTable } from "../../ui/table";
import { Privileges } from "./privileges";
import { AddMember, JoinRole, removeMemberButton, rolesOf } from "./roles";
import { RulesOf } from "./rules";

export function PrincipalPage({ name }: { name: string }) {
  const roles = useGet<Role[]>("roles");
  const users = useGet<User[]>("users", { search: name }).data;
  const role = roles.data?.find((each) => each.name === name);
  const user = users?.find((each) => each.name === name);

  const own = rolesOf(name, roles.data);
  const joinable = (roles.data ?? []).map((each) => each.name).filter((each) => each !== name && !own.includes(each));
  const denied = lacksOnCluster("alter");
  const addMember = (
    <DialogButton icon={Plus} denied={denied} opens={<AddMember role={name} />}>
      Add member
    </DialogButton>
  );
  const join = (
    <DialogButton
      icon={Plus}
      denied={denied || (!joinable.length && "No other role exists.")}
      opens={<JoinRole member={name} roles={joinable} />}
    >
      Add to a role
    </DialogButton>
  );

  return (
    <Page
      title={name}
      parent={{ title: "Users and roles", href: link(["access"], { tab: role && "roles" }) }}
      badge={(role || user) && <Badge tone="info">{role ? "Role" : "User"}</Badge>}
    >
      <Loaded resource={roles}>
        {(all) => (
          <>
            {user?.administrator && (
              <Notice tone="info">This user is an administrator, and needs no privileges or rules.</Notice>
            )}
            {users && !user && !role && (
              <Notice tone="warning">
                No user or role has this name. It can still be the name in a certificate or a JWT.
              </Notice>
            )}
            <div class="columns">
              {role && (
                <Names
                  title="Members"
                  names={role.members ?? []}
                  add={addMember}
                  remove={(member) => removeMemberButton(name, member)}
                />
              )}
              <Names title="Member of" names={own} add={join} remove={(role) => removeMemberButton(role, name)} />
            </div>
            <Privileges name={name} grantees={granteesOf(name, all)} />
            <RulesOf name={name} grantees={granteesOf(name, all)} />
          </>
        )}
      </Loaded>
    </Page>
  );
}

/** All names whose rights apply: its own, `*` for every user, and its direct and indirect roles. */
function granteesOf(name: string, roles: Role[]): Set<string> {
  const found = new Set([name, "*"]);
  for (const member of found) rolesOf(member, roles).forEach((role) => found.add(role));
  return found;
}

interface NamesProps {
  title: string;
  names: string[];
  add: ComponentChildren;
  remove: (name: string) => ComponentChildren;
}

function Names({ title, names, add, remove }: NamesProps) {
  return (
    <Card title={title} actions={add}>
      <SlicedTable
        label={title}
        rows={names}
        empty={<p class="padded muted">None</p>}
        columns={[
          { title: "Name", cell: (name) => <a href={link(["access", name])}>{name}</a> },
          { title: "Actions", kind: "actions", cell: remove },
        ]}
      />
    </Card>
  );
}

// Users and roles, their rules and their API tokens.

import { KeyRound } from "lucide-preact";
import { session } from "../../api/request";
import { DialogButton } from "../../ui/dialog";
import { Page, Tabs } from "../../ui/layout";
import { Roles } from "./roles";
import { Rules } from "./rules";
import { Tokens } from "./tokens";
import { ChangePassword, Users } from "./users";

export function AccessPage() {
  const own = session.value;
  const actions = own && !own.anonymous && !own.open && (
    <DialogButton icon={KeyRound} opens={<ChangePassword name={own.user} />}>
      Change my password
    </DialogButton>
  );

  return (
    <Page
      title="Users and roles"
      description="They apply to Kafka, SQL, HTTP and this console alike."
      actions={actions}
    >
      <Tabs tabs={{ Users: <Users />, Roles: <Roles />, Rules: <Rules />, Tokens: <Tokens /> }} />
    </Page>
  );
}

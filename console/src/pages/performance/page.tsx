// Where the time and the disk of this member go.

import { lacksAdministrator } from "../../api/rights";
import { Page, Tabs } from "../../ui/layout";
import { Disk } from "./disk";
import { Operators } from "./operators";
import { Statements } from "./statements";

export function PerformancePage() {
  return (
    <Page title="Performance" description="What takes the time and the disk space of this server.">
      <Tabs
        tabs={{
          Operators: <Operators />,
          Statements: <Statements />,
          Disk: !lacksAdministrator() && <Disk />,
        }}
      />
    </Page>
  );
}

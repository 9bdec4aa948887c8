// The list of all sections. The navigation, the router and "Go to" are derived from it.

import {
  Activity,
  ArrowRightFromLine,
  ArrowRightToLine,
  Braces,
  Eye,
  Gauge,
  GitCommitVertical,
  Inbox,
  Layers,
  LayoutDashboard,
  type LucideIcon,
  Plug,
  Server,
  ShieldCheck,
  SquareTerminal,
  Table2,
  Users,
} from "lucide-preact";
import type { VNode } from "preact";
import { AccessPage } from "../pages/access/page";
import { PrincipalPage } from "../pages/access/principal";
import { AddSinkPage } from "../pages/connectors/add-sink";
import { AddSourcePage } from "../pages/connectors/add-source";
import { ConnectionsPage } from "../pages/connectors/connections";
import { ConnectorPage, ConnectorsPage } from "../pages/connectors/connector";
import { DistancesPage } from "../pages/distances/page";
import { GroupPage } from "../pages/groups/group";
import { GroupsPage } from "../pages/groups/list";
import { MembersPage } from "../pages/members/page";
import { OverviewPage } from "../pages/overview/page";
import { PerformancePage } from "../pages/performance/page";
import { SchemasPage } from "../pages/schemas/list";
import { SubjectPage } from "../pages/schemas/subject";
import { SqlPage } from "../pages/sql/page";
import { StreamsPage } from "../pages/streams/list";
import { StreamPage } from "../pages/streams/stream";
import { SubscriptionPage, SubscriptionsPage } from "../pages/subscriptions";
import { TablesPage } from "../pages/tables/list";
import { TablePage } from "../pages/tables/table";
import { TopicsPage } from "../pages/topics/list";
import { TopicPage } from "../pages/topics/topic";
import { CreateViewPage } from "../pages/views/create";
import { ViewsPage } from "../pages/views/list";
import { ViewPage } from "../pages/views/view";
import { parameter } from "../route";

interface Section {
  /** Starts a part of the navigation. */
  heading?: string;
  segment: string;
  title: string;
  icon: LucideIcon;
  /** Receives the remaining segments of the address. */
  page: (...names: (string | undefined)[]) => VNode;
}

export const SECTIONS: Section[] = [
  { segment: "", title: "Overview", icon: LayoutDashboard, page: () => <OverviewPage /> },
  { segment: "distances", title: "Distances", icon: Gauge, page: () => <DistancesPage /> },
  { segment: "performance", title: "Performance", icon: Activity, page: () => <PerformancePage /> },
  { segment: "sql", title: "SQL", icon: SquareTerminal, page: () => <SqlPage /> },
  {
    heading: "Data",
    segment: "topics",
    title: "Topics",
    icon: Layers,
    page: (name) => (name ? <TopicPage name={name} /> : <TopicsPage />),
  },
  {
    segment: "streams",
    title: "Streams",
    icon: GitCommitVertical,
    page: (name) => (name ? <StreamPage name={name} /> : <StreamsPage />),
  },
  {
    segment: "tables",
    title: "Tables",
    icon: Table2,
    page: (name) => (name ? <TablePage name={name} /> : <TablesPage />),
  },
  {
    segment: "views",
    title: "Views",
    icon: Eye,
    page: (name) => (name ? <ViewPage name={name} /> : listOrForm(<ViewsPage />, <CreateViewPage />)),
  },
  {
    segment: "schemas",
    title: "Schemas",
    icon: Braces,
    page: (name) => (name ? <SubjectPage name={name} /> : <SchemasPage />),
  },
  {
    heading: "Delivery",
    segment: "groups",
    title: "Groups",
    icon: Users,
    page: (name) => (name ? <GroupPage name={name} /> : <GroupsPage />),
  },
  {
    segment: "subscriptions",
    title: "Subscriptions",
    icon: Inbox,
    page: (stream, group) =>
      stream && group ? <SubscriptionPage stream={stream} group={group} /> : <SubscriptionsPage />,
  },
  {
    segment: "sources",
    title: "Sources",
    icon: ArrowRightToLine,
    page: (name) =>
      name ? (
        <ConnectorPage kind="source" name={name} />
      ) : (
        listOrForm(<ConnectorsPage kind="source" />, <AddSourcePage />)
      ),
  },
  {
    segment: "sinks",
    title: "Sinks",
    icon: ArrowRightFromLine,
    page: (name) =>
      name ? <ConnectorPage kind="sink" name={name} /> : listOrForm(<ConnectorsPage kind="sink" />, <AddSinkPage />),
  },
  { segment: "connections", title: "Connections", icon: Plug, page: () => <ConnectionsPage /> },
  { heading: "Cluster", segment: "members", title: "Members", icon: Server, page: () => <MembersPage /> },
  {
    segment: "access",
    title: "Users and roles",
    icon: ShieldCheck,
    page: (name) => (name ? <PrincipalPage name={name} /> : <AccessPage />),
  },
];

/** A form has no segment of its own in the address, because any segment can be the name of an object. */
function listOrForm(list: VNode, form: VNode): VNode {
  return parameter("add") ? form : list;
}

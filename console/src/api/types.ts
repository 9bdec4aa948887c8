// Names for the documents of the API. They are derived from the server's OpenAPI document by `npm run types`.

import type { paths } from "./openapi";

type Content<Message> = Message extends { content: infer ByMediaType }
  ? ByMediaType[Exclude<keyof ByMediaType, "text/event-stream">]
  : never;
type Answer<Operation> = Operation extends { responses: infer ByStatus }
  ? Exclude<Content<ByStatus[keyof ByStatus & (200 | 201)]>, string>
  : never;
type Get<Path extends keyof paths> = Answer<paths[Path]["get"]>;
type Post<Path extends keyof paths> = Answer<paths[Path]["post"]>;
type Body<Path extends keyof paths> = paths[Path]["post"] extends { requestBody: infer Message }
  ? Content<Message>
  : never;
type Item<Path extends keyof paths> = Get<Path> extends Paged<infer T> ? T : never;

export interface Paged<T> {
  items: T[];
  total: number;
}

export type Session = Get<"/session">;
export type OidcStatus = Get<"/oidc">;
export type OidcRedirect = Post<"/oidc">;
export type User = Get<"/users">[number];
export type Role = Get<"/roles">[number];
export type Grant = Get<"/grants">[number];
export type Rule = Get<"/acls">[number];
export type Token = Get<"/tokens">[number];
/** Only older servers omit the two lists. */
export type Cluster = Get<"/cluster"> & Required<Pick<Get<"/cluster">, "shards" | "draining" | "jobs" | "hints">>;
export type Job = Cluster["jobs"][number];
export type Shard = Cluster["shards"][number];
export type Member = Cluster["members"][number];

export type Topic = Item<"/topics">;
export type TopicDetail = Get<"/topics/{topic}">;
export type Partition = Item<"/topics/{topic}/partitions">;
export type Config = Item<"/topics/{topic}/configs">;
export type ScanLine = Get<"/topics/{topic}/records">;
export type TopicRecord = Get<"/topics/{topic}/records/{partition}/{offset}">;
export type RecordData = NonNullable<TopicRecord["value"]>;
export type DataInput = Body<"/topics/{topic}/records">["records"][number]["value"];
export type Produced = Post<"/topics/{topic}/records">;

export type Group = Item<"/groups">;
export type GroupDetail = Get<"/groups/{group}">;
export type GroupMember = Item<"/groups/{group}/members">;
export type GroupOffset = Item<"/groups/{group}/offsets">;
export type ResetOutcome = Post<"/groups/{group}/reset">;

export type Categories = Get<"/categories">;
export type StreamList = Get<"/streams">;
export type StreamInfo = Get<"/streams/{stream}/info">;
export type EventPage = Get<"/streams/{stream}">;
export type StreamEvent = EventPage["events"][number];
export type Appended = Post<"/streams/{stream}">;
export type Subscription = Item<"/subscriptions">;
export type ParkedPage = Get<"/subscriptions/{stream}/{group}/parked">;

export type Schema = Get<"/schemas">[number] & { schema: string };
export type SubjectConfig = Get<"/config/{subject}">;

export type SqlRequest = Body<"/sql">;
export type SqlResult = Post<"/sql">;
export type SqlHistory = Get<"/sql/history">;
export type Relation = Item<"/sql/relations">;

// OpenAPI does not list the columns that these take from the tables `daybook.sources` and `daybook.sinks`.
type Columns<Texts extends string, Numbers extends string> = { state: string; owner: string | null } & Record<
  Texts,
  string | null
> &
  Record<Numbers, number | null>;
export type Source = Item<"/sources"> &
  Columns<"kind" | "reason" | "remedy" | "warnings", "behind_records" | "behind_bytes" | "behind_ms">;
export type Sink = Item<"/sinks"> &
  Columns<"input" | "target" | "last_error", "rows_written" | "parked_rows" | "lag_ms">;

/** A row of `daybook.connections`. */
export type Connection = Record<"name" | "kind" | "definition", string> & Record<"targets" | "used_by", string | null>;

/** A row of `daybook.tables`. */
export type TableStatus = { name: string; stored: boolean } & Columns<
  "topic" | "key" | "source" | "retain" | "reason",
  "backfill_progress" | "lsn" | "oldest_lsn" | "lag_records" | "rows" | "state_bytes" | "rejected" | "cpu_share"
>;

export type Reader = Item<"/distances/readers">;
export type ReaderKind = Reader["kind"];
export type Stuck = Item<"/distances/stuck">;
export type Contract = Item<"/distances/contracts">;
export type Graph = Get<"/distances/graph">;
export type History = Get<"/distances/history">;
export type TopicLoad = Item<"/distances/topics">;
export type PartitionLoad = Item<"/distances/topics/{topic}/partitions">;
export type FrequentKey = Item<"/distances/topics/{topic}/keys">;

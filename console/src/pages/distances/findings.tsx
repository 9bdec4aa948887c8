// What needs attention: readers in danger, things that are stuck, and missed contracts.

import { CircleAlert, CircleCheck, TriangleAlert } from "lucide-preact";
import { useLoad } from "../../api/hooks";
import { request } from "../../api/request";
import type { Contract, Paged, Reader, Stuck } from "../../api/types";
import { count, duration, plural, rate, sentence, words } from "../../format";
import { Code } from "../../ui/code";
import { Card } from "../../ui/layout";
import { Badge, Loaded, type Tone } from "../../ui/states";
import { toneOf } from "../../ui/status";
import { held, linkTo } from "./readers";

const SHOWN_OF_EACH = 4;

interface Finding {
  tone: Tone;
  title: string;
  name: string;
  href?: string;
  text?: string;
  remedy?: string | null;
}

export function Attention() {
  const resource = useLoad("attention", "", load);
  const more = resource.data?.more;

  return (
    <Card
      title="Needs attention"
      actions={<a href="#/distances">{more ? `Show ${count(more)} more` : "All distances"}</a>}
    >
      <Loaded resource={resource}>
        {({ findings }) => (
          <ul class="findings">
            {!findings.length && (
              <li class="good">
                <CircleCheck size={18} />
                Nothing that you can see is stuck or about to lose data.
              </li>
            )}
            {findings.map(({ tone, title, name, href, text, remedy }) => (
              <li class={tone}>
                {tone === "bad" ? <CircleAlert size={18} /> : <TriangleAlert size={18} />}
                <div class="grow">
                  <div class="row">
                    <a href={href}>{name}</a>
                    <Badge tone={tone}>{title}</Badge>
                  </div>
                  <p class="muted">{text}</p>
                </div>
                {remedy && <Code label="Remedy" text={remedy} />}
              </li>
            ))}
          </ul>
        )}
      </Loaded>
    </Card>
  );
}

/** Undefined if the reader needs no attention. */
export function explanation(reader: Reader): string | undefined {
  const rates =
    reader.read_rate == null ? "" : ` It reads ${rate(reader.read_rate)} while ${rate(reader.write_rate)} arrive.`;
  const isHold = reader.loss_cause === "sql.held_changes_bytes_max";
  const remedy = reader.loss_cause
    ? ` Make it faster, or raise ${reader.loss_cause}${reader.topic && !isHold ? ` of ${reader.topic}` : ""}.`
    : "";

  if (reader.loss_cause === "sql.held_changes_bytes_max" && ["lost", "at_risk"].includes(reader.status)) {
    const problem =
      reader.status === "lost"
        ? "Its input could not hold all changes for it, so it loads that input again."
        : `Its input holds ${held(reader)} of changes for it. Beyond that, it loads the input again. If it appends the result of a query, that query waits instead.`;
    return `${problem} Make it faster, or raise ${reader.loss_cause}.`;
  }

  switch (reader.status) {
    case "lost":
      if (isHold) return `It has lost the changes that it held, and loads its input again.${remedy}`;
      if (!reader.lost_records) return `Records were removed before it had read them.${rates}${remedy}`;
      return `It has lost ${plural(reader.lost_records, "unread record")}.${rates}${remedy}`;
    case "at_risk":
      return `It loses data ${reader.until_loss_seconds ? `in ${duration(reader.until_loss_seconds)}` : "at any moment"}.${rates}${remedy}`;
    case "stalled":
      return `It makes no progress${reader.lag_records ? `, with ${plural(reader.lag_records, "unread record")}` : ""}.`;
  }
}

/** The fix of a contract is either a command or a sentence. */
export function advice({ detail, fix }: Contract): Pick<Finding, "text" | "remedy"> {
  if (!fix || fix.startsWith("daybook ")) return { text: sentence(detail), remedy: fix };
  return { text: `${sentence(detail)} ${sentence(fix)}` };
}

export function stuckLink({ reader_kind, name, topic }: Stuck): string | undefined {
  if (reader_kind) return linkTo(reader_kind, name);
  return topic ? linkTo("topic", topic) : undefined;
}

async function load(signal: AbortSignal) {
  const get = <T,>(path: string, attention?: boolean) =>
    request<Paged<T>>("GET", path, { query: { limit: SHOWN_OF_EACH, attention }, signal });
  const [readers, stuck, contracts] = await Promise.all([
    get<Reader>("distances/readers", true),
    get<Stuck>("distances/stuck"),
    get<Contract>("distances/contracts"),
  ]);
  const missed = contracts.items.filter((each) => each.result === "missed");

  const isListedAsStuck = ({ status, kind, name }: Reader) =>
    status === "stalled" && stuck.items.some((each) => each.reader_kind === kind && each.name === name);

  const findings = [
    ...readers.items
      .filter((each) => !isListedAsStuck(each))
      .map((each): Finding => ({
        tone: toneOf(each.status),
        title: words(each.status),
        name: each.name,
        href: linkTo(each.kind, each.name),
        text: explanation(each),
      })),
    ...stuck.items.map((each): Finding => ({
      tone: "warning",
      title: words(each.kind),
      name: each.name,
      href: stuckLink(each),
      text: sentence(each.problem),
      remedy: each.command,
    })),
    ...missed.map((each): Finding => ({
      tone: "warning",
      title: `${words(each.clause)} contract missed`,
      name: each.reader ? `${each.reader} on ${each.topic}` : each.topic,
      href: "#/distances?tab=contracts",
      ...advice(each),
    })),
  ];
  return { findings, more: readers.total - readers.items.length + stuck.total - stuck.items.length };
}

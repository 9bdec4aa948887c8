// What needs attention: readers in danger, things that are stuck, missed contracts, and costly views.

import { CircleAlert, CircleCheck, TriangleAlert } from "lucide-preact";
import { useLoad } from "../../api/hooks";
import { request } from "../../api/request";
import type { Contract, Paged, Reader, Stuck } from "../../api/types";
import { count, duration, plural, rate, sentence, words } from "../../format";
import { Code } from "../../ui/code";
import { Card } from "../../ui/layout";
import { Badge, Loaded, Loading, type Tone } from "../../ui/states";
import { toneOf } from "../../ui/status";
import { type Costly, costText, loadCostly, planLink } from "../performance/cost";
import { held, linkTo } from "./readers";

const SHOWN_OF_EACH = 4;

interface Finding {
  tone: Tone;
  title: string;
  name: string;
  href?: string;
  text?: string;
  remedy?: string | null;
  /** The address of the plan that shows the cause. */
  plan?: string;
}

/** `hasProblems` means that the page shows a problem elsewhere, so this must not say that all is well. */
export function Attention({ hasProblems }: { hasProblems: boolean }) {
  const resource = useLoad("attention", "", load);
  // The other findings need no SQL, so they must not wait for it or fail with it.
  const costs = useLoad("costly", "", (signal) => loadCostly(SHOWN_OF_EACH, signal));
  const costly = costs.data ?? [];
  const isComplete = Boolean(costs.data ?? costs.error);
  const more = resource.data?.more;
  if (hasProblems && resource.data?.findings.length === 0 && !costly.length) return null;

  return (
    <Card
      title="Needs attention"
      actions={<a href="#/distances">{more ? `Show ${count(more)} more` : "All distances"}</a>}
    >
      <Loaded resource={resource}>
        {({ findings }) =>
          !findings.length && !isComplete ? (
            <Loading />
          ) : (
            <ul class="findings">
              {!findings.length && !costly.length && (
                <li class="good">
                  <CircleCheck size={18} />
                  Nothing that you can see is stuck or about to lose data.
                </li>
              )}
              {withCosts(findings, costly).map(({ tone, title, name, href, text, remedy, plan }) => (
                <li class={tone}>
                  {tone === "bad" ? <CircleAlert size={18} /> : <TriangleAlert size={18} />}
                  <div class="grow">
                    <div class="row">
                      <a href={href}>{name}</a>
                      <Badge tone={tone}>{title}</Badge>
                    </div>
                    <p class="muted">{text}</p>
                  </div>
                  {plan && (
                    <a class="button" href={plan}>
                      See the plan
                    </a>
                  )}
                  {remedy && <Code label="Remedy" text={remedy} />}
                </li>
              ))}
            </ul>
          )
        }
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

export function stuckLink({ kind, reader_kind, name, topic }: Stuck): string | undefined {
  if (reader_kind && kind === "slow_reader") return planLink(reader_kind, name);
  if (reader_kind) return linkTo(reader_kind, name);
  return topic ? linkTo("topic", topic) : undefined;
}

/** The cost of a view that is already listed as slow becomes part of that finding. */
function withCosts(findings: Finding[], costly: Costly[]): Finding[] {
  const costs = costly.map((each): Finding => {
    const plan = planLink(each.kind, each.name);
    return { tone: "warning", title: `Costly ${each.kind}`, name: each.name, href: plan, text: costText(each), plan };
  });

  const explained = findings.map((finding) => {
    const cost = costs.find(({ plan }) => plan === finding.plan);
    return cost ? { ...finding, text: `${finding.text} ${cost.text}` } : finding;
  });
  return [...explained, ...costs.filter((cost) => !findings.some(({ plan }) => plan === cost.plan))];
}

/** The server's text refers to its command, which the console replaces by a link to the plan. */
function slowText({ seconds }: Stuck): string {
  return `It is ${duration(seconds)} behind although its inputs are not, so queries that need it can time out.`;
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
      ...(each.kind === "slow_reader"
        ? { text: slowText(each), plan: stuckLink(each) }
        : { text: sentence(each.problem), remedy: each.command }),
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

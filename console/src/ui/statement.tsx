// Forms whose result is an SQL statement. The user sees the statement before it runs.

import type { ComponentChildren } from "preact";
import { useEffect, useRef } from "preact/hooks";
import { refresh, useAction } from "../api/hooks";
import { runSql } from "../api/sql";
import { sentence } from "../format";
import { go } from "../route";
import { Code } from "./code";
import { Button, submitted } from "./controls";
import { FormDialog } from "./dialog";
import { Card } from "./layout";
import { arrivalNotices, ErrorNotice, notify } from "./states";

interface DialogProps {
  verb: string;
  object: string;
  query: string;
  /** The statement without its secrets. */
  shown?: string;
  confirm?: string;
  disabled?: boolean;
  /** The address to show afterwards. */
  next?: string;
  children?: ComponentChildren;
}

export function StatementDialog({ verb, object, query, shown = query, next, children, ...form }: DialogProps) {
  async function run() {
    const { tag, notices } = await runSql({ query });
    if (next) go(next);
    return [`${tag} has succeeded`, ...notices.map((notice) => notice.message)].map(sentence).join(" ");
  }
  return (
    <FormDialog title={`${verb} ${object}`} verb={verb} action={run} {...form}>
      {children}
      {!form.disabled && <Code label="Statement" text={shown} />}
    </FormDialog>
  );
}

interface FormProps {
  verb: string;
  query: string;
  /** The statement without its secrets. */
  shown?: string;
  /** What the user must do before there is a statement. */
  missing: string | false;
  /** What the statement does. */
  effect: string;
  /** The address of the new object. Its page shows the notices of the statement. */
  next: string;
  children: ComponentChildren;
}

/** The steps that create an object, beside the statement that they produce. */
export function StatementForm({ verb, query, shown = query, missing, effect, next, children }: FormProps) {
  const { busy, error, run } = useAction();
  const isOpen = useRef(true);
  useEffect(() => () => void (isOpen.current = false), []);

  async function create() {
    const { tag, notices } = await runSql({ query }).catch((error: Error) => {
      if (!isOpen.current) notify(error.message);
      throw error;
    });
    notify(`${tag} has succeeded.`);
    if (!isOpen.current) return refresh();

    arrivalNotices.value = { address: next, messages: notices.map((notice) => sentence(notice.message)) };
    go(next);
  }
  return (
    <form class="steps" onSubmit={submitted(() => run(create))}>
      <div class="stack">{children}</div>
      <Card title="Review the SQL" padded>
        {missing ? <p class="placeholder">{missing}</p> : <Code label="Statement" text={shown} />}
        <p class="muted">{effect}</p>
        <ErrorNotice error={error} />
        <Button type="submit" kind="primary" disabled={Boolean(missing)} aria-busy={busy}>
          {verb}
        </Button>
      </Card>
    </form>
  );
}

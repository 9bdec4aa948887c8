// What is shown while data is loading, absent or unavailable, and after a change.

import { signal } from "@preact/signals";
import { CircleAlert, CircleCheck, Inbox, Info, Lock, type LucideIcon, SearchX, TriangleAlert } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { refresh, type Resource } from "../api/hooks";
import { Problem } from "../api/request";
import { lacksAdministrator } from "../api/rights";

export type Tone = "good" | "info" | "warning" | "bad" | "neutral";

const TOAST_MS = 5000;
const ICONS = { good: CircleCheck, info: Info, neutral: Info, warning: TriangleAlert, bad: CircleAlert };
const toast = signal("");
let toastTimer: number | undefined;

/** Messages for the page at `address`, which shows them until the user leaves it. */
export const arrivalNotices = signal<{ address: string; messages: string[] }>();

export function Loaded<T>({
  resource: { data, error },
  children,
}: {
  resource: Resource<T>;
  children: (data: T) => ComponentChildren;
}) {
  if (data === undefined) return error ? <Failure error={error} /> : <Loading />;
  return (
    <>
      {error && <Notice tone="warning">This data is out of date. {error.message}</Notice>}
      {children(data)}
    </>
  );
}

export function Loading() {
  return (
    <div class="skeleton" role="progressbar" aria-label="Loading">
      <span />
      <span />
      <span />
    </div>
  );
}

export function Empty({
  icon: Icon = Inbox,
  title,
  permittedOnly,
  children,
}: {
  icon?: LucideIcon;
  title: string;
  /** The server omits the items that the user may not see. */
  permittedOnly?: boolean;
  children?: ComponentChildren;
}) {
  return (
    <div class="empty">
      <span class="empty-icon">
        <Icon size={20} />
      </span>
      <strong>{title}</strong>
      {permittedOnly && lacksAdministrator() && (
        <p>Only items that you are permitted to see are shown. Others may exist.</p>
      )}
      {children}
    </div>
  );
}

export function NoAccess({ children }: { children: ComponentChildren }) {
  return (
    <Empty icon={Lock} title="You do not have access">
      <p>{children}</p>
    </Empty>
  );
}

export function Failure({ error }: { error: Error }) {
  const status = error instanceof Problem ? error.status : 0;
  if (status === 403) return <NoAccess>{error.message}</NoAccess>;
  if (status === 404)
    return (
      <Empty icon={SearchX} title="Not found">
        {error.message}
      </Empty>
    );

  return (
    <Empty icon={CircleAlert} title="The data could not be loaded">
      <p role="alert">{error.message}</p>
      <button class="button" type="button" onClick={refresh}>
        Try again
      </button>
    </Empty>
  );
}

/** A screen reader announces a bad notice, unless it is `quiet`. Use that for text which changes continually. */
export function Notice({ tone, quiet, children }: { tone: Tone; quiet?: boolean; children: ComponentChildren }) {
  const Icon = ICONS[tone];
  return (
    <div class={`notice ${tone}`} role={tone === "bad" && !quiet ? "alert" : undefined}>
      <Icon size={16} />
      <div>{children}</div>
    </div>
  );
}

export function ErrorNotice({ error }: { error?: Error }) {
  if (!error) return null;
  return (
    <Notice tone="bad">
      <p>{error.message}</p>
      {error instanceof Problem && error.hint && <p>{error.hint}</p>}
    </Notice>
  );
}

export function Badge({ tone = "neutral", children }: { tone?: Tone; children: ComponentChildren }) {
  return <span class={`badge ${tone}`}>{children}</span>;
}

export function notify(message: string) {
  toast.value = message;
  clearTimeout(toastTimer);
  toastTimer = window.setTimeout(() => (toast.value = ""), TOAST_MS);
}

export function Toast() {
  return (
    <div role="status">
      {toast.value && (
        <p class="toast">
          <Info size={16} />
          {toast.value}
        </p>
      )}
    </div>
  );
}

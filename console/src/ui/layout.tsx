// The parts that pages consist of: header, tabs, cards and figures.

import { ChevronRight } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import { link, parameter, route } from "../route";
import { arrivalNotices, Notice } from "./states";

interface PageProps {
  title: string;
  parent?: { title: string; href: string };
  description?: ComponentChildren;
  badge?: ComponentChildren;
  actions?: ComponentChildren;
  children: ComponentChildren;
}

export function Page({ title, parent, description, badge, actions, children }: PageProps) {
  useEffect(() => {
    document.title = `${title} · Daybook`;
  }, [title]);

  const [arrival] = useState(arrivalNotices.peek());
  const notices = arrival?.address === link(route.value.segments) ? arrival.messages : [];
  useEffect(() => void (arrivalNotices.value = undefined), []);

  return (
    <div class="page">
      <header class="page-header">
        <div>
          {parent && (
            <nav class="breadcrumb" aria-label="Breadcrumb">
              <a href={parent.href}>{parent.title}</a>
              <ChevronRight size={14} />
            </nav>
          )}
          <div class="row">
            <h1>{title}</h1>
            {badge}
          </div>
          {description && <p class="muted">{description}</p>}
        </div>
        <div class="row">{actions}</div>
      </header>
      {notices.map((message) => (
        <Notice tone="info">{message}</Notice>
      ))}
      {children}
    </div>
  );
}

/** Shows the tab that the address names, or the first one. A tab whose content is `false` is omitted. */
export function Tabs({ tabs }: { tabs: Record<string, ComponentChildren> }) {
  const titles = Object.keys(tabs).filter((title) => tabs[title] !== false);
  const slug = (title: string) => title.toLowerCase().replaceAll(" ", "-");
  const current = titles.find((title) => slug(title) === parameter("tab")) ?? titles[0]!;

  return (
    <>
      <nav class="tabs" aria-label="Sections">
        {titles.map((title) => (
          <a href={link(route.value.segments, { tab: slug(title) })} aria-current={title === current && "page"}>
            {title}
          </a>
        ))}
      </nav>
      <div class="stack" key={current}>
        {tabs[current]}
      </div>
    </>
  );
}

interface CardProps {
  title?: string;
  actions?: ComponentChildren;
  padded?: boolean;
  children: ComponentChildren;
}

export function Card({ title, actions, padded, children }: CardProps) {
  return (
    <section class="card" aria-label={title}>
      {title && (
        <header>
          <h2>{title}</h2>
          <div class="row">{actions}</div>
        </header>
      )}
      {padded ? <div class="padded stack">{children}</div> : children}
    </section>
  );
}

/** A figure that is `false` is omitted. */
export function Figures({ figures }: { figures: Record<string, ComponentChildren> }) {
  return (
    <dl class="card figures">
      {Object.entries(figures)
        .filter(([, value]) => value !== false)
        .map(([name, value]) => (
          <div>
            <dt>{name}</dt>
            <dd>{value}</dd>
          </div>
        ))}
    </dl>
  );
}

/** A bar for a share between 0 and 1. The number must also be shown as text. */
export function Bar({ share }: { share: number }) {
  return (
    <span class="bar">
      <span style={{ width: `${Math.min(share || 0, 1) * 100}%` }} />
    </span>
  );
}

// Opens a page, a topic, a table, a view or a group by typing a part of its name.

import { Eye, Layers, Table2, Users } from "lucide-preact";
import { useState } from "preact/hooks";
import { useGet, useLoad } from "../api/hooks";
import { literal, selectRows } from "../api/sql";
import type { Group, Paged, Topic } from "../api/types";
import { go, link } from "../route";
import { closeDialog, Dialog } from "../ui/dialog";
import { SECTIONS } from "./sections";

export function GoTo() {
  const [{ search, index }, setState] = useState({ search: "", index: 0 });
  const topics = useGet<Paged<Topic>>("topics", { search, limit: 8 }, 0).data?.items ?? [];
  const groups = useGet<Paged<Group>>("groups", { search, limit: 8 }, 0).data?.items ?? [];
  const relations = useLoad("relations", search, (signal) => findRelations(search, signal), 0).data ?? [];
  const matches = [
    ...SECTIONS.map(({ title, icon, segment }) => ({ name: title, icon, kind: "Page", href: link([segment]) })),
    ...topics.map(({ name }) => ({ name, icon: Layers, kind: "Topic", href: link(["topics", name]) })),
    ...relations.map(({ name, kind }) =>
      kind === "table"
        ? { name, icon: Table2, kind: "Table", href: link(["tables", name]) }
        : { name, icon: Eye, kind: "View", href: link(["views", name]) },
    ),
    ...groups.map(({ name }) => ({ name, icon: Users, kind: "Group", href: link(["groups", name]) })),
  ].filter(({ name }) => name.toLowerCase().includes(search.toLowerCase()));

  function open(href: string) {
    closeDialog();
    go(href);
  }

  function press(event: KeyboardEvent) {
    const step = { ArrowDown: 1, ArrowUp: -1, Enter: 0 }[event.key];
    if (step === undefined || !matches.length) return;
    event.preventDefault();

    const next = (index + step + matches.length) % matches.length;
    if (!step) return open(matches[next]!.href);
    setState({ search, index: next });
    document.getElementById(`match-${next}`)?.scrollIntoView({ block: "nearest" });
  }
  return (
    <Dialog title="Go to">
      <div class="padded stack">
        <input
          role="combobox"
          aria-label="Name"
          aria-expanded
          aria-controls="matches"
          aria-activedescendant={matches[index] && `match-${index}`}
          placeholder="The name of a page, topic, table, view or group"
          onInput={(event) => setState({ search: event.currentTarget.value, index: 0 })}
          onKeyDown={press}
        />
        {!matches.length && <p class="muted">Nothing has this name.</p>}
        <ul id="matches" class="matches" role="listbox" aria-label="Matches">
          {matches.map(({ name, icon: Icon, kind, href }, each) => (
            <li id={`match-${each}`} role="option" aria-selected={each === index} onClick={() => open(href)}>
              <Icon size={16} />
              <span class="grow">{name}</span>
              <small>{kind}</small>
            </li>
          ))}
        </ul>
      </div>
    </Dialog>
  );
}

function findRelations(search: string, signal: AbortSignal) {
  const query = `SELECT name, kind FROM daybook.definitions WHERE kind IN ('table', 'view', 'materialized view')
    AND strpos(lower(name), lower(${literal(search)})) > 0 ORDER BY length(name), name LIMIT 8`;
  return selectRows<{ name: string; kind: string }>(query, signal);
}

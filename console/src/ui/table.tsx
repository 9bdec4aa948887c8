// Tables and their pages.

import { ChevronDown, ChevronLeft, ChevronRight, SearchX } from "lucide-preact";
import { type ComponentChildren, Fragment } from "preact";
import { useState } from "preact/hooks";
import { count, UNKNOWN } from "../format";
import { link, parameter, route, setParameters } from "../route";
import { Button } from "./controls";
import { Empty, type Tone } from "./states";

export const PAGE_ROWS = 50;

export interface Column<T> {
  title: string;
  subtitle?: string;
  cell: (row: T) => ComponentChildren;
  /** `fill` takes the remaining width and shortens its text. `actions` has no visible title. */
  kind?: "number" | "fill" | "wrap" | "actions";
  /** `sign` is 1 for ascending, -1 for descending, and 0 if the rows are not sorted by this column. */
  sort?: { sign: number; toggle: () => void };
}

export interface TableProps<T> {
  label: string;
  rows: T[];
  columns: (Column<T> | false)[];
  rowKey?: (row: T) => string | number;
  empty?: ComponentChildren;
  /** What a row shows when it is expanded. */
  details?: (row: T) => ComponentChildren;
  onExpand?: () => void;
  /** Highlights a row. One of its cells must say why. */
  mark?: (row: T) => Tone | false;
}

export function Table<T>({ label, rows, columns: optional, rowKey, empty, details, onExpand, mark }: TableProps<T>) {
  const [expanded, setExpanded] = useState<string | number>();
  const columns = optional.filter((column) => column !== false);

  if (!rows.length && empty) {
    const search = parameter("search");
    return search ? (
      <Empty icon={SearchX} title={`Nothing matches “${search}”`} permittedOnly>
        Check the spelling, or clear the search.
      </Empty>
    ) : (
      <>{empty}</>
    );
  }

  function renderRow(row: T, index: number) {
    const key = rowKey?.(row) ?? index;
    const tone = mark?.(row);
    const isOpen = key === expanded;
    const toggle = () => {
      setExpanded(isOpen ? undefined : key);
      if (!isOpen) onExpand?.();
    };
    const click = (event: MouseEvent) => {
      const isControl = event
        .composedPath()
        .some((each) => each instanceof Element && each.matches("a, button, input"));
      if (!isControl && !getSelection()?.toString()) toggle();
    };

    return (
      <Fragment key={key}>
        <tr class={`${details ? "expandable" : ""} ${tone ? `marked ${tone}` : ""}`} onClick={details && click}>
          {details && (
            <td class="actions">
              <Button
                kind="quiet"
                icon={isOpen ? ChevronDown : ChevronRight}
                label="Details"
                aria-expanded={isOpen}
                onClick={toggle}
              />
            </td>
          )}
          {columns.map((column) => (
            <td class={column.kind}>{column.cell(row) ?? UNKNOWN}</td>
          ))}
        </tr>
        {details && isOpen && (
          <tr class="details">
            <td colSpan={columns.length + 1}>{details(row)}</td>
          </tr>
        )}
      </Fragment>
    );
  }
  return (
    <div class="table" tabIndex={0} role="group" aria-label={label}>
      <table aria-label={label}>
        <thead>
          <tr>
            {details && (
              <th>
                <span class="visually-hidden">Details</span>
              </th>
            )}
            {columns.map(heading)}
          </tr>
        </thead>
        <tbody>{rows.map(renderRow)}</tbody>
      </table>
    </div>
  );
}

function heading<T>({ title, subtitle, kind, sort }: Column<T>) {
  const direction = sort?.sign === 1 ? "ascending" : "descending";
  return (
    <th scope="col" class={kind} aria-sort={sort?.sign ? direction : undefined}>
      {sort ? (
        <button type="button" onClick={sort.toggle}>
          {title}
        </button>
      ) : (
        <span class={kind === "actions" ? "visually-hidden" : ""}>{title}</span>
      )}
      {subtitle && <small>{subtitle}</small>}
    </th>
  );
}

/** For rows that are all in memory. */
export function SlicedTable<T>({ rows, ...table }: TableProps<T>) {
  const [chosen, setPage] = useState(1);
  const page = Math.min(chosen, Math.ceil(rows.length / PAGE_ROWS) || 1);
  return (
    <>
      <Table {...table} rows={rows.slice((page - 1) * PAGE_ROWS, page * PAGE_ROWS)} />
      <Pager total={rows.length} page={page} onPage={setPage} />
    </>
  );
}

/** The parameters that request the page which the address names. */
export function pageQuery() {
  return { search: parameter("search"), offset: (currentPage() - 1) * PAGE_ROWS, limit: PAGE_ROWS };
}

interface PagerProps {
  total: number;
  /** Whether `total` is only a lower bound. */
  open?: boolean;
  page?: number;
  onPage?: (page: number) => void;
}

export function Pager({ total, open, page = currentPage(), onPage = (page) => setParameters({ page }) }: PagerProps) {
  if (page === 1 && total <= PAGE_ROWS) return null;

  const [first, last] = [Math.min((page - 1) * PAGE_ROWS + 1, total), Math.min(page * PAGE_ROWS, total)];
  return (
    <div class="card-footer">
      <span class="grow">
        {count(first)}–{count(last)}
        {!open && ` of ${count(total)}`}
      </span>
      <Button icon={ChevronLeft} label="Previous page" disabled={page === 1} onClick={() => onPage(page - 1)} />
      <Button icon={ChevronRight} label="Next page" disabled={last === total} onClick={() => onPage(page + 1)} />
    </div>
  );
}

/** For a list that continues at a position, which is stored in the parameter `name`. */
export function CursorPager({ name, next }: { name: string; next?: string | number | null }) {
  const { segments, query } = route.value;
  const at = (position: typeof next) => link(segments, { ...Object.fromEntries(query), [name]: position });
  if (next == null && !query.has(name)) return null;

  return (
    <div class="card-footer">
      <span class="grow" />
      {query.has(name) && (
        <a class="button" href={at(null)}>
          First page
        </a>
      )}
      {next != null && (
        <a class="button" href={at(next)}>
          Next page
          <ChevronRight size={15} />
        </a>
      )}
    </div>
  );
}

function currentPage(): number {
  return Math.max(parseInt(parameter("page")) || 1, 1);
}

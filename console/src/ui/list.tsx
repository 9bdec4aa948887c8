// A table whose rows the server searches and divides into pages. The search and the page are part of the address.

import type { ComponentChildren } from "preact";
import { useLoad } from "../api/hooks";
import { send } from "../api/request";
import type { Paged } from "../api/types";
import { count } from "../format";
import { parameter, type Query, queryString, setParameters } from "../route";
import { SearchBox } from "./controls";
import { Card } from "./layout";
import { Loaded } from "./states";
import { pageQuery, Pager, Table, type TableProps } from "./table";

export type PageQuery = ReturnType<typeof pageQuery>;

interface ListProps<T> extends Omit<TableProps<T>, "rows"> {
  path: string;
  query?: Query;
  /** Replaces the request. `path` then only identifies the list. */
  load?: (page: PageQuery, signal: AbortSignal) => Promise<Paged<T>>;
  /** Omits the search box and the other tools. */
  plain?: boolean;
  filters?: ComponentChildren;
  actions?: ComponentChildren;
}

export function List<T>({ path, query, load, plain, filters, actions, ...table }: ListProps<T>) {
  const parameters = { ...pageQuery(), ...query };
  const page = useLoad(path, queryString(parameters), async (signal): Promise<Paged<T>> => {
    if (load) return load(parameters, signal);

    const response = await send("GET", path, { query: parameters, signal });
    const body = await response.json();
    // The lists of users, tokens and rules are plain arrays.
    return Array.isArray(body) ? { items: body, total: Number(response.headers.get("daybook-total")) } : body;
  });

  return (
    <Card>
      {!plain && (
        <div class="toolbar">
          <SearchBox label={`Search ${table.label.toLowerCase()}`} />
          {filters}
          <small class="total">{page.data && `${count(page.data.total)} in total`}</small>
          {actions}
        </div>
      )}
      <Loaded resource={page}>
        {({ items, total }) => (
          <>
            <Table {...table} rows={items} />
            <Pager total={total} />
          </>
        )}
      </Loaded>
    </Card>
  );
}

/**
 * Lets the user choose among ORDER BY clauses, of which the first is the default. The address has only the name of the
 * choice, so a link cannot inject SQL. `by` returns the `sort` of a column.
 */
export function ordering<Name extends string>(orders: Record<Name, string>) {
  const names = Object.keys(orders) as Name[];
  const chosen = names.find((name) => name === parameter("sort")) ?? names[0]!;
  const sign = orders[chosen].includes("DESC") ? -1 : 1;

  const by = (name: Name) => ({
    sign: name === chosen ? sign : 0,
    toggle: () => setParameters({ sort: name, page: null }),
  });
  return { order: orders[chosen], by };
}

// The result of one subscription.
//
// Changes and resets take effect only at a progress message. So the rows are always the complete result at one
// position, and a new connection can continue from there.

import { type DaybookError, parseRow } from "./protocol.js";

const ROWS_MAX_DEFAULT = 100_000;

export interface Query<Row> {
  /** One SELECT. */
  query: string;
  /** The values of `$1`, `$2` and so on. */
  parameters?: readonly unknown[];
  /** Sorts the rows. Without it they have no order, even if the query has ORDER BY. */
  compare?: (a: Row, b: Row) => number;
  /** Converts the JSON text of a row. */
  parse?: (json: string) => Row;
  /** A larger result ends the subscription with an error. The default is 100,000. */
  rowsMax?: number;
}

export interface State<Row> {
  /** While `connecting`, the rows are the last known ones. `failed` is final, and has no rows. */
  readonly status: "connecting" | "live" | "failed";
  /** A row that has not changed stays the same object. */
  readonly rows: readonly Row[];
  /** The LSN of the last change of this state. Undefined before the first result. */
  readonly lsn?: number;
  /** Why the status is not `live`. */
  readonly error?: DaybookError;
  /** The server's last warning, for example about invalid records. */
  readonly notice?: { message: string; hint?: string | null };
}

/** A call of `waitFor`. */
export interface Waiter {
  token: string;
  settle(error?: unknown): void;
}

export class LiveResult<Row> {
  state: State<Row> = { status: "connecting", rows: [] };
  readonly waiters = new Set<Waiter>();
  #published = this.state;
  /** By the JSON text of each row. */
  #rows = new Map<string, { row: Row; copies: number }>();
  #position?: string;
  #pending = new Map<string, number>();
  /** Whether the pending changes replace all rows. */
  #isReset = false;
  /** The token that the server waits for before it sends the first progress message. */
  #requestedToken?: string;

  constructor(
    private readonly query: Query<Row>,
    private readonly listener: (state: State<Row>) => void,
  ) {}

  /** Discards what the previous connection has left incomplete, and returns the request for the next one. */
  begin() {
    const [waiter] = this.waiters;
    // If the token cannot be compared with a position, only a new result is known to include the write.
    if (waiter && this.includes(waiter.token) === undefined) this.#position = undefined;

    this.#requestedToken = waiter?.token;
    this.#pending.clear();
    this.#isReset = this.#position === undefined;
    return { query: this.query.query, parameters: this.query.parameters, from: this.#position, token: waiter?.token };
  }

  /** Whether the rows include a write. Undefined if only the server can decide, as after a restore. */
  includes(token: string): boolean | undefined {
    const write = /^0:(\d+)(:\w+)?$/.exec(token);
    const own = /\.(\d+)(:\w+)?$/.exec(this.#position ?? "");
    return write && own && write[2] === own[2] ? Number(own[1]) >= Number(write[1]) : undefined;
  }

  /** Whether a caller waits for a write, and the server has not been asked about it. */
  get needsRequest(): boolean {
    return this.waiters.size > 0 && this.#requestedToken === undefined && this.state.status === "live";
  }

  reset() {
    this.#pending.clear();
    this.#isReset = true;
  }

  change(json: string, diff: number) {
    const sum = (this.#pending.get(json) ?? 0) + diff;
    if (sum) this.#pending.set(json, sum);
    else this.#pending.delete(json);
    this.#checkSize(this.#pending.size - this.#rows.size);
  }

  progress(lsn: number, position: string) {
    this.#skipUnchangedReset();
    const hasChanged = this.#isReset || this.#pending.size > 0;
    if (hasChanged || this.state.status !== "live")
      this.update({ status: "live", rows: hasChanged ? this.#apply() : this.state.rows, lsn, error: undefined });
    this.#position = position;

    for (const { token, settle } of this.waiters) if (this.includes(token) ?? token === this.#requestedToken) settle();
    this.#requestedToken = undefined;
  }

  /** Handles an error with which the server has ended the subscription. Returns whether to subscribe again. */
  recover(error: DaybookError): boolean {
    this.update({ status: "connecting", error });
    const endsWaiting = !error.isTemporary || error.isCausedByData || error.problem.status === 408;
    if (this.#requestedToken !== undefined && endsWaiting) {
      for (const { token, settle } of this.waiters) if (token === this.#requestedToken) settle(error);
      return true;
    }
    if (error.isTemporary) return true;

    // A change of a table or of a policy ends a subscription, but a new one can succeed.
    const hadResult = this.#position !== undefined;
    this.#position = undefined;
    return hadResult;
  }

  update(changes: Partial<State<Row>>) {
    this.state = { ...this.state, ...changes };
  }

  /** Calls the listener if the state has changed. Its exception is reported, and does not affect other listeners. */
  publish() {
    if (this.#published === this.state) return;
    this.#published = this.state;
    try {
      this.listener(this.state);
    } catch (error) {
      queueMicrotask(() => {
        throw error;
      });
    }
  }

  /** Some queries receive all rows on each new connection. If these are the same, the page need not render again. */
  #skipUnchangedReset() {
    if (!this.#isReset || this.#pending.size !== this.#rows.size) return;
    for (const [json, copies] of this.#pending) if (this.#rows.get(json)?.copies !== copies) return;
    this.#pending.clear();
    this.#isReset = false;
  }

  #apply(): Row[] {
    const parse = this.query.parse ?? (parseRow as (json: string) => Row);
    const previous = this.#rows;
    if (this.#isReset) this.#rows = new Map();

    for (const [json, diff] of this.#pending) {
      const copies = (this.#rows.get(json)?.copies ?? 0) + diff;
      if (copies < 0) throw new Error("the server has removed a row that it had not sent; subscribe again");
      if (copies) this.#rows.set(json, { row: previous.get(json)?.row ?? parse(json), copies });
      else this.#rows.delete(json);
    }
    this.#pending.clear();
    this.#isReset = false;

    const rows: Row[] = [];
    for (const { row, copies } of this.#rows.values()) {
      this.#checkSize(rows.length + copies);
      for (let copy = 0; copy < copies; copy++) rows.push(row);
    }
    return this.query.compare ? rows.sort(this.query.compare) : rows;
  }

  #checkSize(rows: number) {
    const max = this.query.rowsMax ?? ROWS_MAX_DEFAULT;
    if (rows > max) throw new Error(`a live result can have at most ${max} rows; add a condition or a LIMIT`);
  }
}

// A client that runs SQL statements and keeps the results of queries current.
//
// All subscriptions share one response, and the server keeps nothing between two requests. So one step handles a new
// subscription, an expired token and a failed member: the client sends all its queries again, with their positions.

import { DaybookError, type Message, readMessages } from "./protocol.js";
import { LiveResult, type Query, type State } from "./result.js";

export { DaybookError, type Problem } from "./protocol.js";
export type { Query, State };

const RETRY_MS_MIN = 200;
const RETRY_MS_MAX = 5_000;
/** The server sends a comment every 15 seconds. */
const SILENCE_MS_MAX = 35_000;
/** A write that does not change a result causes no message. After this time, `waitFor` asks the server. */
const ASK_AFTER_MS = 300;
/** More than one, because a member that is behind does not know a new API token yet. */
const REFUSED_SIGN_INS_MAX = 3;
const ROW_FIELD = ',"row":';

export interface Options {
  /** The address of the HTTP port, or those of several members. After a failure, the client uses the next one. */
  url: string | readonly string[];
  /** Returns a JWT or an API token, or null if the user has signed out. Called again when the server refuses it. */
  accessToken?: () => string | null | Promise<string | null>;
  headers?: Record<string, string>;
  /** For `timestamptz` values. The default is UTC. */
  timeZone?: string;
  /** By default a hidden tab closes its connection, because a browser allows only six for a host without HTTP/2. */
  followWhileHidden?: boolean;
}

export interface Subscription<Row> {
  readonly state: State<Row>;
  /** Resolves when the rows include the write that returned `token`. It continues to wait while disconnected. */
  waitFor(token: string, signal?: AbortSignal): Promise<void>;
  close(): void;
}

export interface StatementResult {
  columns: { name: string; type: string }[];
  /** In PostgreSQL's text format. At most 1,000. */
  rows: (string | null)[][];
  truncated: boolean;
  /** For example `INSERT 0 1`. */
  tag: string;
  /** For `waitFor`. */
  token: string;
}

export class Daybook {
  readonly #results = new Map<string, LiveResult<any>>();
  readonly #urls: string[];
  #nextId = 0;
  #member = 0;
  #accessToken?: string | null;
  #connection?: AbortController;
  #timer?: ReturnType<typeof setTimeout>;
  #failures = 0;
  #refusedSignIns = 0;

  constructor(private readonly options: Options) {
    this.#urls = [options.url].flat().map((url) => url.replace(/\/$/, ""));
  }

  /** Runs a statement. It is not repeated after a failed connection, because it may have been committed. */
  async execute(query: string, parameters: readonly unknown[] = [], signal?: AbortSignal): Promise<StatementResult> {
    const member = this.#member;
    const send = () => this.#post("sql", { query, parameters }, signal);
    try {
      const response = await send().catch((error) => (isRefusedSignIn(error) ? send() : Promise.reject(error)));
      return await response.json();
    } catch (cause) {
      signal?.throwIfAborted();
      const error = DaybookError.from(cause);
      if (error.isTemporary) this.#leave(member);
      throw error;
    }
  }

  /** Calls `listener` with the result of the query, and again whenever the result or the status changes. */
  subscribe<Row = Record<string, unknown>>(
    query: Query<Row>,
    listener: (state: State<Row>) => void,
  ): Subscription<Row> {
    const id = String(this.#nextId++);
    const result = new LiveResult(query, listener);
    this.#results.set(id, result);
    if (!this.options.followWhileHidden) globalThis.document?.addEventListener("visibilitychange", this.#reconnect);
    this.#reconnect();

    return {
      get state() {
        return result.state;
      },
      waitFor: (token, signal) => this.#waitFor(id, token, signal),
      close: () => {
        if (this.#remove(id, new Error("the subscription was closed"))) this.#reconnect();
      },
    };
  }

  async #waitFor(id: string, token: string, signal?: AbortSignal): Promise<void> {
    const result = this.#results.get(id);
    if (!result) throw new Error("the subscription has ended");
    signal?.throwIfAborted();
    if (result.includes(token)) return;
    if (this.#isPaused()) this.#reconnect();

    return new Promise((resolve, reject) => {
      const timer = setInterval(() => result.needsRequest && this.#reconnect(), ASK_AFTER_MS);
      const abort = () => waiter.settle(signal!.reason);
      const waiter = {
        token,
        settle: (error?: unknown) => {
          clearInterval(timer);
          signal?.removeEventListener("abort", abort);
          result.waiters.delete(waiter);
          if (this.#isPaused()) this.#reconnect();
          if (error === undefined) resolve();
          else reject(error);
        },
      };
      signal?.addEventListener("abort", abort);
      result.waiters.add(waiter);
    });
  }

  /** The timer combines the subscriptions that a page starts together into one request. */
  readonly #reconnect = () => {
    clearTimeout(this.#timer);
    this.#timer = setTimeout(() => this.#connect());
  };

  /** The random part keeps the clients of a failed member from returning at the same time. */
  #retry() {
    if (this.#timer !== undefined) return;
    const delayMs = Math.min(RETRY_MS_MIN * 2 ** this.#failures++, RETRY_MS_MAX);
    this.#timer = setTimeout(() => this.#connect(), (delayMs * (1 + Math.random())) / 2);
  }

  async #connect() {
    this.#timer = undefined;
    this.#connection?.abort();
    this.#connection = undefined;
    if (this.#results.size === 0 || this.#isPaused()) return this.#showDisconnected();

    const connection = new AbortController();
    const member = this.#member;
    this.#connection = connection;
    const error = await this.#follow(connection, member).catch(DaybookError.from);
    connection.abort();
    if (this.#connection !== connection) return;

    const needsToken = error.problem.status === 401;
    if (needsToken) this.#accessToken = undefined;
    if (!needsToken || this.#refusedSignIns > 0) this.#leave(member);

    if (error.isTemporary || (needsToken && this.#refusedSignIns++ < REFUSED_SIGN_INS_MAX)) {
      this.#showDisconnected(error);
      this.#retry();
    } else {
      this.#refusedSignIns = 0;
      for (const id of [...this.#results.keys()]) this.#fail(id, error);
    }
  }

  /** Reads one response, and throws the cause of its end. */
  async #follow(connection: AbortController, member: number): Promise<never> {
    const watch = () => setTimeout(() => connection.abort("the server does not answer"), SILENCE_MS_MAX);
    let watchdog = watch();
    try {
      const subscriptions = [...this.#results].map(([id, result]) => ({ id, ...result.begin() }));
      // The application's `accessToken` can hang too, and does not know the signal.
      const aborted = new Promise<never>(
        (_, reject) => (connection.signal.onabort = () => reject(connection.signal.reason)),
      );
      const response = await Promise.race([this.#post("sql/subscribe", { subscriptions }, connection.signal), aborted]);
      this.#refusedSignIns = 0;

      for await (const messages of readMessages(response)) {
        connection.signal.throwIfAborted();
        clearTimeout(watchdog);
        watchdog = watch();

        for (const message of messages) this.#receive(message, member);
        for (const result of this.#results.values()) result.publish();
        if ([...this.#results.values()].every((result) => result.state.status === "live")) this.#failures = 0;
      }
      throw new DaybookError({ status: 0, detail: "the server has ended the connection" });
    } finally {
      clearTimeout(watchdog);
    }
  }

  #receive({ event, data }: Message, member: number) {
    // The text of a row is its identity, so it is not parsed here. It is the last field of a change.
    const rowAt = event ? -1 : data.indexOf(ROW_FIELD);
    const { id, ...fields } = JSON.parse(event ? data : `${data.slice(0, rowAt)}}`);
    if (event === "problem" && (id === undefined || fields.status === 401)) throw new DaybookError(fields);

    const result = this.#results.get(id);
    if (!result) return;
    if (event === "problem") {
      const error = new DaybookError(fields);
      if (error.isTemporary) this.#leave(member);
      return result.recover(error) ? this.#retry() : this.#fail(id, error);
    }

    try {
      if (event === "") result.change(data.slice(rowAt + ROW_FIELD.length, -1), fields.diff);
      else if (event === "progress") result.progress(fields.lsn, fields.position);
      else if (event === "reset") result.reset();
      else if (event === "notice") result.update({ notice: fields });
    } catch (error) {
      this.#fail(id, new DaybookError({ status: 400, detail: error instanceof Error ? error.message : `${error}` }));
      this.#reconnect();
    }
  }

  async #post(path: string, fields: object, signal?: AbortSignal): Promise<Response> {
    const token = (this.#accessToken ??= await this.options.accessToken?.());
    const headers: Record<string, string> = { "content-type": "application/json", ...this.options.headers };
    if (token) headers.authorization = `Bearer ${token}`;

    const body = JSON.stringify({ ...fields, time_zone: this.options.timeZone }, (_name, value) =>
      typeof value === "bigint" ? String(value) : value,
    );
    const response = await fetch(`${this.#urls[this.#member]}/${path}`, { method: "POST", headers, body, signal });
    if (response.ok) return response;

    if (response.status === 401) this.#accessToken = undefined;
    throw new DaybookError({ ...(await response.json().catch(() => ({}))), status: response.status });
  }

  /** Chooses the next member, unless another failed request has already done so. */
  #leave(member: number) {
    if (this.#member === member) this.#member = (member + 1) % this.#urls.length;
  }

  #isPaused(): boolean {
    if (this.options.followWhileHidden || !globalThis.document?.hidden) return false;
    return [...this.#results.values()].every((result) => result.waiters.size === 0);
  }

  #showDisconnected(error?: DaybookError) {
    for (const result of [...this.#results.values()]) {
      result.update({ status: "connecting", error });
      result.publish();
    }
  }

  #fail(id: string, error: DaybookError) {
    const result = this.#remove(id, error);
    result?.update({ status: "failed", rows: [], error });
    result?.publish();
  }

  #remove(id: string, cause: Error) {
    const result = this.#results.get(id);
    this.#results.delete(id);
    result?.waiters.forEach((waiter) => waiter.settle(cause));
    if (this.#results.size === 0) globalThis.document?.removeEventListener("visibilitychange", this.#reconnect);
    return result;
  }
}

/** Whether the server refused a request before it ran any statement. */
function isRefusedSignIn(error: unknown): boolean {
  return error instanceof DaybookError && error.problem.status === 401 && !error.problem.sqlstate;
}

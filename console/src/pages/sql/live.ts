// Keeps the result of a query current, through the worker that all tabs share.

import { connectionLost, Problem, session } from "../../api/request";
import type { SqlResult } from "../../api/types";
import { parseExact, textOf } from "../../json";
import type { ToTab, ToWorker, Update } from "./live-worker";
import workerUrl from "./live-worker?worker&url";

/** Ends only with an error. `first` is a result of the same query, and supplies the columns. */
export async function follow(query: string, first: SqlResult, signal: AbortSignal, show: (result: SqlResult) => void) {
  const names = first.columns.map((column) => column.name);
  if (new Set(names).size < names.length)
    throw new Error("Two columns have the same name. Rename one with AS to follow the query.");
  signal.throwIfAborted();

  const ended = new AbortController();
  const failure = Promise.withResolvers<never>();
  const port = connect(ended.signal, () => failure.reject(connectionLost()));
  const send = (message: ToWorker) => port.postMessage(message);
  signal.addEventListener("abort", () => failure.reject(signal.reason));
  addEventListener("pagehide", () => failure.reject(connectionLost()), { signal: ended.signal });

  port.onmessage = ({ data }: MessageEvent<ToTab>) => {
    try {
      if (data === "ping") send("pong");
      // The browser had frozen this tab.
      else if (data === "expired") send({ query });
      else show(resultOf(data, first));
    } catch (error) {
      failure.reject(error);
    }
  };
  send({ query });

  await failure.promise.finally(() => {
    send("close");
    port.close();
    ended.abort();
  });
}

/** Some mobile browsers have no shared workers. */
function connect(ended: AbortSignal, onError: () => void): MessagePort {
  const worker = new (globalThis.SharedWorker ?? Worker)(workerUrl, { type: "module" }) as SharedWorker | Worker;
  worker.onerror = onError;
  if ("port" in worker) return worker.port;

  const channel = new MessageChannel();
  worker.postMessage(null, [channel.port2]);
  ended.addEventListener("abort", () => worker.terminate());
  return channel.port1;
}

function resultOf({ status, rows, lsn, notice, problem }: Update, first: SqlResult): SqlResult {
  if (status === "failed") {
    if (problem!.status === 401) session.value = null;
    throw new Problem(problem!.status, problem!);
  }

  const warning = problem ? { message: "Reconnecting. These rows can be out of date.", hint: problem.detail } : notice;
  const notices = warning ? [warning] : first.notices;
  if (lsn === undefined) return { ...first, notices };

  const cells = (json: string) => {
    const row = parseExact(json) as Record<string, unknown>;
    if (first.columns.some(({ name }) => !(name in row)))
      throw new Error("The columns of the result have changed. Follow the query again.");
    return first.columns.map(({ name }) => (row[name] == null ? null : textOf(row[name])));
  };
  return { ...first, lsn, notices, truncated: false, rows: rows.map(cells) };
}

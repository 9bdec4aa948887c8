// Follows the queries of all tabs with one client. Without HTTP/2, a browser opens at most six connections to a server,
// so one connection for each tab would soon leave none for other requests.

import { Daybook, type Problem, type State } from "../../../../clients/typescript/src/daybook";

const ROWS_MAX = 10_000;
const RENDER_MS = 200;
/** A tab that has crashed cannot close its subscription, so each tab must answer a ping within this time. */
const PING_MS = 60_000;

export type ToWorker = { query: string } | "pong" | "close";
/** Each row is JSON. */
export type Update = Omit<State<string>, "error"> & { problem?: Problem };
export type ToTab = Update | "ping" | "expired";

// Vite serves this file from its source folder during development.
const url = new URL(import.meta.env.DEV ? "/" : "..", location.href).href;
const daybook = new Daybook({ url, headers: { "daybook-console": "1" } });

// The first is for a shared worker, and the second for the worker of one tab.
addEventListener("connect", (event) => serve((event as MessageEvent).ports[0]!));
addEventListener("message", (event) => serve(event.ports[0]!));

function serve(port: MessagePort) {
  port.onmessage = ({ data }: MessageEvent<ToWorker>) => typeof data === "object" && follow(port, data.query);
}

function follow(port: MessagePort, query: string) {
  const send = (message: ToTab) => port.postMessage(message);
  let renderTimer: number | undefined;
  let hasAnswered = true;

  const subscription = daybook.subscribe({ query, parse: String, rowsMax: ROWS_MAX }, () => {
    renderTimer ??= self.setTimeout(() => {
      const { error, ...state } = subscription.state;
      renderTimer = undefined;
      send({ ...state, problem: error?.problem });
    }, RENDER_MS);
  });
  const pingTimer = setInterval(() => {
    send(hasAnswered ? "ping" : "expired");
    if (!hasAnswered) close();
    hasAnswered = false;
  }, PING_MS);

  function close() {
    subscription.close();
    clearInterval(pingTimer);
    serve(port);
  }
  port.onmessage = ({ data }: MessageEvent<ToWorker>) => {
    hasAnswered = true;
    if (data === "close") close();
  };
}

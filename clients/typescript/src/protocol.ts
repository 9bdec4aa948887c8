// The errors and the server-sent events of Daybook's SQL routes. docs/reference/sql/subscribe.md describes the messages.

/** A problem document (RFC 9457). */
export interface Problem {
  /** The HTTP status, or 0 if the server did not answer. */
  status: number;
  title?: string;
  detail?: string;
  sqlstate?: string;
  hint?: string | null;
}

export class DaybookError extends Error {
  override readonly name = "DaybookError";

  constructor(readonly problem: Problem) {
    super(problem.detail ?? problem.title ?? `the server answered with status ${problem.status}`);
  }

  /** Whether the same request can succeed later, or on another member. */
  get isTemporary(): boolean {
    return [0, 408, 429].includes(this.problem.status) || this.problem.status >= 500;
  }

  /** Whether the query or a view fails for a stored row, which lasts until someone corrects that row. */
  get isCausedByData(): boolean {
    return this.isTemporary && /^(21|22|58000)/.test(this.problem.sqlstate ?? "");
  }

  /** Treats any other exception as a failed connection. */
  static from(cause: unknown): DaybookError {
    if (cause instanceof DaybookError) return cause;
    const hint = "check that the server is running, and that http.allowed_origins has the origin of this page";
    return new DaybookError({ status: 0, detail: `the connection has failed: ${cause}`, hint });
  }
}

export interface Message {
  /** Empty for a change. */
  event: string;
  /** JSON. */
  data: string;
}

/** Yields the complete messages after each read. A comment of the server yields an empty list. */
export async function* readMessages(response: Response): AsyncGenerator<Message[]> {
  const reader = response.body!.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";

  while (true) {
    const { done, value } = await reader.read();
    if (done) return;

    const parts = (rest + value).split("\n\n");
    rest = parts.pop()!;
    yield parts.map(parseMessage).filter((message) => message.data);
  }
}

function parseMessage(text: string): Message {
  const lines = text.split("\n");
  const field = (prefix: string) => lines.find((line) => line.startsWith(prefix))?.slice(prefix.length) ?? "";
  return { event: field("event: "), data: field("data: ") };
}

const STRING_OR_NUMBER = /"[^"\\]*(?:\\.[^"\\]*)*"|-?\d[\d.eE+-]*/g;

/** Parses a row. A number beyond 2^53 becomes a string, because `JSON.parse` would change its digits. */
export function parseRow(json: string): unknown {
  const quoteIfLarge = (text: string) => (Math.abs(Number(text)) > Number.MAX_SAFE_INTEGER ? `"${text}"` : text);
  return JSON.parse(json.replace(STRING_OR_NUMBER, quoteIfLarge));
}

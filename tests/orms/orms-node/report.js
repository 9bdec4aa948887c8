// Runs the reads of an ORM, and prints their outcomes as JSON.

import { inspect } from "node:util";

const COMPLETE = { depth: null, maxArrayLength: null, breakLength: Infinity, compact: true };

/** `reads` maps names to functions. A function can return a list of queries. The printed results show the types of the values. */
export async function report(reads) {
  const outcomes = {};
  for (const [name, read] of Object.entries(reads)) {
    try {
      const started = read();
      const result = await (Array.isArray(started) ? Promise.all(started) : started);
      outcomes[name] = { result: result?.length === 0 ? null : result && inspect(result, COMPLETE) };
    } catch (error) {
      outcomes[name] = { error: `${error.message} ${error.cause?.message ?? ""}` };
    }
  }
  console.log(JSON.stringify(outcomes));
}

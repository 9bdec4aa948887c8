// Writes the statements about connections, sources and sinks.
// Each has two forms. Only `query` has the secrets, and it is used for nothing but the body of a request.

import { identifier, literal } from "../../api/sql";

export type Option = [name: string, value: string];

const HIDDEN = "****";
const SECRET = /password|secret|token|credential|authorization|_key$|headers/;
const REFERENCE = /_(env|file)$/;
const ADDRESS = /^(connection|brokers|catalog|endpoint)$|url$/;
/** What the fields for a database produce. It has no place for a password. */
const DATABASE_URL = /^\w+:\/\/([^:@/?]+@)?[\w.-]*(:\d+)?(\/[^:@/?=]*)?(\?(sslmode|tls)=[\w-]+)?$/;
const SERVERS = /^(\w+:\/\/)?[\w.-]+(:\d+)?(, *[\w.-]+(:\d+)?)*(?=$|\/[^@]*$)/;

/** Omits the options without a value. */
export function withOptions(start: string, options: Option[], end = "") {
  const given = options.filter(([name, value]) => name && value);
  const write = (valueOf: (option: Option) => string) => {
    const lines = given.map((option) => `    ${optionName(option[0])} = ${literal(valueOf(option))}`);
    return [start, lines.length ? `(\n${lines.join(",\n")}\n)` : "()", end].join(" ").trim();
  };
  return { query: write(([, value]) => value), shown: write(shownValue) };
}

export function through({ kind, name }: { kind: string; name: string }): string {
  return `${kind.toUpperCase()} CONNECTION ${identifier(name)}`;
}

export function isSecret(name: string): boolean {
  return SECRET.test(name) && !REFERENCE.test(name);
}

function optionName(name: string): string {
  return /^[a-z_]+$/.test(name) ? name : identifier(name);
}

/** Any part of an address except its host can be a credential, such as the path of a webhook. */
function shownValue([name, value]: Option): string {
  if (isSecret(name)) return HIDDEN;
  if (!ADDRESS.test(name) || (name === "connection" && DATABASE_URL.test(value))) return value;

  const servers = SERVERS.exec(value)?.[0];
  if (!servers) return HIDDEN;
  return servers === value ? value : `${servers}/${HIDDEN}`;
}

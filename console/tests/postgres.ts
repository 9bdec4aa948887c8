// Starts PostgreSQL, from Debian's package or from the directory of programs that DAYBOOK_POSTGRES names.
// Connections over TCP need a password. The tests themselves use the socket in its directory.

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { chownSync, existsSync, mkdtempSync, readdirSync, rmSync } from "node:fs";
import { type AddressInfo, createServer } from "node:net";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { expect } from "./fixtures";

const INSTALLED = "/usr/lib/postgresql";

export type Postgres = { port: string; sql: (database: string, text: string) => string };

export async function withPostgres(use: (postgres: Postgres) => Promise<void>) {
  const programs = findPrograms();
  const data = mkdtempSync(join(tmpdir(), "daybook-console-postgres-"));
  const account = unprivilegedAccount();
  if (account) chownSync(data, account.uid, account.gid);

  const run = (program: string, flags: string[], input?: string) =>
    execFileSync(join(programs, program), flags, { ...account, cwd: data, input, stdio: "pipe" })
      .toString()
      .trim();
  run("initdb", ["--no-sync", "--no-locale", "-EUTF8", "-Upostgres", "--auth-local=trust", "--auth-host=md5", data]);

  const port = await freePort();
  const flags = ["-D", data, "-k", data, "-h", "127.0.0.1", "-p", port, "--wal_level=logical", "--fsync=off"];
  const server = spawn(join(programs, "postgres"), flags, { ...account, cwd: data, stdio: "ignore" });
  const ended = once(server, "exit");
  process.once("exit", () => server.kill("SIGQUIT"));

  const sql = (database: string, text: string) =>
    run("psql", ["-XAtq", "-vON_ERROR_STOP=1", "-h", data, "-p", port, database, "postgres"], text);
  try {
    await expect(() => sql("postgres", "SELECT 1")).toPass({ timeout: 30_000 });
    await use({ port, sql });
  } finally {
    server.kill("SIGQUIT");
    await ended;
    rmSync(data, { recursive: true, force: true });
  }
}

function findPrograms(): string {
  const versions = existsSync(INSTALLED) ? readdirSync(INSTALLED).sort() : [];
  const installed = versions.map((version) => join(INSTALLED, version, "bin"));
  const found = process.env.DAYBOOK_POSTGRES ?? installed.findLast((each) => existsSync(join(each, "postgres")));
  if (!found) throw new Error("PostgreSQL is not installed; install it, or set DAYBOOK_POSTGRES to its programs");
  return found;
}

/** PostgreSQL refuses to run as root. */
function unprivilegedAccount() {
  const id = (flag: string) => Number(execFileSync("id", [flag, "postgres"]).toString());
  return process.getuid?.() === 0 ? { uid: id("-u"), gid: id("-g") } : undefined;
}

async function freePort(): Promise<string> {
  const listener = createServer().listen(0, "127.0.0.1");
  await once(listener, "listening");
  const { port } = listener.address() as AddressInfo;
  await once(listener.close(), "close");
  return String(port);
}

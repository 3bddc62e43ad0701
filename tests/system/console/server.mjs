// A server for the console tests: the tickets example, in a temporary directory.

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { createInterface } from "node:readline";

export const binary = process.env.TEST_BINARY;

/** Creates a project that is removed when this process exits. */
export function newProject() {
  const directory = mkdtempSync(join(tmpdir(), "quokka-console-"));
  process.on("exit", () => rmSync(directory, { recursive: true, force: true, maxRetries: 5 }));
  execFileSync(binary, ["new", "shop", "--template", "tickets"], { cwd: directory });
  // The tests send the commands of events and orders directly.
  for (const file of ["event.js", "order.js"]) {
    const path = join(directory, "shop/entities", file);
    writeFileSync(path, readFileSync(path, "utf8").replaceAll("internal: true,", ""));
  }
  return join(directory, "shop");
}

/** Serves a project until `stop`. `settings` are environment variables. */
export async function serve(project, { token, settings, command = "serve" } = {}) {
  const env = {
    ...process.env,
    // A debug build on a busy machine is slow with large documents.
    QUOKKA_HANDLERS__TIME_LIMIT: "10s",
    QUOKKA_COMMANDS__TIMEOUT: "25s",
    QUOKKA_CLUSTER__NODE: "node-1",
    QUOKKA_CONSOLE__ENABLED: "true",
    ...settings,
  };
  const flags = [command, "--config", "quokka.toml", "--listen", "127.0.0.1:0"];
  const child = spawn(binary, flags, { cwd: project, env, stdio: ["ignore", "pipe", "pipe"] });
  const ended = once(child, "close");
  process.prependListener("exit", () => child.kill("SIGKILL"));
  let log = "";
  child.stderr.on("data", (text) => (log += text));
  const base = await new Promise((resolve, reject) => {
    createInterface(child.stdout).on("line", (line) => {
      if (line.includes("quokka listens on ")) resolve(line.split(" ").pop());
    });
    ended.then(() => reject(new Error(`the server exited:\n${log}`)));
  });

  /** Returns the response body. A rejection is a recorded outcome, so it does not throw. */
  async function ask(path, { headers, ...options } = {}) {
    const shown = { ...(token && { Authorization: `Bearer ${token}` }), ...headers };
    const response = await fetch(base + path, { ...options, headers: shown });
    const text = await response.text();
    if (!response.ok && response.status !== 422) throw new Error(`${path}: ${text}`);
    return text;
  }

  /** `request` is a value, or a JSON string if numbers must be exact. */
  const send = (path, request, id = crypto.randomUUID()) =>
    ask(`/v1/entities/${path}`, {
      method: "POST",
      headers: { "Content-Type": "application/json", "Idempotency-Key": id },
      body: typeof request === "string" ? request : JSON.stringify(request),
    });

  const stop = () => (child.kill("SIGKILL"), ended);
  return { base, ask, send, stop, hangUp: () => child.kill("SIGHUP") };
}

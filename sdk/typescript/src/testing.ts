// Gives each test its own tenant on a real pemba node. It needs Node.js, and works with any test runner.

import { spawn } from "node:child_process";
import { createHash, randomUUID } from "node:crypto";
import { readFile } from "node:fs/promises";
import type { Socket } from "node:net";
import { basename, resolve } from "node:path";
import { fileURLToPath } from "node:url";
import type { Client } from "./client.js";
import { PembaError } from "./errors.js";
import { rejectUnknown } from "./model.js";
import { Client as NodeClient } from "./node.js";

/** The timeout for starting a node and for each call. It is long because tests often run on busy machines. */
const TIMEOUT_MS = 30_000;

type Env = Record<string, string | undefined>;

export interface TestNodeConfig {
  /**
   * The validation file or schema that each tenant starts with, as a file URL or a path relative to the working directory.
   * It is optional only if the node at "url" was started with --load.
   */
  readonly file?: string | URL | undefined;
  /**
   * A node that runs with --testing, such as "http://127.0.0.1:50051". The default is $PEMBA_TEST_URL. If that node was started
   * without --load, the binary imports "file" into each tenant.
   */
  readonly url?: string | undefined;
  /** The pemba binary. The default is $PEMBA_TEST_BINARY, or else "pemba" in the PATH. */
  readonly binary?: string | undefined;
}

/** An isolated tenant for one test. The key selects the tenant, so a client needs only the URL and the key. */
export interface TestTenant {
  /** A client that reads its own writes. */
  readonly client: Client;
  readonly url: string;
  readonly key: string;
  /** A copy of process.env in which PEMBA_ADDR and PEMBA_KEY select this tenant. Of the inherited PEMBA_* variables, only PEMBA_TEST_* remain. */
  readonly env: Env;
}

/**
 * Starts "pemba serve --testing" on a free port when the first tenant is requested, or uses a running node. Concurrent tests may share it.
 * A started node does not keep this process alive. It stops and deletes its data when this process exits, even after SIGKILL.
 * Variables such as PEMBA_ADDR have no effect.
 */
export class TestNode {
  readonly #file: string | undefined;
  readonly #binary: string;
  readonly #givenUrl: string | undefined;
  #started: { readonly command: Command; readonly url: Promise<string> } | undefined;
  #isClosed = false;

  constructor(config: TestNodeConfig = {}) {
    if (typeof config !== "object") throw new TypeError(`the configuration must be an object such as { file: "policy.yaml" }`);
    const { file, url, binary, ...rest } = config;
    rejectUnknown("the configuration", rest);
    const address = url || process.env.PEMBA_TEST_URL;
    const program = binary || process.env.PEMBA_TEST_BINARY || "pemba";
    if (!file && !address) throw new TypeError("pass a validation file, or the URL of a running node");
    if (file) this.#file = typeof file === "string" ? resolve(file) : fileURLToPath(file.href);
    if (address) this.#givenUrl = address.includes("://") ? address : `http://${address}`;
    this.#binary = basename(program) === program ? program : resolve(program);
  }

  /**
   * Returns a new tenant with the file's schema and tuples. It exists until the node stops. The promise rejects if the binary is missing,
   * the file is invalid, or the node at "url" is unreachable, is not a test node or has loaded another file.
   */
  async tenant(): Promise<TestTenant> {
    if (this.#isClosed) throw new Error("the test node is closed");
    const { tenant, digest } = await createTenant(this.#givenUrl ?? (await this.#start()));
    if (!digest) await this.#import(tenant);
    else if (this.#givenUrl && this.#file && !createHash("sha256").update(await readFile(this.#file)).digest("hex").startsWith(digest)) {
      throw new Error(`the node at ${tenant.url} has loaded a file that differs from ${this.#file}; restart it with this file, or without --load`);
    }
    return tenant;
  }

  /** Stops the node if this object started it, and waits until it has exited. Later calls do nothing. */
  async close(): Promise<void> {
    this.#isClosed = true;
    await this.#started?.command.finish();
  }

  /** Starts the node once, and returns its URL when it is ready. */
  #start(): Promise<string> {
    if (!this.#started) {
      const flags = ["--testing", "--exit-on-eof", "--listen=127.0.0.1:0", "--admin-addr=off", "--shutdown-timeout=0", "--log-level=error"];
      const command = new Command(this.#binary, ["serve", ...flags, `--load=${this.#file}`], cleanEnv());
      this.#started = { command, url: command.ready() };
    }
    return this.#started.url;
  }

  async #import({ url, env }: TestTenant): Promise<void> {
    if (!this.#file) throw new Error(`the node at ${url} was started without --load, so the tests must name a validation file`);
    const command = new Command(this.#binary, ["import", this.#file, "--tenant=default", "--allow-epoch-expiry", `--timeout=${TIMEOUT_MS}ms`], env);
    if ((await command.finish()) !== 0) throw new Error(`pemba import failed:\n${command.output}`);
  }
}

/** Returns a new tenant, and the digest of the file that the node has loaded into it, if any. */
async function createTenant(url: string): Promise<{ tenant: TestTenant; digest: string | undefined }> {
  const key = randomUUID();
  const client = new NodeClient({ urls: [url], key, insecure: true, timeoutMs: TIMEOUT_MS, readYourWrites: true });
  const caller = await client.call("CallerService/WhoAmI").catch((cause: Error) => {
    if (cause instanceof PembaError && cause.code === "unauthenticated") return undefined;
    throw new Error(`cannot create a test tenant at ${url}: ${cause.message}`, { cause });
  });

  // Only a test node confines a random key to a tenant. Other nodes reject the key or ignore it.
  const [name, digest] = (caller?.name ?? "").split("@");
  if (caller?.credentialType !== "CREDENTIAL_TYPE_KEY" || caller.tenants.length !== 1 || caller.tenants[0] !== name) {
    throw new Error(`refusing to run tests against ${url}, because that node was not started with --testing`);
  }

  const { protocol, hostname, port } = new URL(url);
  const [security, defaultPort] = protocol === "https:" ? ["PEMBA_TLS", 443] : ["PEMBA_INSECURE", 80];
  const env = { ...cleanEnv(), PEMBA_ADDR: `${hostname}:${port || defaultPort}`, PEMBA_KEY: key, [security]: "true" };
  // The environment may hold secrets, so keep it out of logs and snapshots.
  return { tenant: Object.defineProperty({ client, url, key, env }, "env", { enumerable: false }), digest };
}

/** Returns the environment without the developer's pemba settings, which may point at production. */
function cleanEnv(): Env {
  return Object.fromEntries(Object.entries(process.env).filter(([name]) => !name.startsWith("PEMBA_") || name.startsWith("PEMBA_TEST_")));
}

/** A running pemba command. */
class Command {
  /** Standard output and standard error so far, or the reason why the command could not run. */
  output = "";
  readonly #child;
  readonly #exited: Promise<number | null>;

  constructor(binary: string, args: string[], env: Env) {
    // Start the node in its own session, so that a signal to our process group does not kill it before it has deleted its data.
    this.#child = spawn(binary, args, { env, detached: true });
    this.#exited = new Promise((done) => this.#child.on("close", done));
    this.#child.on("error", (error) => {
      this.output += `cannot run "${binary}" (${error.message}); install pemba in the PATH, set PEMBA_TEST_BINARY to its path, `;
      this.output += `or set PEMBA_TEST_URL to a node that runs with "--testing --load FILE"`;
    });
    for (const stream of [this.#child.stdout, this.#child.stderr]) stream.setEncoding("utf8").on("data", (text) => (this.output += text));
  }

  /** Waits until "pemba serve" is ready, and returns its URL. From then on, the command does not keep this process alive. */
  async ready(): Promise<string> {
    const watchdog = setTimeout(() => {
      this.output += `it was not ready within ${TIMEOUT_MS / 1000} seconds`;
      this.#child.kill("SIGKILL");
    }, TIMEOUT_MS);
    const address = await new Promise<string | undefined>((done) => {
      void this.#exited.then(() => done(undefined));
      this.#child.stdout.on("data", () => {
        const match = /pemba serves gRPC on (\S+),/.exec(this.output);
        if (match) done(match[1]);
      });
    });
    clearTimeout(watchdog);

    if (this.#child.stdin.writableEnded) throw new Error("the test node is closed");
    if (!address) throw new Error(`${this.#child.spawnfile} did not start:\n${this.output || "it exited silently"}`);
    for (const handle of this.#handles()) handle.unref();
    return `http://${address}`;
  }

  /** Closes standard input, which stops a node, and returns the exit status. */
  finish(): Promise<number | null> {
    for (const handle of this.#handles()) handle.ref();
    // The command may already have exited.
    this.#child.stdin.on("error", () => {}).end();
    return this.#exited;
  }

  /** Returns everything that keeps the event loop running. Node.js implements a child's pipes as sockets. */
  #handles() {
    return [this.#child, this.#child.stdout as Socket, this.#child.stderr as Socket];
  }
}

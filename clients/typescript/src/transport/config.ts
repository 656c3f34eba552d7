/** Resolves the connection options and environment variables into plain data that another thread can receive. */

import { readFileSync } from "node:fs";
import { resolve } from "node:path";
import { messageOf } from "../errors.js";
import { checkOptionNames, invalid } from "../validate.js";
import type { ClientOptions } from "./options.js";

const DEFAULT_SERVERS = "127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403";
const SERVER = /^(?:(https?):\/\/)?(\[[\da-f:.]+\]|[\w.-]+)(?::(\d{1,5}))?\/?$/i;

export interface ConnectionConfig {
  /** Each node as `host:port`. */
  nodes: [string, ...string[]];
  tls: boolean;
  ca: string | undefined;
  /** The file that `ca` was read from. */
  caFile?: string | undefined;
  token: string | undefined;
  tokenFile: string | undefined;
}

export function resolveConfig(options: ClientOptions, env: NodeJS.ProcessEnv = process.env): ConnectionConfig {
  checkOptionNames(options, ["servers", "ca", "caFile", "token", "tokenFile", "timeoutMs"]);
  const variable = (name: string): string | undefined => (env[name] === "" ? undefined : env[name]);
  const servers = options.servers ?? variable("RAFTQ_SERVER") ?? DEFAULT_SERVERS;
  const [first, ...others] = (typeof servers === "string" ? servers.split(",") : servers)
    .map((server) => server.trim())
    .filter((server) => server !== "")
    .map(parseServer);
  if (!first) throw invalid("servers", "the list is empty; name at least one node as host:port");

  const caFile = options.ca === undefined ? (options.caFile ?? variable("RAFTQ_CA")) : undefined;
  const ca = loadCa(options.ca, caFile);
  const schemes = [first, ...others].map((server) => server.scheme);
  const tokenFile = options.tokenFile ?? (options.token === undefined ? variable("RAFTQ_TOKEN_FILE") : undefined);
  return {
    nodes: [first.node, ...others.map((server) => server.node)],
    tls: schemes.includes("https") || (ca !== undefined && !schemes.includes("http")),
    ca,
    // The paths must survive a later `process.chdir`.
    caFile: caFile === undefined ? undefined : resolve(caFile),
    token: options.token ?? variable("RAFTQ_TOKEN"),
    tokenFile: tokenFile === undefined ? undefined : resolve(tokenFile),
  };
}

const UTF16_BYTE_ORDER_MARKS = new Map([
  ["fffe", "utf-16le"],
  ["feff", "utf-16be"],
]);

/** Reads UTF-8, or UTF-16 with a byte order mark, which PowerShell writes. */
export function readTextFile(field: string, path: string): string {
  try {
    const content = readFileSync(path);
    const encoding = UTF16_BYTE_ORDER_MARKS.get(content.toString("hex", 0, 2)) ?? "utf-8";
    return new TextDecoder(encoding).decode(content);
  } catch (error) {
    throw invalid(field, `cannot read ${path}: ${messageOf(error)}; check the path and its permissions`, error);
  }
}

/** Returns the nodes in a `raftq-members` header, or `undefined` if the header is malformed. */
export function parseMembers(header: string): string[] | undefined {
  try {
    const servers = header.split(",").map((server) => parseServer(server.trim()));
    return servers.every(({ scheme }) => scheme === undefined) ? servers.map(({ node }) => node) : undefined;
  } catch {
    return undefined;
  }
}

function parseServer(server: string): { scheme: string | undefined; node: string } {
  const [, rawScheme, host, rawPort] = SERVER.exec(server) ?? [];
  const scheme = rawScheme?.toLowerCase();
  const port = Number(rawPort ?? (scheme && (scheme === "https" ? 443 : 80)));
  if (!host || !(port >= 1 && port <= 65_535) || !URL.canParse(`http://${host}`)) {
    const shown = server.replace(/[^/]*@/, "");
    throw invalid("servers", `expected host:port, http://host:port or https://host:port, but got "${shown}"`);
  }
  return { scheme, node: `${host}:${port}` };
}

function loadCa(pem: string | undefined, path: string | undefined): string | undefined {
  const ca = pem ?? (path === undefined ? undefined : readTextFile("caFile", path));
  if (ca !== undefined && !ca.includes("-----BEGIN CERTIFICATE-----")) {
    throw invalid("ca", "found no PEM certificate; pass the contents of api-ca.pem as ca, or its path as caFile");
  }
  return ca;
}

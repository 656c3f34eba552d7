/** Resolves the connection options and environment variables into plain data that another thread can receive. */

import { existsSync, readFileSync } from "node:fs";
import { join, resolve } from "node:path";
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
  /** Whether the nodes hold the CA, which then identifies the cluster at any address. */
  trustsMembers?: boolean;
}

interface Server {
  scheme: string | undefined;
  node: string;
}

/** What a credentials directory provides. The `raftq` command writes the directory and keeps it current. */
interface StoredCredentials {
  servers: Server[];
  caFile: string | undefined;
  tokenFile: string;
  hasClusterCa: boolean;
}

export function resolveConfig(options: ClientOptions, env: NodeJS.ProcessEnv = process.env): ConnectionConfig {
  checkOptionNames(options, ["servers", "ca", "caFile", "token", "tokenFile", "timeoutMs"]);
  const variable = (name: string): string | undefined => (env[name] === "" ? undefined : env[name]);
  const servers = options.servers ?? variable("RAFTQ_SERVER");
  const named = servers === undefined ? undefined : parseServers(servers);
  const directory = variable("RAFTQ_CREDENTIALS");
  const stored = directory === undefined ? undefined : readDirectory(directory, named);
  const [first, ...others] = stored?.servers ?? named ?? parseServers(DEFAULT_SERVERS);
  if (!first) throw invalid("servers", "the list is empty; name at least one node as host:port");

  const caFile = options.ca === undefined ? (options.caFile ?? variable("RAFTQ_CA") ?? stored?.caFile) : undefined;
  const ca = loadCa(options.ca, caFile);
  const schemes = [first, ...others].map((server) => server.scheme);
  const nodes: ConnectionConfig["nodes"] = [first.node, ...others.map((server) => server.node)];
  const token = options.token ?? variable("RAFTQ_TOKEN");
  const givenFile = options.tokenFile ?? (options.token === undefined ? variable("RAFTQ_TOKEN_FILE") : undefined);
  // A worker of 0.16.0 sets only `RAFTQ_SERVER`.
  const isJobCluster = listsAll(variable("RAFTQ_JOB_SERVER") ?? variable("RAFTQ_SERVER") ?? "", nodes);
  const fallbackFile = stored?.tokenFile ?? (isJobCluster ? variable("RAFTQ_JOB_TOKEN_FILE") : undefined);
  const tokenFile = givenFile ?? (token === undefined ? fallbackFile : undefined);
  return {
    nodes,
    tls: schemes.includes("https") || (ca !== undefined && !schemes.includes("http")),
    ca,
    // The paths must survive a later `process.chdir`.
    caFile: caFile === undefined ? undefined : resolve(caFile),
    token,
    tokenFile: tokenFile === undefined ? undefined : resolve(tokenFile),
    trustsMembers: stored !== undefined && stored.hasClusterCa && caFile === stored.caFile,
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

/** Returns `undefined` if the directory is not for the named servers. */
function readDirectory(path: string, named: Server[] | undefined): StoredCredentials | undefined {
  const stored = readAddresses(join(path, "servers"));
  if (!named && stored.length === 0) {
    throw invalid("RAFTQ_CREDENTIALS", `cannot read the servers in ${path}; check the path, or run \`raftq login\``);
  }

  // The token goes neither to another cluster nor over a connection that should have TLS.
  const scheme = stored[0]?.scheme;
  const known = [...stored, ...readAddresses(join(path, "login"))].map(({ node }) => node);
  const isDowngrade = scheme !== "http" && named?.some((server) => server.scheme === "http");
  if (isDowngrade || named?.some(({ node }) => !known.includes(node))) return undefined;

  // Without `http://`, a CA turns on TLS for a cluster that had none at the login.
  const servers = named ?? stored.map(({ node }) => ({ scheme: undefined, node }));
  return {
    servers: scheme === "https" ? servers.map(({ node }) => ({ scheme, node })) : servers,
    caFile: scheme === undefined ? join(path, "ca.pem") : undefined,
    tokenFile: join(path, "token"),
    hasClusterCa: scheme === undefined && existsSync(join(path, "ca-version")),
  };
}

/** A malformed list names no node. */
function listsAll(servers: string, nodes: readonly string[]): boolean {
  try {
    return new Set(parseServers(servers).map(({ node }) => node)).isSupersetOf(new Set(nodes));
  } catch {
    return false;
  }
}

function readAddresses(path: string): Server[] {
  return existsSync(path) ? parseServers(readTextFile("RAFTQ_CREDENTIALS", path).split(/\s+/)) : [];
}

function parseServers(servers: string | readonly string[]): Server[] {
  return (typeof servers === "string" ? servers.split(",") : servers)
    .map((server) => server.trim())
    .filter((server) => server !== "")
    .map(parseServer);
}

function parseServer(server: string): Server {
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

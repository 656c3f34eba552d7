/**
 * Sends a single HTTP request.
 *
 * This module uses `node:http` because `fetch` accepts no CA, and does not report whether a failed request reached the
 * server.
 */

import http from "node:http";
import https from "node:https";
import type { Socket } from "node:net";
import { onAbort } from "../signals.js";
import { clearTimeout, setImmediate, setTimeout } from "../timers.js";
import { CaSource } from "./ca.js";
import type { ConnectionConfig } from "./config.js";
import { type Resolver, splitNode } from "./resolver.js";

/** Shorter than the idle timeout of common load balancers, which drop connections silently. */
const IDLE_SOCKET_MS = 30_000;

export interface HttpRequest {
  node: string;
  method: string;
  path: string;
  headers: http.OutgoingHttpHeaders;
  body: string | undefined;
  connectTimeoutMs: number;
  timeoutMs: number;
}

export interface HttpResponse {
  status: number;
  location: string | undefined;
  /** The `raftq-members` header. */
  members?: string | undefined;
  /** The cluster ID in the `raftq-index` header. */
  cluster?: string | undefined;
  text: string;
  /** The IP address that responded. */
  address: string | undefined;
}

export interface HttpFailure {
  failure: Error;
  /** Whether the connection was established, in which case the server might have received the request. */
  connected: boolean;
  /** Whether the client gave up waiting. */
  timedOut?: boolean;
  /** The IP address that accepted the connection, if any did. */
  address: string | undefined;
}

export class HttpClient {
  readonly #tls: boolean;
  readonly #ca: CaSource;
  readonly #agent: http.Agent;
  readonly #resolver: Resolver;

  constructor(config: ConnectionConfig, resolver: Resolver) {
    const { tls, ca } = config;
    // The number of sockets is unlimited, so that no request waits behind a long poll.
    const options = { keepAlive: true, timeout: IDLE_SOCKET_MS, autoSelectFamily: true };
    // Node.js otherwise requires a self-signed root, even if `ca` names the intermediate CA to trust.
    const trust = { allowPartialTrustChain: ca !== undefined };
    this.#resolver = resolver;
    this.#tls = tls;
    this.#ca = new CaSource(config);
    this.#agent = tls ? new https.Agent({ ...options, ...trust }) : new http.Agent(options);
  }

  send(settings: HttpRequest, signal?: AbortSignal): Promise<HttpResponse | HttpFailure> {
    return new Promise((resolve) => {
      const request = this.#createRequest(settings);
      let connected = false;
      let address: string | undefined;
      let settled = false;
      let timedOut = false;
      let timer: NodeJS.Timeout | undefined;

      const settle = (outcome: HttpResponse | HttpFailure): void => {
        settled = true;
        clearTimeout(timer);
        unsubscribe();
        resolve(outcome);
      };
      const fail = (failure: Error): void => settle({ failure, connected, timedOut, address });
      const limitTo = (ms: number): void => {
        clearTimeout(timer);
        const wasConnected = connected;
        // Timers run before I/O. After a blocked event loop, `setImmediate` lets a waiting response arrive first.
        timer = setTimeout(setImmediate, ms, () => {
          timedOut = !settled && connected === wasConnected;
          if (timedOut) request.destroy(new Error(`no response within ${ms} ms`));
        });
      };
      const markConnected = (): void => {
        connected = true;
        if (!settled) limitTo(settings.timeoutMs);
      };

      limitTo(settings.connectTimeoutMs);
      request.on("error", fail);
      request.on("socket", (socket) => {
        if (socket.connecting) {
          // With TLS, Node.js ignores the agent's `noDelay` option.
          socket.setNoDelay();
          socket.on("connectionAttemptTimeout", (silent: string) => this.#resolver.demote(settings.node, silent));
          socket.once("connect", () => (address = socket.remoteAddress));
          socket.once(this.#tls ? "secureConnect" : "connect", markConnected);
        } else if (!socket.destroyed) {
          address = socket.remoteAddress;
          markConnected();
        }
      });

      request.on("response", (response) => {
        const chunks: Buffer[] = [];
        response.on("data", (chunk: Buffer) => chunks.push(chunk));
        response.on("error", fail);
        response.on("end", () => settle(toHttpResponse(response, chunks, address)));
      });

      const unsubscribe = onAbort(signal, () => request.destroy(new Error("the call was aborted")));
      request.end(settings.body);
    });
  }

  /** Sends the next request for `node` to another address of its name, if the name has several. */
  avoid(node: string, address: string | undefined): void {
    if (address === undefined || this.#resolver.countAddresses(node) === 1) return;
    this.#resolver.demote(node, address);
    const { port } = splitNode(node);
    const idle: Socket[] = Object.values(this.#agent.freeSockets).flatMap((sockets) => sockets ?? []);
    for (const socket of idle) if (socket.remoteAddress === address && socket.remotePort === port) socket.destroy();
  }

  close(): void {
    this.#agent.destroy();
  }

  #createRequest({ node, method, path, headers }: HttpRequest): http.ClientRequest {
    const { host, port } = splitNode(node);
    const options = { host, port, agent: this.#agent, lookup: this.#resolver.lookupFor(node), method, path, headers };
    // The agent keeps separate connections for each value of `ca`.
    return this.#tls ? https.request({ ca: this.#ca.current(), ...options }) : http.request(options);
  }
}

function toHttpResponse(response: http.IncomingMessage, chunks: Buffer[], address: string | undefined): HttpResponse {
  const text = Buffer.concat(chunks).toString();
  const members = response.headers["raftq-members"]?.toString();
  const cluster = response.headers["raftq-index"]?.toString().split(".")[0];
  const { location } = response.headers;
  return { status: response.statusCode ?? 0, location, members, cluster, text, address };
}

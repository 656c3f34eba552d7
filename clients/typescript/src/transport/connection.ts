/** Sends calls to a cluster: finds the leader, and retries each write with the same idempotency key. */

import type { OutgoingHttpHeaders } from "node:http";
import { OutcomeUnknownError, RaftqError } from "../errors.js";
import { pause } from "../signals.js";
import { monotonicNow } from "../timers.js";
import type { Call, Outage, Transport } from "./call.js";
import { classify, isStoredError, outageCauseOf, type Verdict } from "./classify.js";
import { ClusterGuard } from "./cluster-guard.js";
import { type ConnectionConfig, parseMembers } from "./config.js";
import { HttpClient, type HttpFailure, type HttpResponse } from "./http.js";
import { KeyPool } from "./keys.js";
import { Resolver } from "./resolver.js";
import { type Route, Router } from "./router.js";
import { TokenSource } from "./token.js";

export const FIRST_TRY_MS = 1_500;
const MAX_TRY_MS = 120_000;
/** A shorter try would mostly time out, and turn a clear error into an unknown outcome. */
export const MIN_TRY_MS = 50;
/** The time for the server's own timeout response to arrive. */
const RESPONSE_SLACK_MS = 300;
const MIN_BACKOFF_MS = 15;
const MAX_BACKOFF_MS = 400;
const MAX_IMMEDIATE_REDIRECTS = 3;

export class Connection implements Transport {
  hasConnected = false;
  outage: Outage | undefined;
  members: readonly string[] = [];
  #membersHeader: string | undefined;
  #contactAt = 0;
  readonly #nodes: readonly string[];
  readonly #usesTls: boolean;
  readonly #resolver = new Resolver();
  readonly #http: HttpClient;
  readonly #router: Router;
  readonly #guard: ClusterGuard;
  readonly #token: TokenSource;
  readonly #keys = new KeyPool();

  constructor(config: ConnectionConfig) {
    this.#token = new TokenSource(config);
    this.#http = new HttpClient(config, this.#resolver);
    this.#nodes = config.nodes;
    this.#usesTls = config.tls;
    this.#router = new Router(config.nodes);
    this.#guard = new ClusterGuard(config);
  }

  get cluster(): string | undefined {
    return this.#guard.cluster;
  }

  async send(call: Call, deadline: number, signal?: AbortSignal): Promise<unknown> {
    if (call.isWrite) call.key ??= this.#keys.take();
    call.expired = false;
    let tryMs = call.settings.firstTryMs ?? FIRST_TRY_MS;
    let backoffMs = MIN_BACKOFF_MS;
    let redirects = 0;
    let bestError: RaftqError | undefined;
    const foreignResponses = new Map<string, number>();

    for (;;) {
      signal?.throwIfAborted();
      const route = this.#router.current();
      const startedAt = monotonicNow();
      const limitMs = Math.ceil(Math.max(MIN_TRY_MS, Math.min(tryMs, deadline - startedAt)));
      const outcome = await this.#try(call, route, limitMs, signal);
      const verdict = classify(call, route.node, outcome);

      this.hasConnected ||= verdict.type !== "unreachable";
      if (!signal?.aborted) this.#trackContact(verdict, startedAt + (call.settings.waitMs ?? 0));
      if ("members" in outcome) this.#readMembers(outcome.members);
      if (verdict.type === "success") {
        this.#router.reportSuccess(route);
        this.#recycleKey(call);
        return verdict.body;
      }

      // One impatient caller does not put the node at fault. But if all callers are impatient, no try ever times out.
      const expectedAt = startedAt + (call.settings.waitMs ?? 0);
      if (signal?.aborted && this.#router.reportAbort(route, expectedAt))
        this.#reroute(route, verdict, outcome.address);
      signal?.throwIfAborted();

      if (call.isWrite && "maybeApplied" in verdict && verdict.maybeApplied) {
        call.uncertain = true;
        call.doubt ??= verdict.error;
      }
      if (verdict.type === "final") throw this.#finalError(call, this.#withAdvice(verdict.error));

      this.#reroute(route, verdict, outcome.address);
      if (verdict.type === "foreign") {
        foreignResponses.set(route.node, (foreignResponses.get(route.node) ?? 0) + 1);
        if (this.#coversEveryAddress(foreignResponses)) throw this.#finalError(call, verdict.error);
      }
      if (!bestError || rank(verdict.error) >= rank(bestError)) bestError = verdict.error;

      // Time spent in a long poll does not count toward the deadline.
      const elapsedMs = monotonicNow() - startedAt;
      deadline += Math.min(elapsedMs, call.settings.waitMs ?? 0);
      // Only a slow try raises the limit. After a few quick failures, a frozen node would otherwise get the whole deadline.
      if (elapsedMs >= limitMs * 0.9) tryMs = Math.min(tryMs * 2, MAX_TRY_MS);

      redirects = verdict.type === "redirect" ? redirects + 1 : 0;
      if (redirects === 0 || redirects > MAX_IMMEDIATE_REDIRECTS) {
        await pause(Math.max(0, Math.min(backoffMs * (0.5 + Math.random() / 2), deadline - monotonicNow())), signal);
        backoffMs = Math.min(backoffMs * 2, MAX_BACKOFF_MS);
      }

      signal?.throwIfAborted();
      if (deadline - monotonicNow() < MIN_TRY_MS || call.isAbandoned) {
        call.expired = true;
        throw call.uncertain ? new OutcomeUnknownError(call.key ?? "", bestError, call.doubt) : bestError;
      }
    }
  }

  /** Resolves the names of all nodes now, so that a failover does not depend on a lookup. */
  prefetchAddresses(): void {
    for (const node of this.#nodes) this.#resolver.prefetch(node);
  }

  learnMembers(members: readonly string[], cluster: string | undefined): void {
    if (members.length === 0) return;
    this.#guard.adopt(cluster);
    this.members = members;
    this.#router.learn(members);
  }

  close(): void {
    this.#http.close();
  }

  async #try(
    call: Call,
    route: Route,
    limitMs: number,
    signal: AbortSignal | undefined,
  ): Promise<HttpResponse | HttpFailure> {
    const { body, parentJob, waitMs = 0 } = call.settings;
    const headers: OutgoingHttpHeaders = { "raftq-forward": route.forward ? "1" : "0", "raftq-timeout-ms": limitMs };
    const token = this.#token.current();
    if (token !== undefined) headers.authorization = `Bearer ${token}`;
    if (call.key !== undefined) headers["idempotency-key"] = call.key;
    if (parentJob !== undefined) headers["raftq-parent-job"] = parentJob;
    if (body !== undefined) {
      headers["content-type"] = "application/json";
      // Node.js would send the body of a DELETE request without a length.
      headers["content-length"] = String(Buffer.byteLength(body));
    }
    const expectedCluster = this.#guard.expectedAt(route.node);
    if (expectedCluster !== undefined) headers["raftq-min-index"] = `${expectedCluster}.0`;

    const { method, path } = call;
    const connectTimeoutMs = limitMs + RESPONSE_SLACK_MS;
    const request = {
      node: route.node,
      method,
      path,
      headers,
      body,
      connectTimeoutMs,
      timeoutMs: connectTimeoutMs + waitMs,
    };
    return this.#guard.check(await this.#http.send(request, signal), route.node, expectedCluster);
  }

  #readMembers(header: string | undefined): void {
    if (header === undefined || header === this.#membersHeader) return;
    this.#membersHeader = header;
    this.learnMembers(parseMembers(header) ?? [], this.cluster);
  }

  /** `expectedAt` is when the response was due, which for a long poll is the end of its wait. */
  #trackContact(verdict: Verdict, expectedAt: number): void {
    if (verdict.type === "redirect") return;
    const now = monotonicNow();
    const cause = outageCauseOf(verdict);
    if (!cause) this.#contactAt = now;
    const since = this.outage?.since ?? Math.max(this.#contactAt, Math.min(expectedAt, now));
    // One node that is down explains less than the certificate or the response of another.
    const previous = this.outage?.cause;
    this.outage = cause && { since, cause: previous && rank(previous) > rank(cause) ? previous : cause };
  }

  #reroute(route: Route, verdict: Verdict, address: string | undefined): void {
    if (verdict.type === "redirect") return this.#router.reportRedirect(route, verdict.leader);
    this.#http.avoid(route.node, address);
    if (verdict.type === "unreachable" || verdict.type === "foreign") this.#router.reportUnreachable(route);
    else this.#router.reportFailure(route);
  }

  /** Consecutive failures of a node rotate through the addresses of its name, so counting them is enough. */
  #coversEveryAddress(failuresByNode: Map<string, number>): boolean {
    return this.#nodes.every((node) => (failuresByNode.get(node) ?? 0) >= this.#resolver.countAddresses(node));
  }

  /** Adds the name of the missing setting. The node cannot, because the name differs between clients. */
  #withAdvice(error: RaftqError): RaftqError {
    const { code, details } = error;
    if (code === "tls_required" && !this.#usesTls) {
      const advice = "to trust the cluster's CA, set RAFTQ_CA or the caFile option to its certificate file";
      return new RaftqError(code, `${error.message}; ${advice}`, { details });
    }
    if (code === "unauthorized" && details.reason === "no_token" && this.#token.current() === undefined) {
      // The node's message is replaced, because its advice is for the CLI.
      const advice = "set RAFTQ_TOKEN_FILE or RAFTQ_TOKEN, or pass the tokenFile or token option";
      return new RaftqError(code, `this cluster requires a token; ${advice}`, { details });
    }
    return error;
  }

  #finalError(call: Call, error: RaftqError): RaftqError {
    if (call.uncertain && !isStoredError(error)) return new OutcomeUnknownError(call.key ?? "", error, call.doubt);
    this.#recycleKey(call);
    return error;
  }

  #recycleKey(call: Call): void {
    if (call.key !== undefined && call.settings.key === undefined) this.#keys.recycle(call.key);
  }
}

/** Orders errors by how much they explain: one dead node must not hide the `no_leader` response of the other nodes. */
function rank(error: RaftqError): number {
  if (error.code === "unexpected_response") return -1;
  if (error.code === "unreachable") return 0;
  return error.cause === undefined ? 2 : 1;
}

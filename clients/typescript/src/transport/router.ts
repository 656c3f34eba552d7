/** Tracks which node should receive the next request. */

import { monotonicNow } from "../timers.js";

/** How long to rely on forwarding before trying to reach the leader directly again. */
const FORWARDING_MS = 30_000;
/** How long a node can go without a successful try while callers keep aborting their calls. */
const MAX_SILENCE_MS = 1_500;

export interface Route {
  node: string;
  /** Whether a follower should forward a write instead of redirecting it. */
  forward: boolean;
  /** The node whose redirect named `node`. */
  referrer?: string;
  /** When the first aborted try since the latest success could have had a response. */
  silentSince?: number | undefined;
}

export class Router {
  readonly #configured: readonly string[];
  /** The configured nodes, and then the learned ones. */
  #nodes: readonly string[];
  #index = 0;
  #route: Route;
  #forwardUntil = 0;

  constructor(nodes: readonly [string, ...string[]]) {
    this.#configured = this.#nodes = [...new Set(nodes)];
    this.#route = { node: nodes[0], forward: false };
  }

  current(): Route {
    if (this.#route.forward && monotonicNow() > this.#forwardUntil) {
      this.#route = { node: this.#route.node, forward: false };
    }
    return this.#route;
  }

  /** Replaces the nodes that were learned before. */
  learn(members: readonly string[]): void {
    this.#nodes = [...new Set([...this.#configured, ...members])];
  }

  reportSuccess(route: Route): void {
    route.silentSince = undefined;
  }

  /** Records an aborted try whose response was expected from `expectedAt`, and returns whether the node seems frozen. */
  reportAbort(route: Route, expectedAt: number): boolean {
    route.silentSince = Math.min(route.silentSince ?? Infinity, expectedAt);
    return monotonicNow() - route.silentSince >= MAX_SILENCE_MS;
  }

  reportRedirect(from: Route, leader: string): void {
    if (from === this.#route) this.#route = { node: leader, forward: false, referrer: from.node };
  }

  /** Falls back to forwarding if a follower named the node, because the leader might be behind a load balancer. */
  reportUnreachable(route: Route): void {
    if (route !== this.#route || route.referrer === undefined) return this.reportFailure(route);
    this.#route = { node: route.referrer, forward: true };
    this.#forwardUntil = monotonicNow() + FORWARDING_MS;
  }

  /** Moves to the next node. Concurrent failures on the same route count once, so that no node is skipped. */
  reportFailure(route: Route): void {
    if (route !== this.#route) return;
    const position = this.#nodes.indexOf(route.node);
    this.#index = ((position < 0 ? this.#index : position) + 1) % this.#nodes.length;
    this.#route = { node: this.#nodes[this.#index] ?? route.node, forward: false };
  }
}

/**
 * Keeps a client with one cluster.
 *
 * An address that the cluster advertises can lead elsewhere from the client's machine, for example behind a tunnel. A
 * request to a learned address therefore names its cluster, and the nodes of any other cluster reject the request
 * before they act. Only a configured address can introduce a new cluster ID, as it does after a restore. The old nodes
 * can come back at such an address, so a client that has left a cluster restricts every request, and never returns.
 */

import type { ConnectionConfig } from "./config.js";
import type { HttpFailure, HttpResponse } from "./http.js";

/** What a node without a cluster sends in place of the cluster's ID. */
const NO_CLUSTER = "none";
const OTHER_CLUSTER = "the node does not belong to this client's cluster";
const FORMER_CLUSTER = "the node belongs to a cluster that this client has left; restart the client to return";

export class ClusterGuard {
  #cluster: string | undefined;
  /** The clusters that this client has left. */
  readonly #former = new Set<string>();
  readonly #config: ConnectionConfig;

  constructor(config: ConnectionConfig) {
    this.#config = config;
  }

  get cluster(): string | undefined {
    return this.#cluster;
  }

  /** Returns the cluster to which a request for `node` must be restricted, if any. */
  expectedAt(node: string): string | undefined {
    return this.#isConfigured(node) && this.#former.size === 0 ? undefined : this.#cluster;
  }

  /** Adopts a new cluster at a configured address, and turns the response of an unexpected cluster into a failure. */
  check(outcome: HttpResponse | HttpFailure, node: string, expected: string | undefined): HttpResponse | HttpFailure {
    if ("failure" in outcome || !outcome.cluster) return outcome;
    const { cluster, status, address } = outcome;

    // A node that a recovery has left behind still responds, but only with errors.
    if (this.#cluster === undefined || (status < 500 && this.#isConfigured(node))) this.adopt(cluster);

    const isFormer = this.#former.has(cluster);
    if (!isFormer && (expected === undefined || cluster === expected)) return outcome;

    // Unless the node has rejected the request, its ID might have changed while it was acting.
    const failure = new Error(isFormer ? FORMER_CLUSTER : OTHER_CLUSTER);
    return { failure, connected: status < 400 || status >= 500, address };
  }

  /** Moves to a cluster, unless this client has left it. */
  adopt(cluster: string | undefined): void {
    if (!cluster || cluster === NO_CLUSTER || cluster === this.#cluster || this.#former.has(cluster)) return;
    if (this.#cluster !== undefined) this.#former.add(this.#cluster);
    this.#cluster = cluster;
  }

  #isConfigured(node: string): boolean {
    return this.#config.trustsMembers === true || this.#config.nodes.includes(node);
  }
}

/**
 * Keeps a client with one cluster.
 *
 * An address that the cluster advertises can lead elsewhere from the client's machine, for example behind a tunnel. A
 * request to a learned address therefore names its cluster, and the nodes of any other cluster reject the request
 * before they act. Only a configured address can introduce a new cluster ID, as it does after a restore.
 */

import type { ConnectionConfig } from "./config.js";
import type { HttpFailure, HttpResponse } from "./http.js";

/** What a node without a cluster sends in place of the cluster's ID. */
const NO_CLUSTER = "none";

export class ClusterGuard {
  cluster: string | undefined;
  readonly #config: ConnectionConfig;

  constructor(config: ConnectionConfig) {
    this.#config = config;
  }

  /** Returns the cluster to which a request for `node` must be restricted, if any. */
  expectedAt(node: string): string | undefined {
    return this.#config.trustsMembers || this.#config.nodes.includes(node) ? undefined : this.cluster;
  }

  /** Turns another cluster's response into a failure. Without an expectation, adopts the response's cluster. */
  check(outcome: HttpResponse | HttpFailure, expected: string | undefined): HttpResponse | HttpFailure {
    if ("failure" in outcome || !outcome.cluster || outcome.cluster === expected) return outcome;
    const { cluster, status, address } = outcome;

    if (expected !== undefined) {
      // Unless the node has rejected the request, its ID might have changed while it was acting.
      const failure = new Error("the node does not belong to this client's cluster");
      return { failure, connected: status < 400 || status >= 500, address };
    }

    // A node that a recovery has left behind still responds, but only with errors.
    if (cluster !== NO_CLUSTER && (this.cluster === undefined || status < 500)) this.cluster = cluster;
    return outcome;
  }
}

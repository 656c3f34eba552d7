/**
 * Resolves hostnames, and chooses the order in which their addresses are tried.
 *
 * `dns.lookup` shares four threads with the file, crypto and zlib calls of the whole process. Without the last known
 * addresses, busy handlers could keep the lease keeper from reconnecting.
 */

import dns, { type LookupAddress } from "node:dns";
import { isIP, type LookupFunction } from "node:net";
import { pause } from "../signals.js";

/** How long a connection waits for a lookup before using the last known addresses. */
const SLOW_LOOKUP_MS = 100;
/** The options that `net.connect` uses. */
const LOOKUP_OPTIONS = { all: true, hints: process.platform === "win32" ? 0 : dns.ADDRCONFIG } as const;

export class Resolver {
  readonly #knownByHost = new Map<string, LookupAddress[]>();
  /** Concurrent connections share a lookup, so that a slow name server occupies one thread per host. */
  readonly #pendingByHost = new Map<string, Promise<LookupAddress[]>>();
  /** The addresses at which each node has failed, with the latest failure last. */
  readonly #failedByNode = new Map<string, string[]>();

  /** Returns the `lookup` option for a connection to `node`. */
  lookupFor(node: string): LookupFunction {
    return (host, { all }, callback) => {
      this.#resolve(host).then(
        (addresses) => {
          const failed = this.#failedByNode.get(node) ?? [];
          const ordered = addresses.toSorted((a, b) => failed.indexOf(a.address) - failed.indexOf(b.address));
          if (all || !ordered[0]) callback(null, ordered);
          else callback(null, ordered[0].address, ordered[0].family);
        },
        (error: Error) => callback(error, []),
      );
    };
  }

  /** Resolves the node's name in the background, so that a later connection has addresses to fall back to. */
  prefetch(node: string): void {
    const { host } = splitNode(node);
    if (!isIP(host)) this.#resolve(host).catch(() => undefined);
  }

  countAddresses(node: string): number {
    return this.#addressesOf(node).length || 1;
  }

  /** Makes `address` the last choice for `node`. */
  demote(node: string, address: string): void {
    const current = this.#addressesOf(node).map((entry) => entry.address);
    const others = this.#failedByNode.get(node)?.filter((other) => other !== address && current.includes(other));
    this.#failedByNode.set(node, [...(others ?? []), address]);
  }

  #addressesOf(node: string): LookupAddress[] {
    return this.#knownByHost.get(splitNode(node).host) ?? [];
  }

  #resolve(host: string): Promise<LookupAddress[]> {
    const pending = this.#pendingByHost.get(host);
    if (pending) return pending;

    const cached = this.#knownByHost.get(host);
    const finished = new AbortController();
    const lookup = lookUp(host)
      .then((addresses) => {
        this.#knownByHost.set(host, addresses);
        return addresses;
      })
      .finally(() => {
        this.#pendingByHost.delete(host);
        finished.abort();
      });

    const fallback = cached && pause(SLOW_LOOKUP_MS, finished.signal).then(() => this.#knownByHost.get(host) ?? cached);
    const result = fallback ? Promise.race([lookup.catch(() => cached), fallback]) : lookup;
    this.#pendingByHost.set(host, result);
    return result;
  }
}

/** Splits `host:port`, and removes the brackets of an IPv6 address. */
export function splitNode(node: string): { host: string; port: number } {
  const separator = node.lastIndexOf(":");
  return { host: node.slice(0, separator).replace(/^\[|\]$/g, ""), port: Number(node.slice(separator + 1)) };
}

function lookUp(host: string): Promise<LookupAddress[]> {
  return new Promise((resolve, reject) => {
    dns.lookup(host, LOOKUP_OPTIONS, (error, addresses) => (error ? reject(error) : resolve(addresses)));
  });
}

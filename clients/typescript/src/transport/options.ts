/** How to reach the cluster. Each option overrides its environment variable, which overrides `RAFTQ_CREDENTIALS`. */
export interface ClientOptions {
  /** Nodes as `host:port` or URLs, in an array or separated by commas. Defaults to `RAFTQ_SERVER`, then to the local cluster. */
  servers?: string | readonly string[] | undefined;
  /** The PEM text of the CAs to trust instead of the default CAs. */
  ca?: string | undefined;
  /** A file that contains `ca` and can change while the client runs. Defaults to `RAFTQ_CA`. */
  caFile?: string | undefined;
  /** Defaults to `RAFTQ_TOKEN`. */
  token?: string | undefined;
  /** A file that contains the token and can change while the client runs. Defaults to `RAFTQ_TOKEN_FILE`. */
  tokenFile?: string | undefined;
  /** How long a call keeps retrying. Defaults to 10,000. */
  timeoutMs?: number | undefined;
}

export interface CallOptions {
  /** Rejects the call with the signal's reason. A write that was already sent can still be applied. */
  signal?: AbortSignal | undefined;
}

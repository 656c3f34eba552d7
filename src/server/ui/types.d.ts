// The parts of the HTTP API that the web UI reads, and the types that its modules share. This file is not served.

type ApiStatus =
  "queued" | "delayed" | "blocked" | "reserved" | "running" | "canceling" | "buried" | "success" | "error" | "canceled";

/** The status that users see. */
type Status = "waiting" | "running" | "succeeded" | "failed" | "on-hold" | "canceled";
type StatusCounts = Record<Status, number>;

/** Query parameters, either of the page's URL or of an API request. */
type Params = Record<string, string | number | boolean | null | undefined>;
/** The parameters that select jobs in a list request or a bulk request. */
type JobSelection = Record<string, string>;

type Content = Node | string | false | null | undefined | Content[];

interface Route {
  path: string[];
  query: URLSearchParams;
}

interface View {
  node: HTMLElement;
  refresh(): Promise<void>;
  route?(route: Route): void;
  key?(event: KeyboardEvent): void;
}

interface Resources {
  cores: number | null;
  ram_mb: number | null;
  disk_mb: number | null;
}

interface Failure {
  exit_code: number | null;
  fail_reason: string | null;
  error_line?: string | null;
  signal?: number | null;
  process_started?: boolean | null;
}

interface Attempt extends Failure {
  attempt: number;
  error: string | null;
  worker: string;
  host: string | null;
  started_at: number;
  ended_at: number | null;
  wall_ms: number | null;
  peak_ram_mb: number | null;
  stdout: string | null;
  stderr: string | null;
}

interface Op {
  index: number;
  kind: string;
  status: ApiStatus;
  args?: { cwd?: string };
  /** Pairs of a job ID or `group:NAME`, and the accepted statuses. */
  depends?: [number | string, ApiStatus[]][];
  history: Attempt[];
  result: { jobs?: unknown } | null;
}

/** Why a job is not running. The other fields depend on `code`. */
interface WaitReason {
  code: string;
  message: string;
  until?: number | null;
}

type Suspension = "failed" | "on_hold" | "unschedulable";

/** The response of `GET /v1/jobs/{id}/why`. */
interface Why {
  status: ApiStatus;
  explanation: string[];
  wait_reasons: WaitReason[];
  blocked_by: { id: number }[];
  root_causes: { id: number; wait_reasons: WaitReason[] }[];
}

/** A job. A response contains only the fields that the request selected. */
interface Job extends Failure {
  id: number;
  missing?: boolean;
  name: string | null;
  queue: string;
  kind: string;
  status: ApiStatus;
  priority: number;
  groups: string[];
  limits: string[];
  needs: Resources | null;
  effective_needs: Resources;
  ops: Op[];
  attempts: number;
  retries: number;
  retries_left: number;
  worker: string | null;
  received_at: number;
  started_at: number | null;
  ended_at: number | null;
  changed_at: number;
  ready_at: number | null;
  run_ms: number | null;
  archived: boolean;
  version: number;
  blocked_by: { id: number; status: ApiStatus | null }[];
  wait_reasons: WaitReason[];
  suspended: Suspension | null;
  lease_phase: "prefetched" | "reserved" | "running" | "canceling" | null;
  failed_at: number | null;
  replaced_by: number | null;
  tenant: string | null;
  resources: Record<string, number>;
  max_fails: number | null;
  reasons: { source: string; text: string }[];
  comment: string | null;
  submitted_by: string | null;
  parent: number | null;
  unique: string | null;
  meta: unknown;
  checkpoint: unknown;
  /** In a list request with `similar`, the number of jobs that this job represents. */
  similar: number;
}

interface JobPage {
  jobs: Job[];
  next: string | null;
}

interface Queue {
  name: string;
  paused: boolean;
  counts: Partial<Record<ApiStatus, number>>;
  aside?: number;
  fair?: boolean;
  totals: { success: number; error: number; canceled: number };
  waiting_since?: number;
  ended_per_hour?: number;
}

interface QueueList {
  paused: boolean;
  queues: Queue[];
}

interface Pool {
  active: boolean;
  size: number;
  running: number;
  queues: string[];
}

interface RegisteredWorker {
  id: string;
  type: "pool" | "remote";
  paused?: boolean;
  host?: string;
  slots?: number;
  held: number;
  unhealthy?: (Pick<Attempt, "error"> & { jobs: number; job: number; reason: string; since: number }) | null;
  /** A list has one entry per device, a number is an amount, and `true` is a label. */
  named_resources?: Record<string, number[] | number | true>;
  resources: Resources | null;
  last_seen_at: number;
  expires_in_ms: number | null;
  metadata?: { queues?: unknown; heartbeat_ms?: number };
}

interface Group {
  name: string;
  counts: Record<Exclude<Status, "on-hold"> | "on_hold", number>;
  eta_ms: number | null;
  last_finished_at: number | null;
  settled: boolean;
}

interface FailureGroup extends Pick<Failure, "exit_code" | "fail_reason" | "error_line"> {
  count: number;
  blocks: number;
  queues: string[];
  example: number;
  last_at: number;
  select: { status: string; filter: string };
}

interface HealthProblem {
  level?: "critical" | "warning";
  code: string;
  text: string;
  href?: string;
  queue?: string;
  node?: number;
  job?: number;
  others?: boolean;
}

interface StatsHistory {
  since: number | null;
  step_ms: number;
  at: number[];
  submitted: number[];
  succeeded: number[];
  failed: number[];
  waiting: number[];
  oldest_ms: number[];
  last_job: number[];
}

// Generated from src/api/openapi.json by scripts/dev/generate-typescript. Do not edit.

export type Alive = {
  ok: boolean;
};

export type Archive = {
  age_s?: number | "all";
  all?: boolean;
  limit?: number;
  after?: string;
};

export type ArchiveAnswer = {
  archived: number;
  left: number;
  next: string | null;
};

export type Attempt = {
  attempt: number;
  lease: number | null;
  worker: string | null;
  host: string | null;
  pid: number | null;
  started_at: number | null;
  ended_at: number | null;
  exit_code: number | null;
  fail_reason: string | null;
  error: string | null;
  wall_ms: number | null;
  cpu_ms: number | null;
  peak_ram_mb: number | null;
  stdout: string | null;
  stderr: string | null;
  shell: string | null;
  signal?: number | null;
  process_started?: boolean | null;
};

export type Auth = {
  mode: AuthMode;
  you: TokenUser | null;
  refused: RefusedRequests[] | null;
  reachable?: string | null;
};

export type AuthMode = "off" | "observe" | "require";

export type Backoff = {
  base_ms?: number;
  cap_ms?: number;
};

export type Backup = {
  cluster: string;
  index: number;
  taken_at: number;
  live_jobs: number;
  ended_jobs: number;
  archived_jobs: number;
  last_job: number;
  drained: boolean;
  bytes: number;
};

export type Batch = {
  jobs: Spec[];
  atomic?: boolean;
  environment?: Record<string, string>;
  once?: boolean;
  earlier?: number;
  on_conflict?: OnConflict;
};

export type Blocker = {
  id: number;
  status: Status | null;
};

export type Body = string | {
  base64: string;
};

export type Bulk = {
  do: BulkVerb | Verb;
  select: Selection;
  limit?: number;
  after?: string;
  dry_run?: boolean;
  kill?: boolean;
  after_op?: boolean;
  reason?: Text;
  priority?: Priority;
};

export type BulkAnswer = {
  matched: number;
  changed: number;
  unchanged: number;
  refused: number;
  refusals: Refusal[];
  next: string | null;
  results?: Record<string, unknown>[];
  skipped_on_hold?: number;
  dependents?: number[];
};

export type BulkVerb = "cancel" | "kick" | "bury" | "priority" | "archive" | "delete" | "retry" | "hold" | "unhold";

export type Bury = {
  reason?: Text;
};

export type Cancel = {
  kill?: boolean;
  after_op?: boolean;
  reason?: Text;
};

export type ChangedAuth = {
  mode: AuthMode;
};

export type ChangedPolicy = {
  live_jobs_max?: number;
  archive_after_ms?: number | null;
  delete_after_ms?: number | null;
  pool_timeout_ms?: number;
  bury_impossible?: boolean;
  on_failure_run?: string | null;
  notice?: {
    code: string;
    message: string;
  };
};

export type Claim = {
  worker: Claimer;
  queues?: QueueName[];
  any_state?: boolean;
  ids?: number[];
  kinds?: string[];
  resource_groups?: string[];
  max?: number;
  prefetch?: number;
  wait_ms?: number;
  lease_ms?: number;
  start?: boolean;
  free?: Free;
  named_resources?: NamedResources;
  largest_first?: boolean;
};

export type ClaimAnswer = {
  jobs: Grant[];
};

export type Claimer = {
  id: Name;
  host?: string;
  pid?: number;
};

export type Cluster = {
  cluster: string | null;
  id: number;
  role: "leader" | "follower" | "candidate" | "learner" | "pristine" | "stopped";
  term: number;
  leader: Leader | null;
  problem: string | null;
  remarks: string[];
  local_users?: string | null;
  notes?: SecurityNote[];
  applied: number;
  committed: number;
  hash: StateHash;
  mark: StateHash | null;
  rows?: RowsHash | null;
  insecure: string | null;
  tls: Tls | null;
  auth: AuthMode;
  open: string | null;
  feature_level: number;
  feature_level_known: number;
  feature_level_hold: LevelHold | null;
  space: "plenty" | "low" | "full" | null;
  change: VoterChange | null;
  members: Member[];
  clock_problem: string | null;
  pool: Pool;
  version: string;
};

export type ConfirmedBackup = {
  confirmed_at: number;
};

export type Consistency = "linearizable" | "local";

export type Counts = Record<string, number>;

export type DelayLimit = {
  name?: string;
  delay_ms: number;
};

export type Demand = {
  queue?: string;
  limits?: string[];
  needs?: Needs;
  jobs?: number;
  work_s?: number;
  resources?: Resources;
};

export type DemandList = {
  demand: Demand[];
  busy_workers?: string[];
};

export type Depends = [number | string, ("success" | "error" | "canceled")[]?];

export type Drain = {
  drained: boolean;
  reason: string | null;
  by: string | null;
  since: number | null;
};

export type Edit = {
  version?: number;
  queue?: QueueName | null;
  name?: Name | null;
  groups?: Name[] | null;
  resource_group?: Name | null;
  priority?: Priority | null;
  unique?: Name | null;
  limits?: string[] | null;
  needs?: EditNeeds | null;
  needs_override?: NeedsOverride | null;
  lease_ms?: number | null;
  on_failure?: OnFailure | null;
  on_failure_run?: Text | null;
  rerun_on_loss?: boolean | null;
  retries?: number | null;
  lost_limit?: number | null;
  backoff?: EditBackoff | null;
  no_retry_after_ms?: number | null;
  delay_ms?: number | null;
  run_at_ms?: number | null;
  meta?: Record<string, unknown> | null;
  comment?: Text | null;
  reason?: Text | null;
  keep_output?: boolean | null;
  ops?: Op[] | null;
  kind?: Name | null;
  args?: unknown;
  body?: Body | null;
  depends?: Depends[] | null;
  argv?: string[] | null;
  shell?: string | null;
  cwd?: string | null;
  env?: Record<string, string | null> | null;
  stdin_file?: string | null;
  stdout_file?: string | null;
  stderr_file?: string | null;
  timeout_s?: number | null;
  max_ram_mb?: number | null;
  env_file?: string | null;
  run_as?: string | null;
  sleep?: number | null;
  tenant?: Name | null;
  max_fails?: number | null;
  resources?: Record<string, number | null> | null;
};

export type EditBackoff = {
  base_ms?: number | null;
  cap_ms?: number | null;
};

export type EditNeeds = {
  cores?: number | null;
  ram_mb?: number | null;
  disk_mb?: number | null;
  time_s?: number | null;
};

export type EditToken = {
  name?: string;
  roles?: Role[];
  queues?: string[];
  run_as?: string | null;
};

export type EnteredWorker = {
  id: string;
};

export type Error = {
  error: ErrorBody;
};

export type ErrorBody = {
  code: string;
  message: string;
  details: ErrorDetails;
};

export type ErrorDetails = {
  field?: string;
  id?: number;
  name?: string;
  status?: Status;
  owner?: string | null;
  why?: string;
  by?: string | number;
  reason?: string | null;
  since?: number;
  limit?: number;
  oldest?: string | number;
  problem?: string;
  leader?: Leader;
  peer?: string;
  nodes?: FullDisk[];
  op?: number;
  attempt?: number;
  lease?: number;
  total?: number | null;
  next?: number | null;
  output_mb?: number;
  held?: number;
  wait_ms?: number;
};

export type Event = {
  job?: number;
  was?: Status;
  status?: Status;
  schedule?: string;
  slot?: Slot;
  at: number;
};

export type Evict = {
  force?: boolean;
};

export type Evicted = {
  id: string;
  removed: boolean;
  lost: number[];
};

export type FailureGroup = {
  count: number;
  status: "buried" | "error";
  fail_reason: string;
  exit_code: number | null;
  signal?: string;
  error_line: string | null;
  queues: string[];
  example: number;
  first_at: number;
  last_at: number;
  select: {
    status: string;
    filter: string;
  };
  blocks?: number;
  signal_number?: number;
};

export type Failures = {
  after: string | null;
  groups: FailureGroup[];
};

export type Forgotten = {
  name: string;
  forgotten: boolean;
};

export type ForgottenToken = {
  id: TokenId;
  forgotten: true;
};

export type Formed = {
  cluster: string;
};

export type FormerMember = {
  id: number;
  api: string;
  peer: string;
};

export type Forward = "0" | "1";

export type Free = {
  cores?: number | null;
  ram_mb?: number | null;
  disk_mb?: number | null;
  time_s?: number | null;
};

export type FullDisk = {
  id: number;
  disk_free_mb: number;
  disk_low_mb: number;
};

export type Grant = {
  ok?: boolean;
  job: GrantedJob;
  op?: GrantedOp;
  lease?: number;
  lease_ms?: number;
  error?: ErrorBody;
};

export type GrantedJob = {
  id: number;
  queue?: string;
  name: string | null;
  priority?: number;
  groups: string[];
  needs?: Needs;
  meta: unknown;
  checkpoint: unknown;
  results: unknown[];
  keep_output?: boolean;
  environment?: Record<string, string>;
  resources?: Resources;
  tenant?: string;
  failures?: number;
  retries?: number;
  scheduled_at?: number;
};

export type GrantedOp = {
  index: number;
  kind: string;
  args?: unknown;
  body?: Body;
  attempts: number;
};

export type Group = {
  name: string;
  total: number;
  counts: GroupCounts;
  progress: number;
  eta_ms: number | null;
  started_at: number | null;
  last_finished_at: number | null;
  outcome: Status | null;
  settled: boolean;
};

export type GroupCounts = {
  waiting: number;
  running: number;
  succeeded: number;
  failed: number;
  on_hold: number;
  canceled: number;
};

export type GroupList = {
  groups: Group[];
  next: string | null;
};

export type Health = {
  level: "ok" | "warning" | "critical";
  text: string;
  problems: Problem[];
  notes?: SecurityNote[];
  members: Member[];
};

export type History = {
  since: number | null;
  step_ms: number;
  at: number[];
  submitted: number[];
  succeeded: number[];
  failed: number[];
  waiting: number[];
  oldest_ms: number[];
  last_job: number[];
};

export type Init = {
  insecure?: boolean;
};

export type Job = {
  id?: number;
  queue?: string;
  name?: string | null;
  status?: Status;
  kind?: string;
  priority?: number;
  groups?: string[];
  resource_group?: string | null;
  unique?: string | null;
  limits?: string[];
  needs?: Needs | null;
  effective_needs?: Needs;
  needs_override?: NeedsOverride;
  lease_ms?: number;
  on_failure?: OnFailure;
  on_failure_run?: string | null;
  rerun_on_loss?: boolean;
  retries?: number;
  lost_limit?: number;
  backoff?: Backoff;
  no_retry_after_ms?: number | null;
  meta?: Record<string, unknown> | null;
  comment?: string | null;
  reasons?: Reason[];
  submitted_by?: string | null;
  parent?: number | null;
  keep_output?: boolean;
  ops?: JobOp[];
  attempts?: number;
  retries_left?: number;
  lost?: number;
  exit_code?: number | null;
  fail_reason?: string | null;
  error_line?: string | null;
  worker?: string | null;
  received_at?: number;
  started_at?: number | null;
  run_started_at?: number | null;
  run_ms?: number | null;
  peak_ram_mb?: number | null;
  ended_at?: number | null;
  changed_at?: number;
  archived?: boolean;
  version?: number;
  log_serial?: number;
  log_dropped?: number;
  progress?: unknown;
  checkpoint?: unknown;
  blocked_by?: Blocker[];
  releases?: number;
  buries?: number;
  kicks?: number;
  held_by?: string[];
  ready_at?: number | null;
  similar?: number;
  missing?: boolean;
  tenant?: string | null;
  resources?: Resources;
  max_fails?: number | null;
  wait_reasons?: WaitReason[];
  suspended?: Suspension | null;
  failed_at?: number | null;
  replaced_by?: number | null;
  lease_phase?: LeasePhase | null;
  signal?: number | null;
  process_started?: boolean | null;
};

export type JobAnswer = {
  job: JobBrief;
  changed: boolean;
  dependents?: number[];
};

export type JobBrief = {
  id: number;
  status: Status;
  version: number;
};

export type JobList = {
  jobs: Job[];
  next: string | null;
};

export type JobOp = {
  index: number;
  kind: string;
  args?: unknown;
  body?: Body;
  depends?: Depends[];
  priority: number;
  status: Status;
  result: unknown;
  attempts: number;
  retries_left: number;
  lost: number;
  started_at: number | null;
  exec_at: number | null;
  ended_at: number | null;
  lease?: number;
  worker?: string;
  host?: string | null;
  pid?: number | null;
  heard_at?: number;
  history: Attempt[];
  signal?: number | null;
  process_started?: boolean | null;
};

export type Kept = {
  next: number;
};

export type Leader = {
  id: number;
  api: string;
};

export type Learned = {
  ram_mb: number;
  time_s: number;
  runs: number;
};

export type LeaseItem = {
  job: number;
  lease: number;
  do: "start" | "touch" | "finish" | "release" | "bury";
  host?: string;
  pid?: number;
  log?: LogEntry[];
  log_seq?: number;
  progress?: unknown;
  checkpoint?: unknown;
  output?: string | {
    stdout?: string;
    stderr?: string;
  };
  outcome?: "success" | "failure";
  result?: unknown;
  jobs?: Spec[];
  atomic_children?: boolean;
  remove?: boolean;
  priority?: Priority;
  fail_reason?: string;
  retryable?: boolean;
  delay_ms?: number;
  error?: string;
  exit_code?: number;
  stdout?: string;
  stderr?: string;
  wall_ms?: number;
  cpu_ms?: number;
  peak_ram_mb?: number;
  shell?: string;
  reason?: string;
  signal?: number;
  process_started?: boolean;
  disk_full?: boolean;
  worker_expired?: boolean;
  delay_limit?: DelayLimit;
};

export type LeasePhase = "prefetched" | "reserved" | "running" | "canceling";

export type LeaseResult = {
  ok: boolean;
  cancel?: "none" | "term" | "kill";
  lease_ms?: number;
  error?: ErrorBody;
};

export type Leases = {
  items?: LeaseItem[];
  claim?: Claim;
};

export type LeasesAnswer = {
  results: LeaseResult[];
  jobs: Grant[];
};

export type LevelHold = {
  max: number;
  nodes: number[];
  possible: number | null;
};

export type Limit = {
  name: string;
  max: number | null;
  running: number;
  rate?: string;
  blocked_until?: number;
};

export type LimitDifference = {
  name: string;
  requested: string;
  actual: string | null;
};

export type LimitList = {
  limits: Limit[];
};

export type Log = {
  log: LogLine[];
  log_serial: number;
  log_dropped: number;
};

export type LogEntry = {
  type?: string;
  text: string;
};

export type LogIn = {
  token: string;
};

export type LogLine = {
  serial: number;
  op: number;
  at: number;
  type: string;
  text: string;
};

export type Member = {
  id: number;
  api: string;
  peer: string;
  role: "voter" | "learner";
  reachable: boolean | null;
  applied: number | null;
  lag: number | null;
  disk_free_mb: number | null;
  disk_low_mb: number | null;
  clock_ahead_ms: number | null;
};

export type MemberAnswer = {
  id: number;
  output_left?: string;
};

export type Missed = "once" | "skip";

export type Name = string;

export type NamedResources = Record<string, boolean | number | number[]>;

export type Needs = {
  cores?: number;
  ram_mb?: number;
  disk_mb?: number;
  time_s?: number;
};

export type NeedsOverride = 0 | 1 | 2;

export type NewMember = {
  peer: string;
  id?: number;
  api?: string;
  promote?: boolean;
  replaces?: number;
};

export type NewToken = {
  id: TokenId;
  name: string;
  user?: string | null;
  roles: Role[];
  queues?: string[];
  speaks_for_others?: boolean;
  run_as?: string | null;
  sha256: string;
  expires_at?: number | null;
};

export type News = {
  job: Job;
  log: LogLine[];
};

export type Nothing = Record<string, never>;

export type OnConflict = "keep" | "retry_failed" | "skip_succeeded" | "add_if_failed" | "replace";

export type OnFailure = "bury" | "error";

export type Op = {
  kind?: Name;
  args?: unknown;
  body?: Body;
  priority?: Priority;
  depends?: Depends[];
  argv?: string[];
  shell?: string;
  cwd?: string;
  env?: Record<string, string>;
  stdin_file?: string;
  stdout_file?: string;
  stderr_file?: string;
  timeout_s?: number;
  max_ram_mb?: number;
  env_file?: string;
  run_as?: string;
  sleep?: number;
  seconds?: number;
};

export type Output = {
  op: number;
  attempt: number;
  lease?: number;
  complete: boolean;
  stdout: string | null;
  stderr: string | null;
  stdout_bytes?: number;
  stderr_bytes?: number;
  ram_mb?: number;
  exit_code: number | null;
};

export type Overlap = "allow" | "skip";

export type Policy = {
  live_jobs_max?: number;
  archive_after_ms?: number | null;
  delete_after_ms?: number | null;
  pool_timeout_ms?: number;
  bury_impossible?: boolean;
  on_failure_run?: string | null;
};

export type Pool = {
  active: boolean;
  size: number;
  queues: string[];
  timeout_ms: number;
  running: number;
};

export type Priority = number | string;

export type Problem = {
  level: "warning" | "critical";
  code: string;
  text: string;
  node?: number;
  queue?: string;
  job?: number;
};

export type PromotedMember = {
  id: number;
  role: string;
};

export type Queue = {
  name: string;
  paused: boolean;
  until?: number;
  counts: Counts;
  aside?: number;
  totals: Totals;
  waiting_since?: number;
  ended_per_hour?: number;
  fair?: boolean;
};

export type QueueList = {
  paused: boolean;
  until?: number;
  queues: Queue[];
  other_totals?: Totals;
};

export type QueueName = string;

export type QueuePause = {
  name: string;
  until?: number;
  paused: boolean;
  fair?: boolean;
};

export type Ready = {
  ready: boolean;
  leader: number | null;
  problem: string | null;
};

export type Reason = {
  source: string;
  text: string;
  at_ms: number;
};

export type Recover = {
  accept_data_loss?: boolean;
  after_job?: number | null;
};

export type Recovered = {
  cluster: string;
  node: number;
  index: number;
  last_job: number;
  last_lease: number;
  leases_ended: number;
  paused: boolean;
  led: boolean;
  last_write_at: number;
  former_members: FormerMember[];
};

export type Refusal = {
  id: number;
  code: string;
  message: string;
};

export type RefusedRequests = {
  request: {
    user: string;
    token?: TokenId;
    method: string;
    path: string;
    reason: string;
  };
  times: {
    count: number;
    last_at: number;
  };
};

export type RemovedMember = {
  id: number;
  removed: boolean;
  output_left?: string;
};

export type RemovedSchedule = {
  name: string;
  removed: boolean;
};

export type RemovedWorker = {
  id: string;
  removed: boolean;
};

export type Rerun = {
  depends?: Depends[];
};

export type RerunJobs = {
  ids: number[];
};

export type RerunResult = {
  of: number;
  ok: boolean;
  id?: number;
  error?: ErrorBody;
};

export type RerunResults = {
  results: RerunResult[];
};

export type Resources = Record<string, number>;

export type Restored = {
  cluster: string;
  index: number;
  last_job: number;
  last_lease: number;
  leases_ended: number;
  paused: boolean;
  led: boolean;
  backup: Backup;
};

export type RevokeToken = {
  at?: number | null;
  release?: boolean;
};

export type Role = "read" | "submit" | "work" | "operate" | "admin" | "backup";

export type RootCause = {
  id: number;
  status: Status;
  suspended: Suspension | null;
  wait_reasons: WaitReason[];
};

export type RowsHash = {
  index: number;
  slice: string;
  value: string;
};

export type RunAnswer = {
  id: number;
  existed: boolean;
};

export type Schedule = {
  name: string;
  cron?: string;
  time_zone?: string;
  every_ms?: number;
  missed: Missed;
  overlap: Overlap;
  paused: boolean;
  next_at: number | null;
  next?: number[];
  last: Slot | null;
  last_job: number | null;
  submitted: number;
  skipped: number;
  created_by: string;
  created_at: number;
  defined_at: number;
  version: number;
  notes?: string[];
  recent_jobs?: number[];
  spec?: Spec;
};

export type ScheduleEntry = {
  cron?: string;
  time_zone?: Name;
  every_ms?: number;
  missed?: Missed;
  overlap?: Overlap;
  paused?: boolean;
  if_absent?: boolean;
  spec: Spec;
};

export type ScheduleList = {
  schedules: Schedule[];
};

export type SecurityNote = {
  code: string;
  message: string;
};

export type Selection = {
  ids?: string | number | (number | string)[];
  status?: string | Status[];
  queue?: string;
  group?: string;
  name?: string;
  worker?: string;
  unique?: string;
  words?: string;
  filter?: string;
  archived?: boolean;
  unclaimed?: boolean;
};

export type Session = {
  you: TokenUser;
};

export type SetAuth = {
  mode: AuthMode;
  same_user?: boolean;
};

export type SetDrain = {
  drained: boolean;
  reason?: Text;
};

export type SetLimit = {
  max?: number | null;
  rate?: string | null;
  delay_ms?: number;
};

export type SetPool = {
  active?: boolean;
  size?: number;
  queues?: QueueName[];
};

export type SetPriority = {
  priority: Priority;
};

export type SetQueue = {
  paused?: boolean;
  for_ms?: number;
  fair?: boolean;
};

export type Slot = {
  slot_at: number;
  taken_at: number;
  outcome: "submitted" | "existed" | "overlapped" | "missed" | "refused";
  job?: number;
  error?: ErrorBody;
};

export type SnapshotAnswer = {
  index: number;
};

export type Spec = {
  queue?: QueueName;
  name?: Name;
  groups?: Name[];
  resource_group?: Name;
  priority?: Priority;
  unique?: Name;
  unique_until?: "start" | "end";
  limits?: string[];
  needs?: Needs;
  needs_override?: NeedsOverride;
  lease_ms?: number;
  on_failure?: OnFailure;
  on_failure_run?: Text;
  rerun_on_loss?: boolean;
  retries?: number;
  lost_limit?: number;
  backoff?: Backoff;
  no_retry_after_ms?: number;
  delay_ms?: number;
  run_at_ms?: number;
  meta?: Record<string, unknown>;
  comment?: Text;
  reason?: Text;
  keep_output?: boolean;
  environment?: Record<string, string>;
  as?: Name;
  ops?: Op[];
  kind?: Name;
  args?: unknown;
  body?: Body;
  depends?: Depends[];
  argv?: string[];
  shell?: string;
  cwd?: string;
  env?: Record<string, string>;
  stdin_file?: string;
  stdout_file?: string;
  stderr_file?: string;
  timeout_s?: number;
  max_ram_mb?: number;
  env_file?: string;
  run_as?: string;
  sleep?: number;
  on_conflict?: OnConflict;
  tenant?: Name;
  max_fails?: number;
  resources?: Resources;
};

export type StateHash = {
  index: number;
  value: string;
};

export type Stats = {
  live: Counts;
  live_jobs: number;
  aside?: number;
  ended: number;
  totals: {
    submitted: number;
    success: number;
    error: number;
    canceled: number;
    archived: number;
    leases: number;
  };
  rates: {
    submitted_per_s: number;
    ended_per_s: number;
  };
  etc_ms: number | null;
  learned: Record<string, Learned>;
  workers: number;
  pool_running: number;
};

export type Status = "queued" | "delayed" | "blocked" | "buried" | "reserved" | "running" | "canceling" | "success" | "error" | "canceled";

export type Submission = Spec | Batch;

export type SubmitAnswer = {
  results: SubmitResult[];
  error?: ErrorBody;
};

export type SubmitRefusal = {
  error: ErrorBody;
  results?: SubmitResult[];
};

export type SubmitResult = {
  ok: boolean;
  id?: number;
  existed?: boolean;
  differs?: string[];
  error?: ErrorBody;
  outcome?: "created" | "existing" | "retried" | "replaced";
  limit_differences?: LimitDifference[];
};

export type Suspension = "failed" | "on_hold" | "unschedulable";

export type Text = string;

export type Tls = {
  api: TlsPort;
  peer: TlsPort;
  certificates_end_at: Record<string, number>;
  certificates_end_soon?: string[];
  host_without_certificate?: string | null;
  reload_failed: boolean;
};

export type TlsPort = {
  mode: "off" | "optional" | "require";
  plain_from: string[];
};

export type Token = {
  id: TokenId;
  name: string;
  user: string;
  roles: Role[];
  queues: string[];
  speaks_for_others: boolean;
  run_as?: string;
  created_at: number;
  created_by: string;
  expires_at: number | null;
  revoked_at: number | null;
  last_used_at: number | null;
};

export type TokenId = string;

export type TokenList = {
  tokens: Token[];
};

export type TokenRef = {
  id: TokenId;
};

export type TokenUser = {
  token: TokenId;
  user: string;
  roles: Role[];
  queues?: string[];
  expires_at: number | null;
};

export type Totals = {
  success: number;
  error: number;
  canceled: number;
};

export type Transfer = {
  to?: number;
  now?: boolean;
};

export type Transferred = {
  leader: number;
  interrupted: number[];
};

export type Unchanged = {
  unchanged: true;
};

export type Unhealthy = {
  jobs: number;
  job: number;
  reason: string;
  error: string | null;
  since: number;
};

export type Verb = {
  verb: BulkVerb;
  kill?: boolean;
  after_op?: boolean;
  reason?: Text;
  priority?: Priority;
};

export type VoterChange = {
  from: number[];
  to: number[];
  waits_for: number[];
};

export type WaitAnswer = News | Unchanged;

export type WaitReason = {
  code: string;
  message: string;
  worker?: string;
  until?: number | null;
  job?: number;
  group?: string;
  limit?: string;
  max?: number;
  rate?: string | null;
  ahead?: number;
  tenant?: string | null;
  resources?: string[];
  slots?: number;
  resource?: string;
  max_fails?: number;
  status?: string;
};

export type Why = {
  id: number;
  status: Status;
  why: string[];
  blocked_by: Blocker[];
  version: number;
  ready_at: number | null;
  explanation?: string[];
  wait_reasons?: WaitReason[];
  root_causes?: RootCause[];
};

export type Worker = {
  id: string;
  kind?: string;
  host?: string;
  pid?: number;
  version?: string;
  slots?: number;
  resources: Free | null;
  metadata?: Record<string, unknown>;
  last_seen_at: number;
  expires_in_ms: number | null;
  held: number;
  trouble?: string;
  type?: "pool" | "remote";
  paused?: boolean;
  named_resources?: NamedResources;
  unhealthy?: Unhealthy | null;
};

export type WorkerEntry = {
  kind?: string;
  host?: string;
  pid?: number;
  version?: string;
  slots?: number;
  resources?: Free;
  metadata?: Record<string, unknown>;
  ttl_ms?: number;
  instance?: string | number;
  named_resources?: NamedResources;
};

export type WorkerList = {
  workers: Worker[];
};

export type WorkerPause = {
  id: string;
  paused: boolean;
};

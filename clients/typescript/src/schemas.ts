// Generated from src/api/openapi.json by scripts/dev/generate-typescript. Do not edit.

export type Activity = {
  at: number[];
  names: ActivitySeries[];
  step_ms: number;
  total: ActivitySeries;
};

export type ActivitySeries = {
  summary: ActivitySummary;
  name: string | null;
  failed_attempts: number[];
  run_ms: PercentileSeries;
  succeeded: number[];
  wait_ms: PercentileSeries;
};

export type ActivitySummary = {
  failed_attempts: number;
  run_ms: Percentiles;
  succeeded: number;
  wait_ms: Percentiles;
};

export type AdvanceClock = {
  advance_ms: number;
};

export type Alive = {
  ok: boolean;
};

export type Archive = {
  after?: string;
  age_s?: number | "all";
  all?: boolean;
  limit?: number;
};

export type ArchiveAnswer = {
  archived: number;
  left: number;
  next: string | null;
};

export type Attempt = {
  summary?: string | null;
  attempt: number;
  cpu_ms: number | null;
  ended_at: number | null;
  error: string | null;
  exit_code: number | null;
  fail_reason: string | null;
  gpus?: string[];
  host: string | null;
  lease: number | null;
  peak_ram_mb: number | null;
  pid: number | null;
  process_started?: boolean | null;
  run?: number;
  shell: string | null;
  signal?: number | null;
  started_at: number | null;
  stderr: string | null;
  stdout: string | null;
  wall_ms: number | null;
  worker: string | null;
};

export type Auth = {
  mode: AuthMode;
  reachable?: string | null;
  refused: RefusedRequests[] | null;
  you: TokenUser | null;
};

export type AuthMode = "off" | "observe" | "require";

export type Backfill = {
  dry_run?: boolean;
  from: number;
  missing?: boolean;
  to: number;
};

export type BackfillRun = {
  id: number | null;
  existed: boolean;
  slot_at: number;
};

export type BackfillRuns = {
  runs: BackfillRun[];
};

export type Backoff = {
  base_ms?: number;
  cap_ms?: number;
};

export type Backup = {
  archived_jobs: number;
  bytes: number;
  cluster: string;
  drained: boolean;
  ended_jobs: number;
  index: number;
  last_job: number;
  live_jobs: number;
  taken_at: number;
};

export type Batch = {
  atomic?: boolean;
  directory?: string;
  earlier?: number;
  environment?: Record<string, string>;
  files?: FileRecord[];
  jobs: Spec[];
  keys?: {
    name: string;
    group: string;
  }[];
  on_conflict?: OnConflict;
  once?: boolean;
  revisions?: string[];
  table?: string;
};

export type BatchStarted = {
  name: string;
};

export type Blocker = {
  id: number;
  state?: JobState;
  status: Status | null;
};

export type Body = string | {
  base64: string;
};

export type Bulk = {
  accept_code?: boolean;
  after?: string;
  after_op?: boolean;
  do: BulkVerb | Verb;
  dry_run?: boolean;
  force?: boolean;
  from_step?: string;
  kill?: boolean;
  limit?: number;
  list_ids?: boolean;
  priority?: Priority;
  reason?: Text;
  select: Selection;
  set?: Edit;
};

export type BulkAnswer = {
  changed: number;
  continued_workflows?: number;
  dependents?: number[];
  first_rejection?: string;
  ids?: number[];
  matched: number;
  next: string | null;
  refusals: Refusal[];
  refused: number;
  rejected_ids?: number[];
  results?: Record<string, unknown>[];
  skipped_archived?: number;
  skipped_children?: number;
  skipped_finished?: number;
  skipped_is_partial?: boolean;
  skipped_on_hold?: number;
  skipped_replaced?: number;
  skipped_scheduled?: number;
  unchanged: number;
  would_change?: number;
  would_refuse?: number;
};

export type BulkVerb = "cancel" | "kick" | "priority" | "archive" | "delete" | "retry" | "hold" | "unhold" | "edit";

export type Bury = {
  reason?: Text;
};

export type CaAdoption = {
  api_certificate: string;
  api_key: string;
  lifetime_s: number;
  peer_certificate: string;
  peer_key: string;
};

export type CaProgress = {
  ca: string;
  departed_workers?: string[];
  done: boolean;
  waiting_for_nodes: number[];
  waiting_for_workers: string[];
};

export type CaRotation = {
  force?: boolean;
  until: "prepared" | "finished";
};

export type Cancel = {
  after_op?: boolean;
  force?: boolean;
  kill?: boolean;
  reason?: Text;
};

export type ChangedAuth = {
  mode: AuthMode;
};

export type ChangedPolicy = {
  archive_after_ms?: number | null;
  bury_impossible?: boolean;
  delete_after_ms?: number | null;
  limit_delay_max_ms?: number;
  live_jobs_max?: number;
  notice?: {
    code: string;
    message: string;
  };
  on_failure_run?: string | null;
  pool_timeout_ms?: number;
};

export type ChildSummary = {
  summary?: string;
  id: number;
  name: string | null;
  error: string | null;
  fail_reason: string | null;
  result_preview: string | null;
  run_ms: number | null;
  state?: JobState;
  status: Status | null;
  suspended: Suspension | null;
};

export type ChunkUploadRequest = {
  chunks: UploadedChunk[];
};

export type ChunkUploadResponse = {
  next: (number | null)[];
};

export type Claim = {
  any_state?: boolean;
  free?: Free;
  gpu_ids?: string[];
  gpu_jobs_only?: boolean;
  ids?: number[];
  kinds?: string[];
  largest_first?: boolean;
  lease_ms?: number;
  max?: number;
  named_resources?: NamedResources;
  prefetch?: number;
  queues?: QueueName[];
  resource_groups?: string[];
  start?: boolean;
  start_rerunnable?: boolean;
  step_outcomes?: boolean;
  steps?: boolean;
  undo?: boolean;
  wait_ms?: number;
  worker: Claimer;
};

export type ClaimAnswer = {
  jobs: Grant[];
  waited_ms?: number;
};

export type Claimer = {
  id: Name;
  host?: string;
  instance?: number;
  pid?: number;
};

export type Cluster = {
  id: number;
  applied: number;
  auth: AuthMode;
  change: VoterChange | null;
  clock_problem: string | null;
  cluster: string | null;
  committed: number;
  feature_level: number;
  feature_level_hold: LevelHold | null;
  feature_level_known: number;
  hash: StateHash;
  insecure: string | null;
  leader: Leader | null;
  local_users?: string | null;
  mark: StateHash | null;
  members: Member[];
  notes?: SecurityNote[];
  open: string | null;
  pool: Pool;
  problem: string | null;
  remarks: string[];
  role: "leader" | "follower" | "candidate" | "learner" | "pristine" | "stopped";
  rows?: RowsHash | null;
  space: "plenty" | "low" | "full" | null;
  term: number;
  tls: Tls | null;
  version: string;
};

export type ClusterTrust = {
  ca: string;
  ca_version: number;
  check_after_ms: number;
  renew_token: boolean;
  servers: string[];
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

export type Delete = {
  force?: boolean;
};

export type Demand = {
  jobs?: number;
  limits?: string[];
  needs?: Needs;
  queue?: string;
  resources?: Resources;
  work_s?: number;
};

export type DemandList = {
  busy_workers?: string[];
  demand: Demand[];
  next?: string;
  workers_needed?: number;
};

export type DependentWork = {
  is_partial: boolean;
  job_count: number;
  jobs: number[];
  schedules: string[];
};

export type Depends = [number | string, ("succeeded" | "failed" | "canceled" | "success" | "error")[]?];

export type Deploy = {
  dry_run?: boolean;
  limits?: Record<string, string | number | (string | number)[]>;
  prune?: boolean;
  queues?: Record<string, SetQueue>;
  schedules?: Record<string, ScheduleEntry>;
};

export type DeployAction = "create" | "update" | "unchanged" | "remove" | "obsolete";

export type DeployChange = {
  name: string;
  type: DeployedType;
  action: DeployAction;
};

export type Deployed = {
  changes: DeployChange[];
};

export type DeployedType = "schedule" | "limit" | "queue";

export type Divergence = {
  message: string;
  steps?: string[];
};

export type Drain = {
  by: string | null;
  drained: boolean;
  reason: string | null;
  since: number | null;
};

export type Edit = {
  name?: Name | null;
  args?: unknown;
  argv?: string[] | null;
  backoff?: EditBackoff | null;
  body?: Body | null;
  comment?: Text | null;
  credential?: boolean | null;
  cwd?: string | null;
  delay_ms?: number | null;
  depends?: Depends[] | null;
  env?: Record<string, string | null> | null;
  env_file?: string | null;
  expire_ms?: number | null;
  from_step?: string;
  grace_s?: number | null;
  groups?: Name[] | null;
  index?: number | null;
  keep_output?: boolean | null;
  keep_steps?: boolean;
  kind?: Name | null;
  later_expire_ms?: (number | null)[] | null;
  lease_ms?: number | null;
  limits?: string[] | null;
  lost_limit?: number | null;
  max_fails?: number | null;
  max_ram_mb?: number | null;
  meta?: Record<string, unknown> | null;
  needs?: EditNeeds | null;
  needs_override?: NeedsOverride | null;
  no_retry_after_ms?: number | null;
  on_failure?: OnFailure | null;
  on_failure_job?: Record<string, unknown> | null;
  on_failure_run?: Text | null;
  ops?: Op[] | null;
  params?: Record<string, unknown> | null;
  priority?: Priority | null;
  queue?: QueueName | null;
  reason?: Text | null;
  rerun_on_loss?: boolean | null;
  resource_group?: Name | null;
  resources?: Record<string, number | null> | null;
  retries?: number | null;
  run_as?: string | null;
  run_at_ms?: number | null;
  shell?: string | null;
  sleep?: number | null;
  stderr_file?: string | null;
  stdin_file?: string | null;
  stdout_file?: string | null;
  tenant?: Name | null;
  timeout_s?: number | null;
  unique?: Name | null;
  version?: number;
};

export type EditBackoff = {
  base_ms?: number | null;
  cap_ms?: number | null;
};

export type EditNeeds = {
  cores?: number | null;
  disk_mb?: number | null;
  ram_mb?: number | null;
  time_s?: number | null;
};

export type EditToken = {
  name?: string;
  queues?: string[];
  roles?: Role[];
  run_as?: string | null;
  tenant?: string | null;
};

export type EnteredWorker = {
  id: string;
};

export type Error = {
  error: ErrorBody;
};

export type ErrorBody = {
  code: string;
  details: ErrorDetails;
  message: string;
};

export type ErrorDetails = {
  id?: number;
  name?: string;
  attempt?: number;
  by?: string | number;
  cause?: string;
  cycle?: string[];
  feature?: string;
  field?: string;
  grace_ms?: number;
  held?: number;
  interrupted?: number[];
  kind?: string;
  leader?: Leader;
  lease?: number;
  leaving?: number;
  limit?: number;
  max?: number;
  min?: number;
  next?: number | null;
  nodes?: FullDisk[];
  oldest?: string | number;
  op?: number;
  outcome?: string;
  output_mb?: number;
  owner?: string | null;
  peer?: string;
  position?: number;
  problem?: string;
  reason?: string | null;
  required?: string[];
  since?: number;
  state?: JobState;
  status?: Status;
  total?: number | null;
  version?: number;
  wait_ms?: number;
  why?: string;
};

export type Event = {
  at: number;
  job?: number;
  schedule?: string;
  slot?: Slot;
  state?: JobState;
  status?: Status;
  was?: Status;
};

export type Evict = {
  force?: boolean;
  instance?: number;
};

export type Evicted = {
  id: string;
  lost: number[];
  removed: boolean;
};

export type ExistingJob = {
  id: number;
  name: string | null;
  awaits_own_group: boolean;
  environment: string | null;
  groups: string[];
  index: number | null;
  key: string | null;
  of_earlier_run: boolean;
  owned: number;
  owned_running: number;
  params?: unknown;
  running: boolean;
  sender: number | null;
  unique: string | null;
  unsuccessful: boolean;
};

export type FailureGroup = {
  blocks?: number;
  common_text?: string;
  count: number;
  error_line: string | null;
  example: number;
  exit_code: number | null;
  fail_reason: string;
  first_at: number;
  last_at: number;
  queues: string[];
  select: {
    name?: string;
    filter: string;
    group?: string;
    index?: string;
    queue?: string;
    state?: string;
    status: string;
    tenant?: string;
    words?: string;
  };
  signal?: string;
  signal_number?: number;
  state?: JobState;
  status: "buried" | "error" | "delayed";
  variants?: FailureVariant[];
};

export type FailureVariant = {
  count: number;
  filter: string;
  text: string;
};

export type Failures = {
  after: string | null;
  blocks_capped?: boolean;
  groups: FailureGroup[];
  omitted_groups?: number;
};

export type FileRecord = {
  incomplete_job?: number;
  inputs?: InputVersion[];
  outputs?: string[];
};

export type FinalRun = {
  error: string;
  reason: string;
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
  disk_mb?: number | null;
  ram_mb?: number | null;
  time_s?: number | null;
};

export type FullDisk = {
  id: number;
  disk_free_mb: number;
  disk_low_mb: number;
};

export type Gpu = {
  id: string;
  jobs: number[];
  paused: boolean;
  suspected_failures: number;
};

export type Grant = {
  error?: ErrorBody;
  job: GrantedJob;
  lease?: number;
  lease_ms?: number;
  needs_credential?: boolean;
  ok?: boolean;
  op?: GrantedOp;
  replay?: {
    backoffs?: {
      name: string;
      failures: number;
      wait_ms: number;
    }[];
    emitted?: number;
    inherits?: boolean;
    interrupted?: string[];
    last_place?: number;
    places?: boolean;
    received?: number;
    started?: string[];
    undoing?: boolean;
    unread?: string[];
  };
  schedule?: string;
  started?: boolean;
};

export type GrantedJob = {
  id: number;
  name: string | null;
  checkpoint: unknown;
  environment?: Record<string, string>;
  failures?: number;
  final_run?: FinalRun;
  gpus?: string[];
  grace_ms?: number;
  groups: string[];
  keep_output?: boolean;
  last_attempt?: boolean;
  meta: unknown;
  needs?: Needs;
  priority?: number;
  queue?: string;
  resources?: Resources;
  results: unknown[];
  retries?: number;
  scheduled_at?: number;
  step_outcomes?: boolean;
  steps?: StepPage;
  tenant?: string;
};

export type GrantedOp = {
  args?: unknown;
  attempts: number;
  body?: Body;
  declared_outputs?: string[];
  index: number;
  kind: string;
  replaces_stdout?: boolean;
  timeout_ms?: number;
};

export type GraphEdge = {
  accept: Status[];
  from: number;
  to: number;
};

export type GraphJob = {
  id: number;
  name: string | null;
  queue: string;
  state: JobState;
  status: Status;
  title: string;
};

export type Group = {
  name: string;
  counts: GroupCounts;
  eta_ms: number | null;
  last_finished_at: number | null;
  outcome: Status | null;
  progress: number;
  settled: boolean;
  started_at: number | null;
  states?: Counts;
  total: number;
};

export type GroupCounts = {
  canceled: number;
  failed: number;
  on_hold: number;
  running: number;
  succeeded: number;
  waiting: number;
};

export type GroupList = {
  groups: Group[];
  next: string | null;
};

export type GroupReset = {
  name: string;
};

export type Health = {
  level: "ok" | "warning" | "critical";
  members: Member[];
  notes?: SecurityNote[];
  problems: Problem[];
  text: string;
};

export type History = {
  at: number[];
  failed: number[];
  last_job: number[];
  oldest_ms: number[];
  since: number | null;
  step_ms: number;
  submitted: number[];
  succeeded: number[];
  waiting: number[];
};

export type Idle = {
  idle: boolean;
  ready: number;
  running: number;
};

export type Init = {
  insecure?: boolean;
};

export type InputVersion = {
  digest: string;
  path: string;
};

export type Job = {
  id?: number;
  name?: string | null;
  archived?: boolean;
  arguments?: Record<string, unknown>;
  attempts?: number;
  backoff?: Backoff;
  blocked_by?: Blocker[];
  buries?: number;
  changed_at?: number;
  checkpoint?: unknown;
  comment?: string | null;
  continued_as?: number;
  diverged?: boolean;
  effective_needs?: Needs;
  ended_at?: number | null;
  error_line?: string | null;
  exit_code?: number | null;
  expire_ms?: number;
  expires_at?: number;
  fail_reason?: string | null;
  failed_at?: number | null;
  failure_owner?: number;
  gpus?: string[];
  grace_s?: number | null;
  groups?: string[];
  held_by?: string[];
  index?: number | null;
  keep_output?: boolean;
  key?: string;
  kicks?: number;
  kind?: string;
  later_expire_ms?: (number | null)[];
  latest_continuation?: number;
  lease_ms?: number;
  lease_phase?: LeasePhase | null;
  limits?: string[];
  log_dropped?: number;
  log_serial?: number;
  lost?: number;
  lost_limit?: number;
  max_fails?: number | null;
  max_ram_mb?: number | null;
  meta?: Record<string, unknown> | null;
  missing?: boolean;
  needs?: Needs | null;
  needs_override?: NeedsOverride;
  no_retry_after_ms?: number | null;
  on_failure?: OnFailure;
  on_failure_run?: string | null;
  ops?: JobOp[];
  outcome?: JobOutcome;
  params?: unknown;
  parent?: number | null;
  peak_ram_mb?: number | null;
  pending_undos?: number;
  priority?: number;
  process_started?: boolean | null;
  progress?: unknown;
  queue?: string;
  ready_at?: number | null;
  reasons?: Reason[];
  received_at?: number;
  releases?: number;
  replaced_by?: number | null;
  rerun_on_loss?: boolean;
  resource_group?: string | null;
  resources?: Resources;
  retries?: number;
  retries_left?: number;
  run_ms?: number | null;
  run_started_at?: number | null;
  signal?: number | null;
  similar?: number;
  started_at?: number | null;
  state?: JobState;
  status?: Status;
  step_count?: number;
  submitted_by?: string | null;
  successor?: number;
  suspended?: Suspension | null;
  tenant?: string | null;
  timeout_s?: number | null;
  title?: string | null;
  unique?: string | null;
  version?: number;
  wait_reasons?: WaitReason[];
  worker?: string | null;
};

export type JobAnswer = {
  changed: boolean;
  dependents?: number[];
  job: JobBrief;
  latest_continuation?: number;
  state?: JobState;
  stream_after?: number;
};

export type JobBrief = {
  id: number;
  state?: JobState;
  status: Status;
  version: number;
};

export type JobGraph = {
  edges: GraphEdge[];
  jobs: GraphJob[];
  truncated: boolean;
};

export type JobList = {
  jobs: Job[];
  next: string | null;
  stuck?: StuckJob[];
};

export type JobOp = {
  args?: unknown;
  attempts: number;
  body?: Body;
  depends?: Depends[];
  ended_at: number | null;
  exec_at: number | null;
  heard_at?: number;
  history: Attempt[];
  host?: string | null;
  index: number;
  kind: string;
  lease?: number;
  lost: number;
  pid?: number | null;
  priority: number;
  process_started?: boolean | null;
  result: unknown;
  retries_left: number;
  signal?: number | null;
  started_at: number | null;
  status: Status;
  timeout_s?: number;
  worker?: string;
};

export type JobOutcome = {
  summary: string | null;
  error: string | null;
  result: unknown;
};

export type JobResult = {
  summary?: string;
  id: number;
  name?: string;
  error?: string;
  fail_reason?: string;
  group?: string;
  index?: number;
  params?: unknown;
  result?: unknown;
  state?: JobState;
  status: Status | null;
};

export type JobState = "waiting" | "scheduled" | "retrying" | "running" | "succeeded" | "failed" | "on_hold" | "canceled";

export type JoinTarget = {
  ca_sha256: string;
  servers: string[];
};

export type JoinedNode = {
  id: number;
  replaced: number | null;
  unreachable: number[];
};

export type JoiningNode = {
  id: number;
  peer: string;
  replaces?: number;
};

export type JoiningWorker = {
  host: string;
  token: TokenDigest;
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
  runs: number;
  time_s: number;
};

export type LeaseItem = {
  summary?: string;
  atomic_children?: boolean;
  cause?: ReleaseCause;
  checkpoint?: unknown;
  continue_as?: Spec;
  cpu_ms?: number;
  delay_limit?: DelayLimit;
  delay_ms?: number;
  disk_full?: boolean;
  diverged?: Divergence;
  do: "start" | "touch" | "finish" | "release" | "bury" | "record" | "suspend";
  error?: string;
  exit_code?: number;
  fail_reason?: string;
  failed_steps?: string[];
  host?: string;
  job: number;
  jobs?: Spec[];
  lease: number;
  log?: LogEntry[];
  log_seq?: number;
  outcome?: "success" | "failure";
  output?: string | {
    stderr?: string;
    stdout?: string;
  };
  peak_ram_mb?: number;
  pid?: number;
  priority?: Priority;
  process_started?: boolean;
  progress?: unknown;
  raised_by_handler?: boolean;
  reached?: number;
  reason?: string;
  receipt?: {
    backoff?: string[];
    canceled?: boolean;
    emitted?: number;
    held?: string[];
    read?: string[];
    received?: number;
    resume?: boolean;
    resume_after_ms?: number;
    retrying?: string[];
    withdrawn?: string[];
  };
  remove?: boolean;
  result?: unknown;
  resume?: boolean;
  retryable?: boolean;
  running?: RunningStepSpec[];
  shell?: string;
  signal?: number;
  since?: string;
  stderr?: string;
  stdout?: string;
  step_failed?: boolean;
  steps?: StepSpec[];
  undos?: string[];
  wall_ms?: number;
  worker_expired?: boolean;
};

export type LeasePhase = "reserved" | "running" | "canceling" | "prefetched";

export type LeaseResult = {
  cancel?: "none" | "term" | "kill";
  error?: ErrorBody;
  failures?: number;
  lease_ms?: number;
  ok: boolean;
  steps?: StepPage;
  stop?: string;
};

export type Leases = {
  claim?: Claim;
  items?: LeaseItem[];
};

export type LeasesAnswer = {
  jobs: Grant[];
  results: LeaseResult[];
};

export type LevelHold = {
  max: number;
  nodes: number[];
  possible: number | null;
};

export type Limit = {
  name: string;
  application?: string;
  blocked_until?: number;
  max: number | null;
  rate?: string;
  removed?: boolean;
  running: number;
};

export type LimitDifference = {
  name: string;
  actual: string | null;
  requested: string;
};

export type LimitList = {
  limits: Limit[];
  next?: string;
};

export type Log = {
  log: LogLine[];
  log_dropped: number;
  log_serial: number;
};

export type LogEntry = {
  type?: string;
  place?: {
    after: number;
    count?: number;
    number: number;
    uncertain?: boolean;
  };
  step?: string;
  text?: string;
  value?: unknown;
};

export type LogIn = {
  token: string;
};

export type LogLine = {
  type: string;
  at: number;
  op: number;
  serial: number;
  text: string;
};

export type Member = {
  id: number;
  api: string;
  applied: number | null;
  clock_ahead_ms: number | null;
  disk_free_mb: number | null;
  disk_low_mb: number | null;
  healthy?: boolean | null;
  lag: number | null;
  peer: string;
  reachable: boolean | null;
  role: "voter" | "learner";
};

export type MemberAnswer = {
  id: number;
  output_left?: string;
};

export type MembersReplaced = {
  replaced: number[];
};

export type Missed = "skip" | "once";

export type Name = string;

export type NamedResources = Record<string, boolean | number | number[]>;

export type Needs = {
  cores?: number;
  disk_mb?: number;
  ram_mb?: number;
  time_s?: number;
};

export type NeedsOverride = 0 | 1 | 2;

export type NewJoinToken = {
  kind: "node" | "worker";
  lifetime_ms: number;
  queues?: string[];
  token: TokenDigest;
};

export type NewMember = {
  id?: number;
  api?: string;
  peer: string;
  promote?: boolean;
  replaces?: number;
};

export type NewToken = {
  id: TokenId;
  name: string;
  expires_at?: number | null;
  queues?: string[];
  roles: Role[];
  run_as?: string | null;
  sha256: string;
  speaks_for_others?: boolean;
  user?: string | null;
};

export type News = {
  job: Job;
  log: LogLine[];
};

export type NodeEnrollment = {
  id: number;
  keyring: string;
};

export type Nothing = Record<string, never>;

export type OnConflict = "keep" | "retry_failed" | "skip_succeeded" | "add_if_failed" | "replace";

export type OnFailure = "bury" | "error";

export type Op = {
  args?: unknown;
  argv?: string[];
  body?: Body;
  credential?: boolean;
  cwd?: string;
  depends?: Depends[];
  env?: Record<string, string>;
  env_file?: string;
  kind?: Name;
  max_ram_mb?: number;
  priority?: Priority;
  run_as?: string;
  seconds?: number;
  shell?: string;
  sleep?: number;
  stderr_file?: string;
  stdin_file?: string;
  stdout_file?: string;
  timeout_s?: number;
};

export type OutboxRow = {
  error?: ErrorBody;
  job?: number;
};

export type Output = {
  attempt: number;
  complete: boolean;
  exit_code: number | null;
  lease?: number;
  op: number;
  ram_mb?: number;
  stderr: string | null;
  stderr_bytes?: number;
  stdout: string | null;
  stdout_bytes?: number;
};

export type Overlap = "allow" | "skip";

export type OwnedFiles = {
  inputs: InputVersion[];
  outputs: string[];
  written: string[];
};

export type ParsedValues = {
  count?: number;
  duration_ms?: number;
  next?: number[];
  period_ms?: number;
};

export type PauseWorker = {
  gpus?: string[];
};

export type PercentileSeries = {
  p50: (number | null)[];
  p95: (number | null)[];
  p99: (number | null)[];
};

export type Percentiles = {
  p50: number | null;
  p95: number | null;
  p99: number | null;
};

export type PlanRequest = {
  changed_groups?: string[];
  dependents_of?: number[];
  directory?: string;
  files_of?: Depends[];
  kind?: "table" | "pipeline" | "job";
  list_after?: number;
  pruned_groups?: string[];
  rows: RowVersion[];
  sought_files?: string[];
};

export type PlanResponse = {
  deleted: number;
  dependents?: ExistingJob[];
  directory?: string;
  files?: string[][];
  in_run?: boolean;
  inherited_directory?: string;
  listed?: ExistingJob[];
  members: number;
  next?: number;
  records_files?: boolean;
  records_keys?: boolean;
  reset: boolean;
  rows: RowPlan[];
};

export type Policy = {
  archive_after_ms?: number | null;
  bury_impossible?: boolean;
  delete_after_ms?: number | null;
  limit_delay_max_ms?: number;
  live_jobs_max?: number;
  on_failure_run?: string | null;
  pool_timeout_ms?: number;
};

export type PolicyPreview = {
  archive_after_ms: number | null;
  would_delete: number;
};

export type Pool = {
  active: boolean;
  queues: string[];
  running: number;
  size: number;
  timeout_ms: number;
};

export type Priority = number | string;

export type Problem = {
  code: string;
  job?: number;
  kinds?: string[];
  level: "warning" | "critical";
  node?: number;
  queue?: string;
  text: string;
};

export type PromotedMember = {
  id: number;
  role: string;
};

export type Queue = {
  name: string;
  aside?: number;
  counts: Counts;
  ended_per_hour?: number;
  fair?: boolean;
  paused: boolean;
  retention?: QueueRetention;
  states?: Counts;
  totals: Totals;
  until?: number;
  waiting_since?: number;
};

export type QueueList = {
  other_totals?: Totals;
  paused: boolean;
  queues: Queue[];
  until?: number;
};

export type QueueName = string;

export type QueuePause = {
  name: string;
  fair?: boolean;
  paused: boolean;
  retention?: QueueRetention;
  until?: number;
};

export type QueueRetention = {
  delete_after_ms: number | "never" | null;
  failed_jobs_max: number | null;
  finish_failed_after_ms: number | null;
};

export type Ready = {
  leader: number | null;
  problem: string | null;
  ready: boolean;
};

export type Reason = {
  at_ms: number;
  source: string;
  text: string;
};

export type Recover = {
  accept_data_loss?: boolean;
  after_job?: number | null;
};

export type Recovered = {
  cluster: string;
  former_members: FormerMember[];
  index: number;
  last_job: number;
  last_lease: number;
  last_write_at: number;
  leases_ended: number;
  led: boolean;
  node: number;
  paused: boolean;
};

export type Refusal = {
  id: number;
  code: string;
  message: string;
};

export type RefusedRequests = {
  request: {
    method: string;
    path: string;
    reason: string;
    token?: TokenId;
    user: string;
  };
  times: {
    count: number;
    last_at: number;
  };
};

export type RejectedRow = {
  id: string;
  error: ErrorBody;
};

export type RelayRound = {
  has_more?: boolean;
  rejected?: number;
  rows?: WaitingRow[];
  version?: number;
};

export type RelayedRound = {
  rejected: RejectedRow[];
  submitted: string[];
  version: number | null;
};

export type ReleaseCause = "unstarted" | "snoozed" | "interrupted";

export type RemovedMember = {
  id: number;
  output_left?: string;
  removed: boolean;
};

export type RemovedOutbox = {
  name: string;
};

export type RemovedSchedule = {
  name: string;
  removed: boolean;
};

export type RemovedWorker = {
  id: string;
  removed: boolean;
};

export type RenewToken = {
  id: TokenId;
  expires_at?: number | null;
  overlap_ms: number;
  sha256: string;
};

export type ReplaceMembers = {
  jobs: ReplacedMember[];
};

export type ReplacedMember = {
  new?: number;
  old: number;
};

export type Rerun = {
  depends?: Depends[];
  set?: Edit;
};

export type RerunJobs = {
  dry_run?: boolean;
  ids: number[];
};

export type RerunResult = {
  id?: number;
  error?: ErrorBody;
  of: number;
  ok: boolean;
};

export type RerunResults = {
  results: RerunResult[];
};

export type Resources = Record<string, number>;

export type Restored = {
  backup: Backup;
  cluster: string;
  index: number;
  last_job: number;
  last_lease: number;
  leases_ended: number;
  led: boolean;
  paused: boolean;
};

export type ResultPage = {
  deleted: number;
  empty_batch?: boolean;
  next: string | null;
  results: JobResult[];
  unknown_group?: boolean;
};

export type Retry = {
  accept_code?: boolean;
  from_step?: Name;
};

export type RevokeToken = {
  at?: number | null;
  hand_over_to?: TokenId;
  release?: boolean;
};

export type RevokedToken = {
  id: TokenId;
  work?: DependentWork;
};

export type Role = "read" | "submit" | "work" | "operate" | "admin" | "backup";

export type RootCause = {
  id: number;
  state?: JobState;
  status: Status;
  suspended: Suspension | null;
  wait_reasons: WaitReason[];
};

export type RowPlan = {
  id: number | null;
  action: "keep" | "retry" | "add" | "replace";
  files?: FileRecord;
  finished: boolean;
  former_groups?: string[];
  index: number | null;
  job?: ExistingJob;
  member: boolean;
  owned_files?: OwnedFiles;
  reason?: "revision" | "inputs" | "groups" | "unsuccessful";
  repeatable: boolean;
  settled?: boolean;
  succeeded?: boolean;
  unique: string;
};

export type RowVersion = {
  name?: string;
  depends?: Depends[];
  groups?: string[];
  is_outdated?: boolean;
  is_unique_key?: boolean;
  key: string;
  revision?: string;
  tenant?: string;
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

export type RunningStepSpec = {
  name: Name;
  retries?: number;
};

export type RunningStepSummary = {
  name: string;
  retries: number | null;
  started_at: number;
  status: "running" | "retrying" | "interrupted";
};

export type Schedule = {
  name: string;
  application?: string;
  created_at: number;
  created_by: string;
  cron?: string;
  defined_at: number;
  every_ms?: number;
  last: Slot | null;
  last_job: number | null;
  missed: Missed;
  next?: number[];
  next_at: number | null;
  notes?: string[];
  overlap: Overlap;
  paused: boolean;
  recent_jobs?: number[];
  runs?: {
    failed: number;
    job: number;
    jobs: number;
    reused: boolean;
    slot_at: number | null;
    state: JobState;
    submitted_at: number;
  }[];
  skipped: number;
  skipped_runs?: Slot[];
  spec?: Spec;
  submitted: number;
  time_zone?: string;
  version: number;
  whole_run?: boolean;
};

export type ScheduleEdit = {
  cron?: string;
  every_ms?: number;
  missed?: Missed;
  overlap?: Overlap;
  spec?: Edit;
  time_zone?: string;
  whole_run?: boolean;
};

export type ScheduleEntry = {
  cron?: string;
  every_ms?: number;
  if_absent?: boolean;
  missed?: Missed;
  overlap?: Overlap;
  paused?: boolean;
  spec: Spec;
  time_zone?: Name;
  unless_deployed?: boolean;
  whole_run?: boolean;
};

export type ScheduleList = {
  schedules: Schedule[];
};

export type ScheduleNames = {
  names: string[];
};

export type SecurityNote = {
  code: string;
  message: string;
};

export type SelectResponse = {
  ids: number[];
  next: string | null;
  skipped: SkippedJobs;
};

export type Selection = {
  name?: string;
  among?: string | number | (number | string)[];
  archived?: boolean;
  filter?: string;
  group?: string;
  ids?: string | number | (number | string)[];
  index?: string | number | (number | string)[];
  key?: string;
  members?: string;
  queue?: string;
  search?: string;
  state?: string | JobState[];
  status?: string | Status[];
  tenant?: string;
  unclaimed?: boolean;
  unique?: string;
  words?: string;
  worker?: string;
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
  delay_ms?: number;
  if_absent?: boolean;
  max?: number | null;
  rate?: string | null;
};

export type SetPool = {
  active?: boolean;
  queues?: QueueName[];
  size?: number;
};

export type SetPriority = {
  priority: Priority;
};

export type SetQueue = {
  delete_after_ms?: number | "never" | null;
  failed_jobs_max?: number | null;
  fair?: boolean;
  finish_failed_after_ms?: number | null;
  for_ms?: number;
  paused?: boolean;
};

export type Signal = {
  name: Name;
  key?: string;
  op?: number;
  step?: Name;
  value?: unknown;
};

export type SignaledJob = {
  id: number;
  changed: boolean;
  created: boolean;
  state?: JobState;
  stream_after?: number;
};

export type SkippedJobs = {
  archived: number;
  children: number;
  finished: number;
  is_partial: boolean;
  on_hold: number;
  replaced: number;
  scheduled: number;
  unfinished: number;
};

export type Slot = {
  error?: ErrorBody;
  job?: number;
  outcome: "submitted" | "existed" | "overlapped" | "missed" | "refused";
  slot_at: number;
  taken_at: number;
};

export type SnapshotAnswer = {
  index: number;
};

export type Spec = {
  name?: Name;
  args?: unknown;
  argv?: string[];
  as?: Name;
  backoff?: Backoff;
  body?: Body;
  comment?: Text;
  credential?: boolean;
  cwd?: string;
  delay_ms?: number;
  depends?: Depends[];
  env?: Record<string, string>;
  env_file?: string;
  environment?: Record<string, string>;
  expire_ms?: number;
  grace_s?: number;
  groups?: Name[];
  index?: number;
  keep_output?: boolean;
  kind?: Name;
  later_expire_ms?: (number | null)[];
  lease_ms?: number;
  limits?: string[];
  lost_limit?: number;
  max_fails?: number;
  max_ram_mb?: number;
  meta?: Record<string, unknown>;
  needs?: Needs;
  needs_override?: NeedsOverride;
  no_retry_after_ms?: number;
  on_conflict?: OnConflict;
  on_failure?: OnFailure;
  on_failure_job?: Record<string, unknown>;
  on_failure_run?: Text;
  ops?: Op[];
  params?: Record<string, unknown>;
  priority?: Priority;
  queue?: QueueName;
  reason?: Text;
  rerun_on_loss?: boolean;
  resource_group?: Name;
  resources?: Resources;
  retries?: number;
  run_as?: string;
  run_at_ms?: number;
  shell?: string;
  sleep?: number;
  stderr_file?: string;
  stdin_file?: string;
  stdout_file?: string;
  tenant?: Name;
  timeout_s?: number;
  unique?: Name;
  unique_until?: "start" | "end";
};

export type StartBatch = {
  only_for_run?: boolean;
};

export type StateHash = {
  index: number;
  value: string;
};

export type Stats = {
  aside?: number;
  ended: number;
  etc_ms: number | null;
  learned: Record<string, Learned>;
  live: Counts;
  live_jobs: number;
  pool_running: number;
  rates: {
    ended_per_s: number;
    submitted_per_s: number;
  };
  skipped_ms?: number;
  states?: Counts;
  totals: {
    archived: number;
    canceled: number;
    error: number;
    leases: number;
    submitted: number;
    success: number;
  };
  workers: number;
};

export type Status = "queued" | "delayed" | "blocked" | "buried" | "reserved" | "running" | "canceling" | "success" | "error" | "canceled";

export type Step = {
  name: string;
  type: StepType;
  children?: number;
  data?: unknown;
  digest?: string;
  ended_at?: number;
  error?: string;
  error_type?: string;
  op: number;
  optional?: boolean;
  order?: number;
  position?: number;
  reason?: string;
  result?: unknown;
  signal?: string;
  started_at: number;
  status: StepStatus;
  undo?: UndoStatus;
  until?: number;
};

export type StepChild = {
  summary?: string;
  id: number;
  error?: string;
  fail_reason?: string;
  index: number;
  op: number;
  result?: unknown;
  run_ms?: number;
  state?: JobState;
  status: Status | null;
  step: string;
};

export type StepPage = {
  children: StepChild[];
  contended?: boolean;
  next: string | null;
  reset?: boolean;
  scheduled_at?: number;
  steps: Step[];
  version?: string;
};

export type StepSpec = {
  name: Name;
  type: StepType;
  abandoned?: boolean;
  children?: number;
  data?: unknown;
  digest?: string;
  error?: string;
  error_type?: string;
  jobs?: Spec[];
  ms?: number;
  reason?: string;
  result?: unknown;
  signal?: string;
  timeout_ms?: number;
  wall_ms?: number;
};

export type StepStatus = "waiting" | "success" | "error" | "timeout" | "canceled" | "reopened" | "abandoned" | "started";

export type StepSummary = {
  name: string;
  type: StepType;
  children: ChildSummary[];
  counts: GroupCounts | null;
  ended_at: number | null;
  error: string | null;
  op: number;
  result_preview: string | null;
  signal: string | null;
  started_at: number;
  status: StepStatus;
  undo?: UndoStatus;
  until: number | null;
};

export type StepType = "run" | "children" | "sleep" | "signal";

export type Stop = {
  cancel: "none" | "term" | "kill";
  job: number;
  lease: number;
  stop: string;
};

export type StopList = {
  stops: Stop[];
  version: number;
};

export type StoredSignalSummary = {
  name: string;
  count: number;
};

export type StreamEvent = {
  id: number;
  type: string;
  attempt?: number;
  step?: string;
  value?: unknown;
};

export type StreamPage = {
  done: boolean;
  events: StreamEvent[];
  next: number;
  state?: JobState;
  status: Status;
  successor?: number;
};

export type StuckJob = {
  id: number;
  cause: number | null;
  message: string;
};

export type Submission = Spec | Batch;

export type SubmitAnswer = {
  error?: ErrorBody;
  failed_holders?: number[];
  results: SubmitResult[];
  warnings?: string[];
};

export type SubmitRefusal = {
  error: ErrorBody;
  results?: SubmitResult[];
};

export type SubmitResult = {
  id?: number;
  differs?: string[];
  error?: ErrorBody;
  existed?: boolean;
  limit_differences?: LimitDifference[];
  ok: boolean;
  outcome?: "created" | "existing" | "retried" | "replaced";
};

export type Suspension = "failed" | "on_hold" | "unschedulable";

export type TestClock = {
  now: number;
  skipped_ms: number;
};

export type Text = string;

export type Tls = {
  api: TlsPort;
  certificates_end_at: Record<string, number>;
  certificates_end_soon?: string[];
  host_without_certificate?: string | null;
  peer: TlsPort;
  reload_failed: boolean;
};

export type TlsPort = {
  mode: "off" | "optional" | "require";
  plain_from: string[];
};

export type Token = {
  id: TokenId;
  name: string;
  created_at: number;
  created_by: string;
  expires_at: number | null;
  last_used_at: number | null;
  purpose?: string;
  queues: string[];
  revoked_at: number | null;
  roles: Role[];
  run_as?: string;
  speaks_for_others: boolean;
  successor?: TokenId;
  tenant?: string;
  user: string;
};

export type TokenDigest = {
  id: TokenId;
  sha256: string;
};

export type TokenId = string;

export type TokenList = {
  tokens: Token[];
};

export type TokenRef = {
  id: TokenId;
};

export type TokenRenewal = {
  ca_version: number;
  token: TokenDigest;
};

export type TokenUser = {
  expires_at: number | null;
  queues?: string[];
  roles: Role[];
  token: TokenId;
  user: string;
};

export type Totals = {
  canceled: number;
  error: number;
  success: number;
};

export type Transfer = {
  now?: boolean;
  to?: number;
};

export type Transferred = {
  interrupted: number[];
  leader: number;
};

export type Unchanged = {
  unchanged: true;
};

export type UndoStatus = "pending" | "done" | "unknown";

export type Unhealthy = {
  error: string | null;
  job: number;
  jobs: number;
  reason: string;
  since: number;
};

export type UniqueSignal = {
  name: Name;
  job?: Spec;
  key?: string;
  unique: Name;
  value?: unknown;
};

export type UploadedChunk = {
  data: Body;
  from: number;
  job: number;
  lease: number;
  stderr: boolean;
};

export type Verb = {
  accept_code?: boolean;
  after_op?: boolean;
  force?: boolean;
  from_step?: string;
  kill?: boolean;
  priority?: Priority;
  reason?: Text;
  set?: Edit;
  verb: BulkVerb;
};

export type VoterChange = {
  from: number[];
  to: number[];
  waits_for: number[];
};

export type WaitAnswer = News | Unchanged;

export type WaitReason = {
  ahead?: number;
  code: string;
  group?: string;
  job?: number;
  limit?: string;
  max?: number;
  max_fails?: number;
  message: string;
  pending?: number;
  rate?: string | null;
  resource?: string;
  resources?: string[];
  signal?: string;
  slots?: number;
  status?: string;
  step?: string;
  tenant?: string | null;
  until?: number | null;
  worker?: string;
};

export type WaitingRow = {
  id: string;
  age_ms: number;
  sender?: number;
  spec: string;
};

export type Why = {
  id: number;
  blocked_by: Blocker[];
  explanation?: string[];
  ready_at: number | null;
  root_causes?: RootCause[];
  state?: JobState;
  status: Status;
  version: number;
  wait_reasons?: WaitReason[];
  why: string[];
};

export type Withdrawn = {
  withdrawn: number;
};

export type Worker = {
  id: string;
  type?: "pool" | "remote";
  abandoned_jobs?: number[];
  expires_in_ms: number | null;
  gpus?: Gpu[];
  held: number;
  host?: string;
  kind?: string;
  kinds?: string[];
  last_seen_at: number;
  metadata?: Record<string, unknown>;
  named_resources?: NamedResources;
  on_leader?: boolean;
  paused?: boolean;
  pid?: number;
  queues?: string[];
  resources: Free | null;
  silent?: boolean;
  slots?: number;
  trouble?: string;
  unhealthy?: Unhealthy | null;
  version?: string;
};

export type WorkerEntry = {
  gpu_ids?: string[];
  host?: string;
  instance?: string | number;
  kind?: string;
  kinds?: string[];
  metadata?: Record<string, unknown>;
  named_resources?: NamedResources;
  pid?: number;
  queues?: QueueName[];
  resources?: Free;
  slots?: number;
  ttl_ms?: number;
  version?: string;
};

export type WorkerList = {
  paused_workers?: string[];
  workers: Worker[];
};

export type WorkerPause = {
  id: string;
  paused: boolean;
};

export type WorkflowSummary = {
  compensating?: boolean;
  diverged?: Divergence;
  final_run?: FinalRun;
  first_undone?: string;
  omitted: number;
  pending_undos?: number;
  running?: RunningStepSummary[];
  signals?: StoredSignalSummary[];
  steps: StepSummary[];
  stored_failure?: string;
  undoing?: boolean;
};

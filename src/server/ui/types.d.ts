// The types that the web UI's modules share, and its names for the generated API types. This file is not served.

import type * as Schema from "../../../clients/typescript/src/schemas.js";

declare global {
  type JobState = Schema.JobState;
  type StateCounts = Record<JobState, number>;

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

  type Activity = Schema.Activity;
  type ActivitySeries = Activity["total"];
  type ApiStatus = Schema.Status;
  type Attempt = Schema.Attempt;
  type Group = Schema.Group;
  type GroupPage = Schema.GroupList;
  type Cluster = Schema.Cluster;
  type JobGraph = Schema.JobGraph;
  type Limit = Schema.Limit;
  type LimitList = Schema.LimitList;
  type LogResponse = Schema.Log;
  type OutputResponse = Schema.Output;
  type Pool = Schema.Pool;
  type Queue = Schema.Queue;
  type QueueList = Schema.QueueList;
  type RegisteredWorker = Schema.Worker;
  type WorkerList = Schema.WorkerList;
  type Resources = Schema.Free;
  type StatsHistory = Schema.History;
  type Workflow = Schema.WorkflowSummary & {
    diverged?: { steps: string[]; message: string } | null;
    pending_undos?: number;
    undoing?: boolean;
    first_undone?: string | null;
  };
  type Step = Schema.StepSummary & { undo?: string | null };
  type RunningStep = Schema.RunningStepSummary;
  type StepPage = Schema.StepPage;
  type StepChild = Schema.ChildSummary;
  type StreamEvent = Schema.StreamEvent;
  type StreamPage = Schema.StreamPage;
  type Suspension = Schema.Suspension;
  type WaitReason = Schema.WaitReason;
  type Why = Required<Schema.Why>;

  // These types add what the API leaves open, such as the arguments of a command.
  type Op = Omit<Schema.JobOp, "args" | "result" | "depends"> & {
    args?: { cwd?: string; shell?: string; argv?: string[] };
    result: { jobs?: unknown } | null;
    /** Pairs of a job ID or `group:NAME`, and the accepted statuses. */
    depends?: [number | string, ApiStatus[]][];
  };
  type BulkResponse = Omit<Schema.BulkAnswer, "results"> & {
    ids?: number[];
    rejected_ids?: number[];
    first_rejection?: string | null;
    results?: { id: number; changed?: boolean; error?: Schema.ErrorBody }[];
  };
  type FailureVariant = Schema.FailureVariant & { filter: string };
  type FailureGroup = Omit<Schema.FailureGroup, "variants"> & {
    blocks: number;
    state: "failed" | "retrying";
    variants?: FailureVariant[];
  };
  type FailureList = Omit<Schema.Failures, "groups"> & { groups: FailureGroup[] };

  /** A job. A response contains only the fields that the request selected. The UI adds `isReplaced`. */
  type Job = Required<Omit<Schema.Job, "ops">> & { ops: Op[]; isReplaced?: boolean };
  type JobPage = Omit<Schema.JobList, "jobs"> & { jobs: Job[] };

  /** How a job or an attempt failed. */
  type Failure = Pick<Job, "exit_code" | "fail_reason"> & Pick<Schema.Job, "error_line" | "signal" | "process_started">;

  /** A problem that the node reports, or that the UI detects itself. */
  type HealthProblem = Omit<Schema.Problem, "level"> & Partial<Schema.Problem> & { href?: string; others?: boolean };
}

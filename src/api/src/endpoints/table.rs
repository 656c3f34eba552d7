//! The operations on jobs, workers, queues and schedules. A type's name is the operation ID, and its doc comment is the operation's summary
//! and description. The `endpoints!` macro in `mod.rs` explains the syntax.

use super::{bodies, endpoints, queries};
#[cfg(test)]
use crate::openapi::operation::{Components, Operation};
use crate::{self as api, JobId};

endpoints! {
    under "/v1":

    "jobs" {
        /// Submits one or more jobs.
        ///
        /// A list returns 200 with one result per job. A single rejected job returns the status of the error.
        #[openapi(
            error("SubmitRefusal", "An error, or the rejection of a single job."),
            request_header("raftq-parent-job", "The ID of the running job that submits these jobs.")
        )]
        SubmitJobs = Post "/jobs", Submit, body: api::SubmitRequest => api::SubmitAnswer;

        /// Returns the job that a row of an outbox has become, or the row's rejection.
        ///
        /// The name is the row's UUID. The cluster knows a row while its job exists, and for at least an hour.
        ShowOutboxRow(String) = Get "/outbox/{name}", ReadJobs, query: queries::RowQuery => api::outbox::RowView;

        /// Submits the next rows of an outbox.
        ///
        /// `raftq relay` calls this route. The response describes the outbox's latest round, even if another request
        /// has made that round.
        RelayRows(String) = Post "/relays/{name}", Submit, body: api::outbox::RoundRequest
            => api::outbox::RoundResponse;

        /// Removes a retired database's outbox from the health check.
        RemoveOutbox(String) = Delete "/relays/{name}", Submit => api::outbox::RemovedOutbox;

        /// Lists jobs.
        ///
        /// All conditions must match. A page can be short or empty and still have a `next` cursor.
        ListJobs = Get "/jobs", ReadJobs, query: queries::JobListQuery
            => bodies::JobListResponse;

        /// Applies an action to many jobs.
        ///
        /// Each request changes a bounded number of jobs. Repeat the request with `after` until `next` is null. A
        /// delete without `limit` starts with the newest jobs.
        ChangeJobs = Post "/jobs/bulk", ChangeJobs, body: api::BulkRequest => api::NamedAnswer;

        /// Submits copies of several jobs in one step.
        ///
        /// Dependencies among the jobs also apply to the copies. Other dependencies are dropped.
        RerunJobs = Post "/jobs/rerun", ChangeJobs, body: api::RerunJobsRequest
            => api::RerunJobsResponse;

        /// Resolves a selection to the jobs that a command covers, and counts the matching jobs that it skips.
        ///
        /// Repeat the request with `after` until `next` is null, and add up the counts.
        #[openapi(request_header("raftq-parent-job", "The ID of the running job that sends the request."))]
        SelectJobs = Get "/selection", ReadJobs, query: super::SelectQuery => super::SelectResponse;

        /// Shows a job.
        ShowJob(JobId) = Get "/jobs/{id}", ReadJobs, query: queries::JobQuery => api::JobRecord;

        /// Edits a job that no worker holds.
        ///
        /// Objects are merged field by field, and lists are replaced. Concurrent edits do not overwrite each other.
        EditJob(JobId) = Patch "/jobs/{id}", ChangeJobs, body: bodies::EditRequest => api::JobAnswer;

        /// Deletes a job that no worker holds.
        ///
        /// Without `force`, a workflow that has pending undos is rejected with `conflict`.
        DeleteJob(JobId) = Delete "/jobs/{id}", ChangeJobs, optional_body: api::DeleteRequest => api::JobAnswer;

        /// Explains why a job is not running, or how the job finished.
        WhyJob(JobId) = Get "/jobs/{id}/why", ReadJobs => api::WhyResponse;

        /// Returns the dependency graph around a job.
        ShowGraph(JobId) = Get "/jobs/{id}/graph", ReadJobs => bodies::JobGraph;

        /// Shows the log of a job.
        ShowLog(JobId) = Get "/jobs/{id}/log", ReadJobs, query: queries::LogQuery => bodies::LogResponse;

        /// Reads the values that a job has emitted, optionally waiting for the next one.
        ///
        /// With `accept: text/event-stream`, the response is a stream of server-sent events, whose last one is `done`.
        #[openapi(request_header("last-event-id", "The same as `after`, in the form that browsers send."))]
        ReadStream(JobId) = Get "/jobs/{id}/stream", ReadJobs, query: queries::ValueStreamQuery
            => api::StreamPage;

        /// Lists the steps of a job, and their children.
        ///
        /// A page has at most about 4 MiB, but at least one entry.
        ListSteps(JobId) = Get "/jobs/{id}/steps", ReadJobs, query: queries::PageQuery => api::StepPage;

        /// Lists the steps that a replay of a job would receive.
        ///
        /// Use this route to check new code against waiting workflows, without claiming them.
        ReadHistory(JobId) = Get "/jobs/{id}/history", ReadJobs, query: queries::PageQuery => api::StepPage;

        /// Summarizes the steps of a job for people.
        ///
        /// The response lists the most relevant steps and children, and truncates their results.
        SummarizeSteps(JobId) = Get "/jobs/{id}/steps/summary", ReadJobs => api::WorkflowSummary;

        /// Lists the results of the jobs and groups that a job depends on.
        ///
        /// The results follow the order of the dependencies. A group contributes its finished and failed jobs.
        ListDependencies(JobId) = Get "/jobs/{id}/dependencies", ReadJobs, query: queries::PageQuery
            => api::ResultPage;

        /// Sends a signal to a job.
        ///
        /// The job stores the signal until a step waits for it. `changed` is false if the job already received `key`.
        SendSignal(JobId) = Post "/jobs/{id}/signals", ChangeJobs, body: api::SignalRequest
            => api::JobAnswer;

        /// Sends a signal to the unfinished job that has a unique key.
        ///
        /// If there is none, the request submits `job` under that key and signals it in one step, or fails with
        /// `not_found`.
        SignalByKey = Post "/signals", ChangeJobs, body: api::UniqueSignalRequest
            => api::UniqueSignalResponse;

        /// Returns a job's output, updated live while the job runs.
        #[openapi(reads_on_leader())]
        ShowOutput(JobId) = Get "/jobs/{id}/output", ReadJobs, query: queries::OutputQuery => bodies::OutputResponse;

        /// Downloads a job's full standard output, byte for byte.
        ///
        /// The `range` header selects a part: `bytes=0-999`, `bytes=1000-` or `bytes=-500`. Offsets refer to the
        /// original stream, even if some bytes are no longer stored.
        #[openapi(output_stream())]
        ReadStdout(JobId) = Get "/jobs/{id}/output/stdout", ReadJobs,
            query: queries::StreamQuery => bodies::TextBody;

        /// Downloads a job's full standard error, byte for byte.
        ///
        /// The `range` header selects a part: `bytes=0-999`, `bytes=1000-` or `bytes=-500`. Offsets refer to the
        /// original stream, even if some bytes are no longer stored.
        #[openapi(output_stream())]
        ReadStderr(JobId) = Get "/jobs/{id}/output/stderr", ReadJobs,
            query: queries::StreamQuery => bodies::TextBody;

        /// Waits until a job changes or finishes.
        WaitJob(JobId) = Get "/jobs/{id}/wait", ReadJobs, query: queries::WaitQuery
            => bodies::WaitResponse;

        /// Cancels a job.
        ///
        /// Canceling a running job requires `kill` or `after_op`.
        CancelJob(JobId) = Post "/jobs/{id}/cancel", ChangeJobs,
            optional_body: api::CancelRequest => api::JobAnswer;

        /// Runs a job again under the same ID.
        ///
        /// This applies to a job that has failed, was canceled, is retrying or is scheduled. A job on hold is rejected,
        /// unless the request has `from_step`.
        RetryJob(JobId) = Post "/jobs/{id}/retry", ChangeJobs, optional_body: api::RetryRequest
            => api::JobAnswer;

        /// Submits a copy of a job, regardless of the job's outcome.
        RerunJob(JobId) = Post "/jobs/{id}/rerun", ChangeJobs, optional_body: api::RerunRequest => api::SubmitResult;

        /// Hides a finished job from the default list.
        ArchiveJob(JobId) = Post "/jobs/{id}/archive", ChangeJobs, optional_body: api::Nothing
            => api::JobAnswer;

        /// Sets the priority of the job's remaining ops.
        SetPriority(JobId) = Post "/jobs/{id}/priority", ChangeJobs, body: api::PriorityRequest
            => api::JobAnswer;

        /// Puts a job on hold.
        HoldJob(JobId) = Post "/jobs/{id}/hold", ChangeJobs, optional_body: api::HoldRequest
            => api::JobAnswer;

        /// Lifts the hold on a job.
        ///
        /// A job that has failed is rejected.
        UnholdJob(JobId) = Post "/jobs/{id}/unhold", ChangeJobs, optional_body: api::Nothing
            => api::JobAnswer;

        /// Archives finished jobs by age.
        ///
        /// Each request archives a bounded number of jobs. Repeat the request with `after` until `left` is 0.
        Autoarchive = Post "/archive", OperateAll, body: api::ArchiveRequest => api::ArchiveAnswer;

        /// Lists groups with their progress.
        ListGroups = Get "/groups", ReadCluster, query: queries::GroupListQuery => api::GroupListResponse;

        /// Returns a group's progress and outcome.
        ///
        /// A token without the role `read` sees only its user's batches.
        ShowGroup(String) = Get "/groups/{name}", ReadJobs, query: queries::GroupQuery => api::GroupView;

        /// Ends a group's batch.
        ///
        /// The next job that is submitted while the batch has no live jobs starts a new batch.
        ResetGroup(String) = Post "/groups/{name}/reset", ChangeJobs,
            optional_body: api::Nothing => api::GroupResetResponse;

        /// Starts a new, empty batch in a group.
        ///
        /// The previous batch keeps its jobs and callbacks. A run of a schedule starts only one batch in each group.
        #[openapi(request_header("raftq-parent-job", "The ID of the running job that sends the request."))]
        StartBatch(String) = Post "/groups/{name}/batches", Submit,
            optional_body: api::StartBatchRequest => api::StartBatchResponse;

        /// Replaces or removes members of a group's current batch.
        ///
        /// An old job is canceled unless something else waits for it, or it is running and has no revision.
        #[openapi(request_header("raftq-parent-job", "The ID of a running backfill, which can prune the run that it repeats."))]
        ReplaceMembers(String) = Post "/groups/{name}/replace", ChangeJobs,
            body: api::ReplaceMembersRequest => api::ReplaceMembersResponse;

        /// Compares the rows of a table with their jobs, without changing anything.
        #[openapi(request_header("raftq-parent-job", "The ID of the running job that sends the request."))]
        PlanRows(String) = Post "/groups/{name}/plan", Submit, body: super::PlanRequest
            => super::PlanResponse;

        /// Lists the results of a group's jobs, by ID.
        ListGroupResults(String) = Get "/groups/{name}/results", ReadJobs, query: queries::PageQuery
            => api::ResultPage;
    }

    "workers" {
        /// Uploads standard output that is too large for the finish report.
        ///
        /// The receiving node stores the chunk, even if the node is not the leader. A chunk can be resent to any node.
        #[openapi(shared_headers(&["timeout"]))]
        KeepStdout(JobId) = Put "/jobs/{id}/output/stdout", Work,
            query: queries::UploadQuery, optional_body: bodies::OctetStream => api::UploadResponse;

        /// Uploads standard error that is too large for the finish report.
        ///
        /// The receiving node stores the chunk, even if the node is not the leader. A chunk can be resent to any node.
        #[openapi(shared_headers(&["timeout"]))]
        KeepStderr(JobId) = Put "/jobs/{id}/output/stderr", Work,
            query: queries::UploadQuery, optional_body: bodies::OctetStream => api::UploadResponse;

        /// Uploads short chunks of many running commands' output.
        ///
        /// Each chunk is stored like an upload to its own stream.
        #[openapi(shared_headers(&["timeout"]))]
        KeepChunks = Post "/output", Work, body: api::ChunkUploadRequest => api::ChunkUploadResponse;

        /// Claims jobs for a worker, optionally waiting until a job is available.
        ///
        /// The lease duration counts from when the claim was sent, plus `waited_ms`.
        #[openapi(request_header(
            "raftq-credential-key",
            "The public key with which the worker signs the credentials of its commands."
        ))]
        #[openapi(request_header("raftq-switches-user", "`true` if the worker runs commands as another user."))]
        Claim = Post "/claim", Work, body: api::ClaimRequest => api::ClaimAnswer;

        /// Starts, touches, finishes, releases or buries jobs that a worker holds.
        ///
        /// The same request can also claim the next jobs.
        #[openapi(request_header(
            "raftq-output-bytes",
            "The total bytes that each command has written, as comma-separated LEASE:STDOUT:STDERR."
        ))]
        UpdateLeases = Post "/leases", Work, body: api::LeasesRequest => api::LeasesAnswer;

        /// Lists the steps that the holder of a lease must replay.
        ///
        /// Without `step_outcomes`, a wait that ended after the grant is still listed as waiting.
        ReplaySteps(JobId) = Get "/jobs/{id}/replay", Work, query: queries::ReplayQuery => api::StepPage;

        /// Lists the results of a job's dependencies for the holder of its lease.
        ///
        /// The list has the jobs that the job's submitter can see.
        ListInputs(JobId) = Get "/jobs/{id}/inputs", Work, query: queries::LeasedPageQuery
            => api::ResultPage;

        /// Makes a worker's waiting claims return immediately.
        ///
        /// A claim can still return with jobs that were being granted. The worker need not be registered.
        WithdrawOffers(String) = Delete "/workers/{id}/offers", Work => bodies::WithdrawResponse;

        /// Lists the jobs that a worker must stop or return, optionally waiting until that list changes.
        ///
        /// The worker need not be registered.
        WatchStops(String) = Get "/workers/{id}/stops", Work, query: queries::StopsQuery => api::StopListResponse;

        /// Lists the registered workers.
        ListWorkers = Get "/workers", ReadCluster => api::WorkerListResponse;

        /// Registers a worker, or renews a registration.
        EnterWorker(String) = Put "/workers/{id}", Work, body: api::WorkerRequest => api::WorkerRegisteredResponse;

        /// Removes a worker's registration.
        ///
        /// A live worker registers again.
        RemoveWorker(String) = Delete "/workers/{id}", Work => api::WorkerRemovedResponse;

        /// Stops granting jobs to a worker, or to some of its GPUs.
        ///
        /// The worker's running jobs continue. The pause outlasts the worker's registration.
        PauseWorker(String) = Post "/workers/{id}/pause", AdministerAll,
            optional_body: bodies::WorkerPauseRequest => api::WorkerPauseResponse;

        /// Resumes a paused worker, or some of its GPUs.
        ResumeWorker(String) = Post "/workers/{id}/resume", AdministerAll,
            optional_body: bodies::WorkerPauseRequest => api::WorkerPauseResponse;

        /// Removes a dead worker and expires its leases in one step.
        ///
        /// Without `force`, the request is rejected with `conflict` while the worker holds jobs and may still be alive.
        EvictWorker(String) = Post "/workers/{id}/evict", Work,
            optional_body: api::EvictRequest => api::EvictResponse;

        /// Shows jobs that could run now if there were workers.
        ///
        /// For autoscalers. The capacity of a limit group is counted once, so all of these jobs can run concurrently.
        ShowDemand = Get "/demand", ReadCluster, query: queries::DemandQuery => api::DemandAnswer;
    }

    "operate" {
        /// Groups the newest failures by reason, exit code and last line.
        ///
        /// Lines that differ only in numbers, IDs or addresses belong to one group. Each request examines up to
        /// 2,000 of the newest failed jobs, and 100 older ones in each queue.
        ListFailures = Get "/failures", ReadCluster, query: queries::FailuresQuery
            => api::FailuresResponse;

        /// Counts jobs by queue and status.
        ListQueues = Get "/queues", ReadCluster => api::QueueList;

        /// Pauses or resumes a queue, or changes its fairness or retention.
        ///
        /// The name `*` means all queues. Anything but pausing or resuming a single queue requires the role `admin`.
        SetQueue(String) = Put "/queues/{queue}", Operate, body: api::PauseRequest => api::PauseResponse;

        /// Removes a queue's totals, so that the queue no longer counts toward the limit on queues.
        ForgetQueue(String) = Delete "/queues/{queue}", Operate => api::ResetResponse;

        /// Reports whether submissions are closed.
        ShowDrain = Get "/drain", ReadCluster => api::DrainView;

        /// Closes or opens submissions.
        SetDrain = Put "/drain", AdministerAll, body: api::DrainRequest => api::DrainView;

        /// Returns the settings of the built-in pool.
        ShowPool = Get "/pool", ReadCluster => api::PoolView;

        /// Changes the settings of the built-in pool.
        SetPool = Put "/pool", AdministerAll, body: api::PoolRequest => api::PoolView;

        /// Lists limit groups.
        ListLimits = Get "/limits", ReadCluster, query: queries::LimitListQuery => api::LimitListResponse;

        /// Shows a limit group.
        ///
        /// An unknown group has no limits.
        ShowLimit(String) = Get "/limits/{name}", ReadCluster => api::LimitGroupView;

        /// Sets a limit group's concurrency limit, rate or delay.
        SetLimit(String) = Put "/limits/{name}", OperateAll, body: api::EditLimitRequest => api::LimitGroupView;

        /// Returns the cluster policy.
        ShowPolicy = Get "/policy", ReadCluster => api::PolicyView;

        /// Changes the cluster policy.
        SetPolicy = Put "/policy", AdministerAll, body: api::PolicyRequest => api::PolicyResponse;

        /// Shows how many jobs a change of the policy would delete, without changing anything.
        PreviewPolicy = Post "/policy/preview", AdministerAll, body: api::PolicyRequest => super::PolicyPreview;

        /// Returns totals, rates and learned resource usage.
        ShowStats = Get "/stats", ReadCluster => api::StatsResponse;

        /// Returns statistics for the last hour, day, week or year.
        ShowHistory = Get "/stats/history", ReadCluster, query: queries::HistoryQuery => api::HistoryResponse;

        /// Returns successes, failed attempts, wait times and run times, in total and by job name.
        ShowActivity = Get "/stats/activity", ReadCluster, query: queries::ActivityQuery => api::ActivityResponse;

        /// Removes a resource group and its learned usage.
        ForgetResourceGroup(String) = Delete "/stats/groups/{name}", OperateAll => api::ResetResponse;

        /// Streams job and schedule events.
        ///
        /// The response uses server-sent events. Each `data` is an `Event`, and each `id` is valid on every node. An
        /// `id` without `data` only updates the position from which to resume.
        #[openapi(shared_headers(&[]), media_types(&["text/event-stream"]), status(200, "An endless stream."))]
        #[openapi(query_as_header("last-event-id", "The same as `from`, in the form that browsers send."))]
        FollowEvents = Get "/events", ReadCluster, query: queries::EventsQuery => bodies::TextBody;

        /// Reports the cluster's health and problems.
        ///
        /// Any node responds, even without a leader.
        ShowHealth = Get "/health", ReadCluster => api::HealthResponse;
    }

    "schedules" {
        /// Lists schedules.
        ListSchedules = Get "/schedules", ReadCluster
            => api::ScheduleListResponse;

        /// Lists the names of the schedules in the token's queues.
        ///
        /// A worker that may not create the schedules of its periodic functions checks with this route that they exist.
        ListScheduleNames = Get "/schedule-names", Work => bodies::ScheduleNames;

        /// Returns a schedule with its spec and next occurrences.
        ShowSchedule(String) = Get "/schedules/{name}", ReadCluster,
            query: queries::ScheduleQuery => api::ScheduleView;

        /// Creates or replaces a schedule.
        ///
        /// The history of earlier occurrences is retained.
        AddSchedule(String) = Put "/schedules/{name}", Operate, body: api::ScheduleRequest
            => api::ScheduleView;

        /// Changes parts of a schedule.
        ///
        /// The schedule keeps its submitter and its tenant. A key that was derived from the command follows a new command.
        EditSchedule(String) = Patch "/schedules/{name}", Operate, body: api::ScheduleEditRequest
            => api::ScheduleView;

        /// Removes a schedule. Jobs that the schedule submitted remain.
        RemoveSchedule(String) = Delete "/schedules/{name}", Operate => api::ScheduleRemovedResponse;

        /// Pauses a schedule.
        PauseSchedule(String) = Post "/schedules/{name}/pause", Operate,
            optional_body: api::Nothing => api::ScheduleView;

        /// Resumes a schedule from the current time.
        ResumeSchedule(String) = Post "/schedules/{name}/resume", Operate,
            optional_body: api::Nothing => api::ScheduleView;

        /// Submits a schedule's job now, regardless of the timing.
        RunSchedule(String) = Post "/schedules/{name}/run", Operate, optional_body: api::Nothing => api::RunAnswer;

        /// Submits a schedule's job for each occurrence in a past range.
        BackfillSchedule(String) = Post "/schedules/{name}/backfill", Operate,
            body: api::BackfillRequest => api::BackfillResponse;

        /// Replaces the schedules and limits that an application has declared.
        ///
        /// The request changes everything or nothing. An existing name without an owner is adopted, and a name of another
        /// application is a `conflict`. Limits require a token with access to all queues.
        DeployApplication(String) = Put "/applications/{name}", Operate, body: api::DeployRequest => api::DeployResponse;
    }
}

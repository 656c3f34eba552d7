//! Feature levels determine the log entry at which new rules take effect.
//!
//! Members that run different versions must produce the same response to the same entry. If a new version responds or
//! writes differently for an entry that an older version can decode, the new behavior gets a field in [`Rules`], and
//! `State::apply` uses the behavior only while that rule is active. The leader raises the level with a dedicated entry
//! once every member supports the next level. Level 1 is the behavior of the first release.
//!
//! The table in this file is the only code that knows which level enables which rule. Nodes serve only from
//! [`FeatureLevel::OLDEST_SERVED`], so only the state machine may read a rule up to that level (`tests/repo/lint.rs`).
//! A variant or field that a level has merely added needs no rule, because no earlier entry contains it.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FeatureLevel(pub u32);

macro_rules! rules {
    ($($level:literal => { $($(#[$doc:meta])* $rule:ident,)* })+) => {
        /// The rules that are active at one feature level.
        #[derive(Debug, PartialEq, Eq)]
        pub struct Rules {
            $($($(#[$doc])* pub $rule: bool,)*)+
        }

        impl Rules {
            const fn at(level: u32) -> Self {
                Self { $($($rule: level >= $level,)*)+ }
            }
        }

        /// The rules of each level, starting with level 1.
        static RULES: &[Rules] = &[Rules::at(1), $(Rules::at($level)),+];
    };
}

rules! {
    2 => {
        /// A job with `run_at` waits for a tick even if it is due, so a wrong clock cannot release the job.
        run_at_waits_for_tick,
        /// A schedule records processed occurrences and continues after the clock moves backward.
        schedule_spans,
        /// A submission that references an evicted environment is rejected entirely and can be retried.
        missing_environment_rejects_request,
        /// A checkpoint's JSON can be as large as the base64 encoding of 256 KiB.
        large_checkpoints,
    }
    3 => {
        /// Deferred jobs count toward the live job limit, so later submissions cannot overtake them.
        deferred_children_count_as_live,
        /// Failure hooks ([`crate::notice`]).
        failure_hooks,
        /// The pool runs commands whose output is stored in files.
        pool_runs_exec_to_files,
    }
    4 => {
        /// A job with `needs_override` 2 retains its requests after running out of memory or time.
        own_needs_are_never_raised,
        /// A submission can skip jobs whose unique key has succeeded.
        submit_once,
        /// A job can depend on a group. Only members submitted under this rule are considered.
        group_dependencies,
        /// Each job counts its releases, suspensions and requeues.
        job_counts,
        /// The pool runs commands that specify a user.
        pool_runs_exec_as,
    }
    5 => {
        /// Child jobs belong to the parent's submitter and are authorized as that user.
        children_belong_to_submitter,
        /// Other users' tokens cannot read or change a worker's registration and leases.
        private_workers,
        /// A gateway token can change the jobs of the user that the request specifies.
        gateway_acts_as_user,
    }
    6 => {
        /// A job that a token cannot see is reported as nonexistent, also as a dependency.
        invisible_jobs_do_not_exist,
        /// Rejections and inherited reasons, which repeat for each job of a request, are truncated.
        bounded_job_texts,
        /// Deferred jobs wait while the queue is not accepting any jobs.
        deferred_children_wait_at_zero_capacity,
        /// Actions that affect all queues require a token with access to all queues.
        cluster_actions_need_all_queues,
        /// Observe mode records whose token holds a lease or registered a worker.
        observe_mode_records_owners,
    }
    7 => {
        /// A job's failure hook is authorized as the job's submitter.
        failure_hooks_run_as_submitter,
        /// A rejected requeue, edit or claim by ID does not mention jobs that the token cannot see.
        rejections_hide_invisible_jobs,
        /// Jobs that are requeued together run in dependency order. Archived jobs can be requeued.
        retry_in_dependency_order,
        /// A job that a user suspended is on hold, which is distinct from having failed.
        holds,
        /// A job that a machine could not start is offered to other workers.
        start_failures_try_other_workers,
        /// After a failure, a job requests no more than a worker has, until the job is edited.
        raised_needs_have_ceiling,
        /// Feasibility considers workers per queue, including departed workers. Unschedulable jobs recover.
        workers_declare_queues,
        /// Deferred jobs are submitted up to the available capacity.
        deferred_children_submit_in_parts,
        /// A day-long run resets the loss count.
        long_runs_reset_losses,
        /// Small runs do not lower the resource requests of large jobs.
        learning_tracks_requests,
        /// A timed pause does not shorten a longer pause.
        longer_pause_wins,
        /// A failed job's unique key does not block a schedule.
        schedules_ignore_failed_jobs,
        /// Exit code 128 is retried like any other exit code.
        exit_128_is_retried,
        /// Capacity is reserved for a job that lower-priority jobs would starve.
        reservations,
        /// A delayed job finishes as soon as a dependency rules out that the job ever runs.
        delayed_jobs_fail_early,
        /// A priority change also applies to running ops.
        priority_applies_to_running_ops,
        /// A job that depends on a failure runs once its dependency is suspended.
        live_failures_meet_dependencies,
        /// When a job is skipped because its key has succeeded, the successful job joins its groups.
        skipped_jobs_merge_groups,
    }
    8 => {
        /// Editing a job clears its excluded workers.
        edit_clears_exclusions,
        /// The totals count a failed job as failed even if the job is later canceled.
        canceled_failures_stay_counted,
        /// Capacity is also reserved alongside jobs that run for up to 12 hours, instead of one hour.
        long_reservations,
        /// The pool can prefetch jobs. Losing a prefetched job is not counted.
        prefetch,
        /// Deferred jobs that form a dependency cycle are rejected.
        deferred_cycles_are_rejected,
        /// Failures reported under the name of another user's worker are not attributed to that worker.
        foreign_workers_are_not_blamed,
        /// A worker can declare that it runs no commands, or list only queues outside its scope.
        workers_can_serve_no_queue,
        /// Deferred jobs are authorized as their user at submission.
        deferred_children_are_reauthorized,
        /// An attempt records whose token held the lease, because its output can arrive later.
        attempts_record_holder,
        /// Implicit limit groups and resource groups without live jobs can be evicted.
        unused_groups_are_evicted,
        /// A token cannot define work that runs as a user with access to more queues than the token.
        authors_must_cover_scope,
        /// Resubmitting a list does not requeue a lost job that must not run twice.
        resubmission_skips_lost_jobs,
        /// Learned usage is not rounded up beyond the largest worker ([`crate::needs`]).
        learned_needs_have_ceiling,
    }
    9 => {
        /// Single-use idempotency names have a separate limit.
        single_use_keys,
        /// Resubmitting a list skips a job that must not run twice, even if the loss finished the job.
        resubmission_skips_finished_lost_jobs,
        /// A finished job that never ran retains its start time when requeued.
        revival_keeps_start_time,
        /// A failed job can be put on hold.
        failed_jobs_can_be_held,
        /// An edit that repeats a job's resource requests resets the increases caused by failures.
        repeated_needs_reset_floors,
    }
    10 => {
        /// Resubmitting a list updates, replaces and submits its jobs in one step. A replaced job cannot be requeued.
        list_replacement,
        /// A pool is marked unhealthy even if no worker takes its jobs, and is then not throttled.
        lone_pool_can_be_unhealthy,
        /// A program that never had a process has not run. A full disk can be attributed to the machine.
        machine_faults_are_inferred,
        /// Raised resource requests are ignored if no worker of the queue can satisfy them.
        unreachable_floors_lapse,
        /// A dependency of a deferred job is deleted only after it finishes, and its status still applies.
        deferred_dependencies_are_protected,
    }
    11 => {
        /// One function decides which workers can run a job, and claims search an index instead of all classes.
        unified_placement,
        /// A worker that lacks what a job needs stays excluded, and no worker is throttled.
        lasting_exclusions,
        /// A hold preserves a job's start time, and a replaced job stores its successor.
        independent_wait_facts,
        /// Only the number of live jobs bounds job classes and implicit limit groups.
        unbounded_classes,
        /// Run times are learned in steps that grow with the value.
        proportional_time_steps,
        /// A submission specifies what happens if its unique key is taken ([`crate::spec::OnConflict`]).
        conflict_policies,
        /// Limit groups can have a rate and can be delayed ([`crate::rate`]).
        rate_limits,
        /// Jobs have a tenant, and tenants take turns in fair queues.
        tenants,
        /// Groups count their finished jobs, have an outcome, and can limit their failures.
        group_outcomes,
        /// Redefining a schedule with the same timing does not postpone its next occurrence.
        redefinition_keeps_timing,
        /// A job stores the occurrence for which its schedule submitted it.
        jobs_store_slot,
        /// Jobs are indexed by name, and finished jobs also by queue and status.
        search_index,
        /// Any worker can prefetch jobs, and a lease stores that its job is prefetched.
        worker_prefetch,
    }
    12 => {
        /// A job's history records that the job may have run if its worker was lost after prefetching it.
        lost_prefetch_is_recorded,
        /// A departed worker stays known even if an identical worker remains, which a job may exclude.
        identical_workers_depart,
        /// A leader change rechecks which jobs can run, because a different pool now claims them.
        leader_change_rechecks_jobs,
        /// Responses and rows contain the typed cause of a rejection instead of text ([`crate::refusal`]).
        typed_rejections,
        /// A claim stops granting jobs once they reach [`crate::limits::CLAIM_BYTES_MAX`].
        claims_are_bounded_in_bytes,
        /// A claim can start only the jobs that could be rerun, and `start` always renews the lease.
        offers,
        /// Ops have time limits, and a lease is not renewed beyond the grace period of a stop request.
        enforced_stops,
        /// A hold or cancellation recalls a prefetched job. A job that one more loss would fail is not prefetched.
        recalls,
        /// A job that one more loss would fail does not share a worker with other jobs that were lost.
        lost_jobs_are_isolated,
        /// A tick sizes its retention step by the backlog, and deletes due jobs without archiving them first. Plain
        /// jobs are deleted by span.
        retention_follows_backlog,
        /// A group's outcome belongs to a stored batch of one user, which deleting its jobs does not change.
        batches,
        /// A grant names its GPUs, a retry avoids the GPUs that just failed, and a single GPU can be paused.
        devices,
        /// An edit can change a job's start time.
        start_time_edits,
        /// A job is not run again once a `replace` submission has taken its key.
        superseded_jobs_stop,
        /// A `replace` conflict within one submission is detected before any job is created.
        replacements_are_planned,
        /// The policy caps how long a lease holder can delay a limit group.
        limit_delays_are_capped,
        /// Limit groups that jobs only refer to do not use up the operators' quota.
        operators_have_own_limit_quota,
        /// Evicting a worker also ends its pause.
        eviction_ends_pause,
        /// A tenant has a turn for each thing that its jobs compete for, and turns are not compared between queues.
        turns_per_resource,
        /// A job reserves what it needs when it would be overtaken, and other jobs can backfill the reservation.
        backfilling,
        /// A claim with `largest_first` compares GPUs before cores and memory.
        largest_first_counts_gpus,
    }
    13 => {
        /// One budget of rows and bytes bounds an entry. Work beyond the budget continues in later entries, and a large
        /// result is stored once for all steps that wait for it.
        entry_budget,
        /// All consequences of earlier changes are applied before a claim. A child is canceled only when no step waits
        /// for it.
        settles_before_claims,
        /// Neither a retry that avoids a GPU nor a reservation waits forever.
        placement_waits_are_bounded,
        /// A job stores the user that its token forces, and its descendants inherit that user.
        forced_users_are_inherited,
        /// A retried step uses a shared child that has succeeded since it failed the step.
        repaired_children_are_reused,
        /// A job that a submission returns is a member of the submitter's batch, whatever the job's own groups are.
        /// Every dependency on a group waits for members, and retention spares the inputs of a live callback.
        membership_defines_batches,
        /// A rerun or a replacement takes a job's place in batches and in waiting steps, whatever that job's status is.
        successors_take_places,
        /// A request can start a batch, and each run of a schedule has its own batches.
        runs_own_batches,
        /// Every step ends with a recorded outcome, a workflow without attempts gets a final run, and a worker can read
        /// only the steps that have changed.
        step_outcomes,
        /// Workers declare what they claim, failures have a summary, and deploys own schedules and limits.
        applications,
    }
    14 => {
        /// A submission that finds or repairs a member reopens its batch, so splitting a list never changes a batch.
        /// The limit on a job's batches does not reject a submission that adds none.
        resubmissions_reopen_batches,
        /// A job has one mailbox, which a successor can take over, and workers report what their handlers have
        /// received.
        receipts,
        /// A cancellation reaches a workflow between its steps, and a workflow that compensates either succeeds, is
        /// told why not, or fails. A child's failure belongs to the parent that received it.
        reliable_compensation,
        /// A claim holds a job whose batch has reached its failure limit, if that hold was postponed, and waits
        /// for postponed wakeups that could outrank its jobs. A split change wakes no workflow before its turn.
        /// Retention finds the readers of results in memory.
        splits_preserve_results,
        /// A claim that lists only the generic Python kind receives the calls of every function.
        function_routing,
        /// Joined workers inherit the queues of their join token, and a departed one gives up its name and, at the limit,
        /// its tokens.
        replaceable_workers,
        /// A job with a revision replaces the jobs that have its unique key and another revision.
        keyed_rows,
        /// A dependency means the current job in a place, a resubmitted list repeats the jobs whose inputs have changed,
        /// and retention spares the inputs of every live job.
        dependencies_follow_repairs,
        /// A schedule records its runs, whose outcomes include their batches.
        run_outcomes,
        /// The role `operate` can pause and resume a queue.
        operators_pause_queues,
    }
    15 => {
        /// A list that adds work to a batch that has ended gets a batch with only its own jobs.
        lists_own_batches,
        /// Changed inputs never repeat the work of a job whose unique key the user wrote.
        written_keys_run_once,
        /// A row without a key records the table that submitted it.
        source_tables,
        /// The batch of a schedule's run does not expire while the run's job is live.
        live_runs_keep_batches,
        /// A rerun keeps a dependency on a deleted job, so that reading its inputs fails instead of omitting one.
        reruns_keep_deleted_inputs,
        /// A scan neither reads nor pays for the first row beyond its range.
        bounded_scans,
        /// A name keeps its meaning: commands follow continuations, a chain keeps its first job, and a user keeps an idle batch.
        ids_name_current_jobs,
        /// A full table of environments or limit groups evicts old entries instead of turning away new ones.
        tables_favor_new_entries,
        /// A job that deletes itself on success stays until no live job can read its result.
        removal_spares_inputs,
        /// A resubmitted callback runs again exactly if its inputs have changed, and a failed keyed job can be rerun.
        keyed_work_converges,
        /// A job's descendants leave a batch with it, and follow a keyed job into a new batch. Every job belongs to the
        /// keyed job and to the run from which it descends.
        descendants_follow_parents,
        /// A run of a schedule counts every job that it submits, and replaces no job of another scheduled time. A
        /// submission from outside a run does not replace the callback of a run's earlier batch that has no failure.
        runs_own_jobs,
        /// A final run waits for the job's children, spares the waits that compensate, and knows which steps it
        /// has interrupted. The cluster also knows whether a workflow is undoing its steps.
        final_runs_follow_work,
        /// A workflow goes on as the same work: its continuations keep its options and its removal on success, and
        /// neither a cancellation nor a full mailbox strands a signal.
        successors_keep_work,
        /// Retention keeps the children that a retry of their parent would otherwise start over.
        retention_spares_children,
    }
    16 => {
        /// A unique key never joins the work of different tenants, kinds or users, changed work starts without the old
        /// checkpoint, and no submission retries a job that must not run twice.
        keys_separate_work,
        /// The stored message of a failed dependency names states instead of statuses.
        messages_name_states,
        /// The limit on live jobs also bounds their memory.
        live_jobs_fit_in_memory,
        /// Jobs are indexed by their output files, so that a replacing job can start its file afresh.
        replacements_restart_output,
        /// A schedule's run stays due during a drain, instead of being rejected and skipped.
        drains_postpone_runs,
        /// A drain accepts the submissions of running jobs.
        drains_let_jobs_finish,
        /// A schedule records the occurrences that submit no job. Its backfills take turns, as do all of its jobs if they
        /// must not overlap.
        schedules_account_for_slots,
        /// A submission without jobs creates its batch, so a dependency on an unknown group can be rejected.
        groups_must_exist,
        /// Every limit group of a live job has a limit: a job cannot name an undefined group, and a removed limit
        /// outlasts its jobs. Jobs tighten the values that no operator has set, and replace them in an idle group.
        jobs_keep_their_limits,
        /// A job stores the token that submitted it, and a lease the key that signs its command's credential. The
        /// jobs that come with a finish have the permissions of that credential, and that token also limits a
        /// workflow's children and a failure notification.
        commands_have_credentials,
        /// A keyed job records its key and its submitting directory, and a row without a key no longer records its tables.
        keys_have_directories,
        /// The members of groups are indexed by their indexes and keys.
        members_have_labels,
        /// Only a user or a schedule's run starts a batch, and only retention or a deletion ends one. Runs and users keep
        /// their batches apart, and a callback that could mean several sets of jobs is rejected.
        explicit_batches,
        /// A replay must repeat the stored steps, and a signal that no wait matches wakes its job. Nothing but force
        /// discards the undos of a job, and neither a limit nor a conflict policy frees the key of an entity.
        workflows_keep_history,
        /// Retention waits while all queues are paused, so that a restored backup keeps its jobs until they are checked.
        pauses_hold_retention,
    }
    17 => {
        /// A job stores its grant ([`crate::access::grant`]), which its descendants and reruns copy. A revoked token is
        /// rejected in every mode, and a job's credential changes only its descendants.
        jobs_store_grants,
        /// The key of a function's call and the name of a worker's schedule do not reach into another queue.
        queues_separate_applications,
        /// A unique key is not held by the job that submits it, nor by the user's job of another kind. A submission that
        /// a failed job would absorb is rejected, as is one in the name of a job that has ended.
        submissions_keep_work,
        /// A final failure submits the job's failure job, and a removal on success reports the job's results.
        outcomes_reach_callers,
    }
}

impl FeatureLevel {
    /// The level of an empty state. A new cluster raises it before it serves a request.
    pub const FIRST: Self = Self(1);
    /// The oldest level at which a node serves requests. Entries of older levels are only replayed.
    pub const OLDEST_SERVED: Self = Self(16);
    /// The newest level that this version supports.
    pub const NEWEST: Self = Self(17);

    /// Returns the rules of this level. An unknown level, which a newer member can report, has all known rules.
    #[inline]
    pub fn rules(self) -> &'static Rules {
        &RULES[(self.0 as usize).clamp(1, RULES.len()) - 1]
    }
}

impl Default for FeatureLevel {
    fn default() -> Self {
        Self::FIRST
    }
}

impl std::fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_table_lists_every_level_in_order() {
        assert_eq!(RULES.len(), FeatureLevel::NEWEST.0 as usize);
        for level in 1..=FeatureLevel::NEWEST.0 {
            assert_eq!(*FeatureLevel(level).rules(), Rules::at(level));
        }
    }
}

//! Handles a finish call that reports a failure. The failure reason determines whether the op is retried
//! (docs/reference/scheduling.md, Retries).

use raftq_types::{
    command::{FailureDetails, ReleaseCause},
    fail_reason,
    ids::OptionalWallMs,
    job::{Job, LeaseEnd, OpStatus},
    limits,
    workflow::StepRejection,
};

use crate::{
    commands::{
        lease::{
            release::{self, LeaseRelease, is_canceling},
            stop, touch,
        },
        placement::{
            devices, learn,
            start_failure::{self, Relocation},
        },
        workflow::{backoff, handover, receipt, reopen, undo},
    },
    context::{ApplyContext, attempt, authorized_job::AuthorizedJob, writer::JobRowWriter},
};

/// How a failure reason is handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RetryRule {
    /// Whether the command ran. If not, the failure is not counted as an attempt.
    is_attempt: bool,
    action: RetryAction,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RetryAction {
    /// Retry as long as the policy has retries left.
    Retry,
    Never,
    /// Retry up to [`limits::START_FAILURES_MAX`] consecutive times without consuming a retry.
    RetryStart,
    /// Requeue the job, as after a release.
    Release,
    /// Requeue or fail the job, as after a lost lease.
    Lost,
}

/// The decisions about a failure that need the whole state, which the edit of a job cannot see.
struct FailurePlan {
    rule: RetryRule,
    ended_by: LeaseEnd,
    relocation: Option<Relocation>,
    has_compensated: bool,
}

impl RetryRule {
    fn of(reason: &str, retryable: Option<bool>) -> Self {
        let mut rule = match reason {
            fail_reason::NOT_EXECUTABLE | fail_reason::NOT_FOUND | fail_reason::INVALID_EXIT | fail_reason::KILLED => {
                Self::counted(RetryAction::Never)
            }
            fail_reason::CWD_MISSING
            | fail_reason::ENV_INVALID
            | fail_reason::RESOURCES_IMPOSSIBLE
            | fail_reason::PRECEDING_OP
            | fail_reason::DEPENDENCY => Self::uncounted(RetryAction::Never),
            fail_reason::START_FAILED => Self::uncounted(RetryAction::RetryStart),
            fail_reason::INTERRUPTED => Self::uncounted(RetryAction::Release),
            fail_reason::LOST_CONTACT => Self::counted(RetryAction::Lost),
            // This includes exit codes, signals, and running out of memory or time.
            _ => Self::counted(RetryAction::Retry),
        };

        // A holder can suppress a retry, but cannot request a retry that the reason rules out.
        if rule.action == RetryAction::Retry && retryable == Some(false) {
            rule.action = RetryAction::Never;
        }
        rule
    }

    fn counted(action: RetryAction) -> Self {
        Self { is_attempt: true, action }
    }

    fn uncounted(action: RetryAction) -> Self {
        Self { is_attempt: false, action }
    }
}

pub fn finish_with_failure(
    context: &mut ApplyContext,
    target: AuthorizedJob,
    failure: &FailureDetails,
    ended_by: LeaseEnd,
) {
    // A holder that was told to stop reports whatever error the interruption caused.
    let failure = &if stop::has_timed_out(context, target.id()) {
        FailureDetails { reason: fail_reason::TIME, raised_by_handler: false, ..*failure }
    } else {
        FailureDetails { ..*failure }
    };

    // The usage of this attempt must be learned before the needs of the next attempt are derived.
    if matches!(failure.reason, fail_reason::RAM | fail_reason::TIME) {
        learn::record_usage(context, target.id(), failure.report);
    }
    let raised_needs = learn::raised_needs(context, target.id(), failure);
    let rule = if raised_needs.is_hopeless {
        RetryRule::counted(RetryAction::Lost)
    } else {
        RetryRule::of(effective_reason(context, failure), failure.retryable)
    };

    let relocation = start_failure::plan_relocation(context, target.id(), failure);
    let plan = FailurePlan { rule, ended_by, relocation, has_compensated: has_compensated(context, target, failure) };
    if plan.has_compensated && rule.action != RetryAction::Release {
        handover::pass_on_late_signals(context, target.id(), failure.report);
    }

    context.change(target, |job, writer| {
        count_attempt(job, writer, rule);
        touch::add_log(job, writer, &failure.report.log, failure.report.log_seq);
        raised_needs.apply(job);

        if rule.action == RetryAction::Release {
            release::requeue(job, writer, &interruption(failure, ended_by));
        } else {
            fail_attempt(job, writer, failure, plan);
        }
    });
}

fn interruption<'a>(failure: &FailureDetails<'a>, ended_by: LeaseEnd) -> LeaseRelease<'a> {
    let delay_ms = failure.delay_ms.unwrap_or(0);
    LeaseRelease {
        ended_by,
        cause: ReleaseCause::Interrupted,
        delay_ms,
        reason: failure.reason,
        report: failure.report,
    }
}

/// Records the attempt, ends its lease, and decides what the job does next.
fn fail_attempt(job: &mut Job, writer: &mut JobRowWriter, failure: &FailureDetails, plan: FailurePlan) {
    attempt::record(job, writer, Some(failure.reason), failure.report);

    // Running out of time or memory says nothing about the device.
    if plan.rule.is_attempt && !matches!(failure.reason, fail_reason::RAM | fail_reason::TIME | fail_reason::KILLED) {
        devices::record_failure(job);
    }

    let ran_ms = attempt::duration_ms(job, failure.report, writer.clocks.wall);
    let was_canceling = is_canceling(job);
    let lease = job.end_lease(plan.ended_by, writer.clocks.wall);

    // A cancellation takes precedence over a move to another worker, and both over the retry policy.
    if was_canceling || (lease.cancel_after && job.undoes_on_cancel()) {
        job.cancel_or_compensate(writer.clocks.wall);
    } else if undo::follows_failure(job, failure) {
        undo::begin_after_failure(job, failure);
    } else if plan.has_compensated {
        job.cancel_rest(writer.clocks.wall);
    } else if lease.cancel_after {
        job.fail_one(writer.clocks.wall);
    } else if let Some(relocation) = plan.relocation {
        relocation.apply(job);
    } else if plan.ended_by == LeaseEnd::Expired && plan.rule.action == RetryAction::Never {
        // The cluster, and not the handler, has ruled out a retry.
        job.current_op_mut().runs_mut().start_failures = 0;
        attempt::run_out_of_attempts(job, writer);
    } else {
        retry_or_give_up(job, writer, plan.rule, failure, ran_ms);
    }
}

/// Returns whether the handler of a canceled job has ended as intended: by passing on the cancellation, or with another
/// permanent error of its own. After any other failure, its compensation may be incomplete.
fn has_compensated(context: &ApplyContext, target: AuthorizedJob, failure: &FailureDetails) -> bool {
    let job = &context.state.live[&target.id()];
    context.state.rules().reliable_compensation
        && job.pending_undos() == 0
        && failure.raised_by_handler
        && failure.retryable == Some(false)
        && job.run_facts().rejection.is_none()
        && receipt::has_received_cancellation(job, failure.receipt)
        && !reopen::has_own_failure(context, job)
}

/// Returns the reason that selects the retry rule. Since feature level 7, exit code 128 is retried like any other exit
/// code, because some commands use 128 for every error.
fn effective_reason<'a>(context: &ApplyContext, failure: &FailureDetails<'a>) -> &'a str {
    let is_128 = failure.reason == fail_reason::INVALID_EXIT && failure.report.exit_code == Some(128);
    let is_retried = is_128 && failure.retryable != Some(false) && context.state.rules().exit_128_is_retried;
    if is_retried { fail_reason::EXIT_NONZERO } else { failure.reason }
}

/// Corrects the attempt count. Finishing a reserved op implies that the op started. A command that could not run is not
/// an attempt, even if the holder reported a start. An interrupted run is counted only if the job must not run twice,
/// because the run is then treated as lost.
fn count_attempt(job: &mut Job, writer: &JobRowWriter, rule: RetryRule) {
    let is_lost = rule.action == RetryAction::Release && job.counts_interruptions();
    match &job.current_op().status {
        OpStatus::Reserved(_) if rule.is_attempt => job.start(writer.clocks.wall),
        OpStatus::Reserved(_) => {}
        _ if rule.is_attempt || is_lost => {}
        _ => {
            let runs = job.current_op_mut().runs_mut();
            runs.attempts = runs.attempts.saturating_sub(1);
            runs.exec_at = OptionalWallMs::NONE;
        }
    }
}

/// Schedules a retry, or applies the job's failure policy if no retry is allowed.
fn retry_or_give_up(job: &mut Job, writer: &mut JobRowWriter, rule: RetryRule, failure: &FailureDetails, ran_ms: u64) {
    if let Some(receipt) = failure.receipt.filter(|_| !job.is_undoing()) {
        backoff::restore_failures(job, receipt);
    }

    let rejection = job.run_facts().rejection;
    let retry_limit = job.retry_limit();
    let ran_too_long = job.policy.no_retry_after_ms.is_some_and(|max| ran_ms > max);

    // Only consecutive start failures count toward their limit.
    let runs = job.current_op_mut().runs_mut();
    if rule.action != RetryAction::RetryStart {
        runs.start_failures = 0;
    }

    match rule.action {
        RetryAction::Retry if runs.retries_used < retry_limit && !ran_too_long => {
            runs.retries_used += 1;
            let failures = runs.retries_used;
            delay_retry(job, writer, failure, failures);
        }
        RetryAction::RetryStart if runs.start_failures < limits::START_FAILURES_MAX => {
            runs.start_failures += 1;
            let failures = runs.start_failures;
            delay_retry(job, writer, failure, failures);
        }
        RetryAction::Retry if !failure.raised_by_handler => attempt::run_out_of_attempts(job, writer),
        RetryAction::Never if rejection.is_some() => {
            job.step_state_mut().has_reserve |= rejection == Some(StepRejection::HistoryFull);
            attempt::run_out_of_attempts(job, writer);
        }
        RetryAction::Lost => attempt::record_loss(job, writer),
        RetryAction::Retry | RetryAction::RetryStart | RetryAction::Never | RetryAction::Release => {
            attempt::give_up(job, writer);
        }
    }
}

fn delay_retry(job: &mut Job, writer: &JobRowWriter, failure: &FailureDetails, failures: u32) {
    let delay_ms = failure.delay_ms.unwrap_or_else(|| attempt::backoff_ms(job, failures));
    attempt::delay(job, writer.clocks.cluster, delay_ms);
    if let Some(receipt) = failure.receipt.filter(|_| !job.is_undoing()) {
        backoff::assign_to_steps(job, receipt, delay_ms, writer);
    }
}

//! Handles a finish call that reports a failure. The failure reason determines whether the op is retried
//! (docs/reference/scheduling.md, Retries).

use raftq_types::{
    command::{FailureDetails, ReleaseCause},
    fail_reason,
    ids::OptionalWallMs,
    job::{Job, LeaseEnd, OpStatus},
    limits,
    workflow::{Compensation, StepRejection},
};

use crate::{
    commands::{
        lease::{
            release::{self, LeaseRelease, is_canceling},
            stop, touch,
        },
        placement::{devices, learn, start_failure},
        workflow::{backoff, receipt, reopen},
    },
    context::{ApplyContext, attempt, authorized_job::AuthorizedJob, writer::JobRowWriter},
};

/// How a failure reason is handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct RetryRule {
    /// Whether the command ran. If not, the failure is not counted as an attempt.
    attempt: bool,
    then: RetryAction,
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

impl RetryRule {
    fn of(reason: &str, retryable: Option<bool>) -> Self {
        let (attempt, then) = match reason {
            fail_reason::EXIT_NONZERO | fail_reason::SIGNAL | fail_reason::RAM | fail_reason::TIME => {
                (true, RetryAction::Retry)
            }
            fail_reason::NOT_EXECUTABLE | fail_reason::NOT_FOUND | fail_reason::INVALID_EXIT | fail_reason::KILLED => {
                (true, RetryAction::Never)
            }
            fail_reason::CWD_MISSING
            | fail_reason::ENV_INVALID
            | fail_reason::RESOURCES_IMPOSSIBLE
            | fail_reason::PRECEDING_OP
            | fail_reason::DEPENDENCY => (false, RetryAction::Never),
            fail_reason::START_FAILED => (false, RetryAction::RetryStart),
            fail_reason::INTERRUPTED => (false, RetryAction::Release),
            fail_reason::LOST_CONTACT => (true, RetryAction::Lost),
            _ => (true, RetryAction::Retry),
        };
        // A holder can suppress a retry, but cannot request a retry that the reason rules out.
        let then = if then == RetryAction::Retry && retryable == Some(false) { RetryAction::Never } else { then };
        Self { attempt, then }
    }
}

pub fn finish_with_failure(
    context: &mut ApplyContext,
    target: AuthorizedJob,
    failed: &FailureDetails,
    ended_by: LeaseEnd,
) {
    // A holder that was told to stop reports whatever error the interruption caused.
    let failed = &match stop::has_timed_out(context, target.id()) {
        true => FailureDetails { reason: fail_reason::TIME, raised_by_handler: false, ..*failed },
        false => FailureDetails { ..*failed },
    };
    let reason = failed.reason;
    let mut rule = RetryRule::of(effective_reason(context, failed), failed.retryable);
    if matches!(failed.reason, fail_reason::RAM | fail_reason::TIME) {
        learn::record_usage(context, target.id(), failed.report);
    }
    let raised = learn::raised_needs(context, target.id(), failed);
    if raised.is_hopeless {
        rule = RetryRule { attempt: true, then: RetryAction::Lost };
    }
    let relocation = start_failure::plan_relocation(context, target.id(), failed);
    let has_compensated = has_compensated(context, target, failed);
    context.change(target, |job, writer| {
        count_attempt(job, writer, rule);
        touch::add_log(job, writer, &failed.report.log, failed.report.log_seq);
        raised.apply(job);
        if rule.then == RetryAction::Release {
            let (delay_ms, report) = (failed.delay_ms.unwrap_or(0), failed.report);
            let ending = LeaseRelease { ended_by, cause: ReleaseCause::Interrupted, delay_ms, reason, report };
            return release::requeue(job, writer, &ending);
        }
        attempt::record(job, writer, Some(failed.reason), failed.report);
        // Running out of time or memory says nothing about the device.
        if rule.attempt && !matches!(reason, fail_reason::RAM | fail_reason::TIME | fail_reason::KILLED) {
            devices::record_failure(job);
        }
        let ran_ms = attempt::duration_ms(job, failed.report, writer.clocks.wall);
        let canceling = is_canceling(job);
        let lease = job.end_lease(ended_by, writer.clocks.wall);
        let has_compensation = job.compensation() == Compensation::OnCancel;
        if canceling || (lease.cancel_after && has_compensation) {
            job.cancel_or_compensate(writer.clocks.wall);
        } else if has_compensated {
            job.cancel_rest(writer.clocks.wall);
        } else if lease.cancel_after {
            job.fail_one(writer.clocks.wall);
        } else if let Some(relocation) = relocation {
            relocation.apply(job);
        } else if ended_by == LeaseEnd::Expired && rule.then == RetryAction::Never {
            // The cluster, and not the handler, has ruled out a retry.
            job.current_op_mut().runs_mut().start_failures = 0;
            attempt::run_out_of_attempts(job, writer);
        } else {
            retry_or_give_up(job, writer, rule, failed, ran_ms);
        }
    });
}

/// Returns whether the handler of a canceled job has ended as intended: by passing on the cancellation, or with another
/// permanent error of its own. After any other failure, its compensation may be incomplete.
fn has_compensated(context: &ApplyContext, target: AuthorizedJob, failed: &FailureDetails) -> bool {
    let job = &context.state.live[&target.id()];
    context.state.rules().reliable_compensation
        && failed.raised_by_handler
        && failed.retryable == Some(false)
        && job.run_facts().rejection.is_none()
        && receipt::has_received_cancellation(job, failed.receipt)
        && !reopen::has_own_failure(context, job)
}

/// Returns the reason that selects the retry rule. Since feature level 7, exit code 128 is retried like any other exit
/// code, because some commands use 128 for every error.
fn effective_reason<'a>(context: &ApplyContext, failed: &FailureDetails<'a>) -> &'a str {
    let is_128 = failed.reason == fail_reason::INVALID_EXIT && failed.report.exit_code == Some(128);
    let counts = is_128 && failed.retryable != Some(false) && context.state.rules().exit_128_is_retried;
    if counts { fail_reason::EXIT_NONZERO } else { failed.reason }
}

/// Corrects the attempt count. Finishing a reserved op implies that the op started. A command that could not run is not
/// an attempt, even if the holder reported a start. An interrupted run is counted only if the job must not run twice,
/// because the run is then treated as lost.
fn count_attempt(job: &mut Job, writer: &JobRowWriter, rule: RetryRule) {
    let lost = rule.then == RetryAction::Release && job.counts_interruptions();
    match &job.current_op().status {
        OpStatus::Reserved(_) if rule.attempt => job.start(writer.clocks.wall),
        OpStatus::Reserved(_) => {}
        _ if rule.attempt || lost => {}
        _ => {
            let runs = job.current_op_mut().runs_mut();
            runs.attempts = runs.attempts.saturating_sub(1);
            runs.exec_at = OptionalWallMs::NONE;
        }
    }
}

/// Schedules a retry, or applies the job's failure policy if no retry is allowed.
fn retry_or_give_up(job: &mut Job, writer: &mut JobRowWriter, rule: RetryRule, failed: &FailureDetails, ran_ms: u64) {
    if let Some(receipt) = failed.receipt {
        backoff::restore_failures(job, receipt);
    }

    let rejection = job.run_facts().rejection;
    let retries = job.retry_limit();
    let too_long = job.policy.no_retry_after_ms.is_some_and(|max| ran_ms > max);
    let runs = job.current_op_mut().runs_mut();
    if rule.then != RetryAction::RetryStart {
        runs.start_failures = 0;
    }
    match rule.then {
        RetryAction::Retry if runs.retries_used < retries && !too_long => {
            runs.retries_used += 1;
            let failures = runs.retries_used;
            delay_retry(job, writer, failed, failures);
        }
        RetryAction::RetryStart if runs.start_failures < limits::START_FAILURES_MAX => {
            runs.start_failures += 1;
            let failures = runs.start_failures;
            delay_retry(job, writer, failed, failures);
        }
        RetryAction::Retry if !failed.raised_by_handler => attempt::run_out_of_attempts(job, writer),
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

fn delay_retry(job: &mut Job, writer: &JobRowWriter, failed: &FailureDetails, failures: u32) {
    let delay_ms = failed.delay_ms.unwrap_or_else(|| attempt::backoff_ms(job, failures));
    attempt::delay(job, writer.clocks.cluster, delay_ms);
    if let Some(receipt) = failed.receipt {
        backoff::assign_to_steps(job, receipt, delay_ms, writer.clocks);
    }
}

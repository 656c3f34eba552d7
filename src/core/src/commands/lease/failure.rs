//! Handles a finish call that reports a failure. The failure reason determines whether the op is retried
//! (docs/jobs.md, Failures and retries).

use raftq_types::{
    command::Failure,
    fail_reason,
    feature_level::FeatureLevel,
    ids::Stamp,
    job::{Job, LeaseEnd, OpStatus, needs_override},
    limits,
};

use crate::{
    commands::{
        lease::{
            release::{self, Ending, is_canceling},
            touch,
        },
        placement::{learn, start_failure},
    },
    step::{Step, attempt, authorized_job::Named, writer::Writer},
};

/// How a failure reason is handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Rule {
    /// Whether the command ran. If not, the failure is not counted as an attempt.
    attempt: bool,
    then: Then,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Then {
    /// Retry as long as the policy has retries left.
    Retry,
    Never,
    /// Retry up to [`limits::START_FAILURES_MAX`] consecutive times without consuming a retry.
    StartAgain,
    /// Requeue the job, as after a release.
    Release,
    /// Requeue or fail the job, as after a lost lease.
    Lost,
}

impl Rule {
    fn of(reason: &str, retryable: Option<bool>) -> Self {
        let (attempt, then) = match reason {
            fail_reason::EXIT_NONZERO | fail_reason::SIGNAL | fail_reason::RAM | fail_reason::TIME => {
                (true, Then::Retry)
            }
            fail_reason::NOT_EXECUTABLE | fail_reason::NOT_FOUND | fail_reason::INVALID_EXIT | fail_reason::KILLED => {
                (true, Then::Never)
            }
            fail_reason::CWD_MISSING
            | fail_reason::ENV_INVALID
            | fail_reason::RESOURCES_IMPOSSIBLE
            | fail_reason::PRECEDING_OP
            | fail_reason::DEPENDENCY => (false, Then::Never),
            fail_reason::START_FAILED => (false, Then::StartAgain),
            fail_reason::INTERRUPTED => (false, Then::Release),
            fail_reason::LOST_CONTACT => (true, Then::Lost),
            _ => (true, Then::Retry),
        };
        // A holder can suppress a retry, but cannot request a retry that the reason rules out.
        let then = if then == Then::Retry && retryable == Some(false) { Then::Never } else { then };
        Self { attempt, then }
    }
}

pub fn failure(step: &mut Step, named: Named, failed: &Failure) {
    let rule = Rule::of(counted_reason(step, failed), failed.retryable);
    let raise = matches!(failed.reason, fail_reason::RAM | fail_reason::TIME);
    if raise {
        learn::learn(step, named.id(), failed.report);
    }
    let shape = &step.live(named.id()).expect("a job under a lease is live").shape;
    let asked = step.state.needs(shape);
    let raise = raise && !(step.state.level >= FeatureLevel(4) && shape.needs_override == needs_override::OWN);
    let most = if raise { learn::most(step, named.id()) } else { learn::Most::default() };
    let elsewhere = start_failure::hold(step, named.id(), failed);
    step.change(named, |job, writer| {
        count_attempt(job, writer, rule);
        touch::add_log(job, writer, &failed.report.log, failed.report.log_seq);
        if rule.then == Then::Release {
            let (delay_ms, report) = (failed.delay_ms.unwrap_or(0), failed.report);
            let ending = Ending { ended_by: LeaseEnd::FinishedFailure, delay_ms, reason: failed.reason, report };
            return release::give_back(job, writer, &ending);
        }
        if raise {
            learn::raise(job, asked, failed, most);
        }
        attempt::record(job, writer, Some(failed.reason), failed.report);
        let ran_ms = attempt::ran_ms(job, failed.report, writer.clocks.wall);
        let canceling = is_canceling(job);
        let lease = job.end_lease(LeaseEnd::FinishedFailure, writer.clocks.wall);
        if canceling {
            job.cancel_rest(writer.clocks.wall);
        } else if lease.cancel_after {
            job.fail_one(writer.clocks.wall);
        } else if let Some(hold) = elsewhere {
            let runs = job.current_op_mut().runs_mut();
            runs.start_failures = runs.start_failures.saturating_add(1);
            job.hold = hold;
        } else {
            settle(job, writer, rule, failed, ran_ms);
        }
    });
}

/// Returns the reason that selects the retry rule. Since feature level 7, exit code 128 is retried like any other exit
/// code, because some commands use 128 for every error.
fn counted_reason<'a>(step: &Step, failed: &Failure<'a>) -> &'a str {
    let is_128 = failed.reason == fail_reason::INVALID_EXIT && failed.report.exit_code == Some(128);
    let counts = is_128 && failed.retryable != Some(false) && step.state.level >= FeatureLevel(7);
    if counts { fail_reason::EXIT_NONZERO } else { failed.reason }
}

/// Corrects the attempt count. Finishing a reserved op implies that the op started. A command that could not run is not
/// an attempt, even if the holder reported a start. An interrupted run is counted only if the job must not run twice,
/// because the run is then treated as lost.
fn count_attempt(job: &mut Job, writer: &Writer, rule: Rule) {
    let lost = rule.then == Then::Release && !job.policy.rerun_on_loss;
    match &job.current_op().status {
        OpStatus::Reserved(_) if rule.attempt => job.start(writer.clocks.wall),
        OpStatus::Reserved(_) => {}
        _ if rule.attempt || lost => {}
        _ => {
            let runs = job.current_op_mut().runs_mut();
            runs.attempts = runs.attempts.saturating_sub(1);
            runs.exec_at = Stamp::NONE;
        }
    }
}

/// Schedules a retry, or applies the job's failure policy if no retry is allowed.
fn settle(job: &mut Job, writer: &mut Writer, rule: Rule, failed: &Failure, ran_ms: u64) {
    let (retries, too_long) = (job.policy.retries, job.policy.no_retry_after_ms.is_some_and(|max| ran_ms > max));
    let runs = job.current_op_mut().runs_mut();
    if rule.then != Then::StartAgain {
        runs.start_failures = 0;
    }
    match rule.then {
        Then::Retry if runs.retries_used < retries && !too_long => {
            runs.retries_used += 1;
            let failures = runs.retries_used;
            hold(job, writer, failed, failures);
        }
        Then::StartAgain if runs.start_failures < limits::START_FAILURES_MAX => {
            runs.start_failures += 1;
            let failures = runs.start_failures;
            hold(job, writer, failed, failures);
        }
        Then::Lost => attempt::lose(job, writer),
        Then::Retry | Then::StartAgain | Then::Never | Then::Release => attempt::give_up(job, writer),
    }
}

fn hold(job: &mut Job, writer: &Writer, failed: &Failure, failures: u32) {
    let delay_ms = failed.delay_ms.unwrap_or_else(|| attempt::back_off(job, failures));
    attempt::delay(job, writer.clocks.cluster, delay_ms);
}

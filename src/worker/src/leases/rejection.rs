//! How a lease holder handles a rejected call. The built-in pool and remote workers share these rules.
//!
//! | Cause of the rejection | The holder |
//! |---|---|
//! | The lease is lost | Stops the command and reports nothing: another worker runs the job, or no worker may |
//! | A renewal is stale | Stops the command and reports its outcome, which the queue accepts after a grace period |
//! | Temporary: no leader, no space, busy | Retains the call and retries later |
//! | Part of the call is invalid | Retries without that part, and notes this in the job's log |
//!
//! Oversized or invalid output therefore costs at most that output. Three parts of a success are exceptions: the
//! outcome itself, the result, and the jobs that the command submits. Without them, later work would proceed with
//! incomplete data. If the queue rejects any of these, the attempt fails with an explanation.
//!
//! The same steps fit a call to the limits before it is sent. Rejected alternative: fewer, coarser steps. A command
//! would then lose its progress because of an oversized checkpoint, or its entire log because of one oversized line.

use raftq_types::{
    command::{FinishReport, LeaseAction},
    error_code::ErrorCode,
    limits,
    refusal::Refusal,
};

use super::LeaseCall;
use crate::{
    leases::actions::{LOG_MESSAGE, LogLines},
    protocol::failure_reason::FailureReason,
};

/// All log lines that this module writes start with this.
const NOTICE_PREFIX: &str = "raftq truncated or dropped ";

/// Why a call was rejected, whether the response came over HTTP or from the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseRejection {
    /// The error code of the HTTP API.
    pub code: Box<str>,
    /// The invalid field, if the response identifies it.
    pub field: Option<Box<str>>,
    pub message: Box<str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RejectionKind {
    /// The holder no longer has the lease.
    LeaseLost,
    /// The cluster temporarily rejects this call or all calls.
    Temporary,
    /// The cluster will never accept the call as it is.
    InvalidContent,
}

impl From<&Refusal> for LeaseRejection {
    fn from(refusal: &Refusal) -> Self {
        let field = refusal.field().map(Into::into);
        Self { code: refusal.code().into(), field, message: refusal.to_string().into() }
    }
}

impl LeaseRejection {
    pub fn kind(&self) -> RejectionKind {
        match ErrorCode::parse(&self.code) {
            Some(ErrorCode::StaleLease | ErrorCode::NotClaimed | ErrorCode::NotFound | ErrorCode::Finished) => {
                RejectionKind::LeaseLost
            }
            Some(ErrorCode::Invalid | ErrorCode::TooLarge | ErrorCode::Aborted | ErrorCode::Conflict) => {
                RejectionKind::InvalidContent
            }
            // Unknown codes from later versions are treated as temporary. If the call never succeeds, the lease
            // expires.
            _ => RejectionKind::Temporary,
        }
    }

    /// Whether the job is under a lease that this call cannot use: another holder's, or one whose grace period is over.
    pub(super) fn is_stale_lease(&self) -> bool {
        &*self.code == ErrorCode::StaleLease.as_str()
    }

    /// Returns the index of the call that caused the entire request to be rejected, such as 3 for `items[3].log`.
    pub fn item_index(&self) -> Option<usize> {
        let rest = self.field.as_deref()?.strip_prefix("items[")?;
        rest.split_once(']')?.0.parse().ok()
    }

    /// Whether this part of a call might be the cause. A rejection without a field refers to the size of the entire
    /// call.
    fn may_refer_to(&self, part: &str) -> bool {
        self.field.as_deref().is_none_or(|field| field.split(['.', '[', ']']).any(|name| name == part))
    }

    /// Builds a line for the job's log that explains which part was omitted or truncated, and why.
    fn log_notice(&self, subject: &str) -> (Box<str>, Box<str>) {
        let text = format!("{NOTICE_PREFIX}{subject}: {}", self.message);
        (LOG_MESSAGE.into(), limits::truncate_text(&text, limits::LOG_LINE_BYTES_MAX).into())
    }
}

impl LeaseCall {
    /// Truncates or removes every part that exceeds a limit, and notes this in the job's log.
    pub fn truncate_to_limits(mut self) -> Self {
        while let Err(refusal) = self.check() {
            let reduced = self.clone().without_rejected_part(&LeaseRejection::from(&refusal));
            let Some(reduced) = reduced.filter(|reduced| *reduced != self) else { break };
            self = reduced;
        }
        self
    }

    fn check(&self) -> Result<(), Refusal> {
        limits::check_count("jobs", self.children.len(), limits::JOBS_PER_REQUEST_MAX)?;
        self.action.check()
    }

    /// Returns the call without the rejected part, or `None` if nothing acceptable remains.
    pub fn without_rejected_part(mut self, rejection: &LeaseRejection) -> Option<Self> {
        self.action = match self.action {
            LeaseAction::Start { host: None, pid: None } | LeaseAction::GiveUp { reason: None } => return None,
            LeaseAction::Start { .. } => LeaseAction::Start { host: None, pid: None },
            LeaseAction::GiveUp { reason: Some(_) } => LeaseAction::GiveUp { reason: None },
            LeaseAction::Release { delay_ms, reason: Some(_) } => LeaseAction::Release { delay_ms, reason: None },
            LeaseAction::Release { reason: None, .. } => give_up(rejection),
            LeaseAction::ReleaseWithCause { delay_ms, .. } => LeaseAction::Release { delay_ms, reason: None },
            touch @ LeaseAction::Touch { .. } => strip_touch(touch, rejection)?,
            success @ (LeaseAction::Success { .. } | LeaseAction::SuccessKeepingJobs { .. }) => {
                strip_success(success, &mut self.children, rejection)
            }
            LeaseAction::With(action, _) => *action,
            // Commands have no steps.
            LeaseAction::Record(_) | LeaseAction::Suspend(_) => return None,
            LeaseAction::Failure { fail_reason, retryable, delay_ms, mut report } => {
                if truncate_report(&mut report, rejection) {
                    LeaseAction::Failure { fail_reason, retryable, delay_ms, report }
                } else {
                    give_up(rejection)
                }
            }
        };
        Some(self)
    }
}

fn strip_touch(mut touch: LeaseAction, rejection: &LeaseRejection) -> Option<LeaseAction> {
    let LeaseAction::Touch { log, progress, checkpoint, .. } = &mut touch else { return None };
    // Live output is not retained for a retry.
    let is_output = rejection.field.is_some() && rejection.may_refer_to("output");
    if rejection.may_refer_to("checkpoint") && checkpoint.take().is_some() {
        log.push(rejection.log_notice("the checkpoint"));
    } else if rejection.may_refer_to("progress") && progress.take().is_some() {
        log.push(rejection.log_notice("the progress"));
    } else if !is_output && !truncate_log(log, rejection) {
        return None;
    }
    Some(touch)
}

fn strip_success(mut success: LeaseAction, children: &mut Vec<String>, rejection: &LeaseRejection) -> LeaseAction {
    let (LeaseAction::Success { result, report, .. } | LeaseAction::SuccessKeepingJobs { result, report, .. }) =
        &mut success
    else {
        return success;
    };

    let names_jobs = rejection.field.is_some() && rejection.may_refer_to("jobs");
    let problem = if !names_jobs && rejection.may_refer_to("result") && result.take().is_some() {
        "the result was rejected"
    } else if !children.is_empty() && rejection.may_refer_to("jobs") {
        "the command's child jobs were rejected"
    } else if truncate_report(report, rejection) {
        return success;
    } else {
        "the command succeeded, but its outcome was rejected"
    };

    children.clear();
    rejected_outcome_failure(problem, rejection, std::mem::take(&mut **report))
}

/// Replaces a rejected outcome with a non-retryable failure that explains the rejection. The attempt has already run,
/// so it must finish somehow.
fn rejected_outcome_failure(subject: &str, rejection: &LeaseRejection, report: FinishReport) -> LeaseAction {
    let error = format!("{subject}: {}", rejection.message);
    let error = Some(limits::truncate_text(&error, limits::TEXT_BYTES_MAX).into());
    let fail_reason = FailureReason::InvalidExit.as_str().into();
    LeaseAction::Failure {
        fail_reason,
        retryable: Some(false),
        delay_ms: None,
        report: Box::new(FinishReport { error, ..report }),
    }
}

fn give_up(rejection: &LeaseRejection) -> LeaseAction {
    let reason = format!("the outcome was rejected: {}", rejection.message);
    LeaseAction::GiveUp { reason: Some(limits::truncate_text(&reason, limits::TEXT_BYTES_MAX).into()) }
}

/// Truncates or removes the rejected part. Returns false if the report does not have that part.
fn truncate_report(report: &mut FinishReport, rejection: &LeaseRejection) -> bool {
    let texts = [
        ("stdout", &mut report.stdout, limits::OUTPUT_BYTES_MAX),
        ("stderr", &mut report.stderr, limits::OUTPUT_BYTES_MAX),
        ("error", &mut report.error, limits::TEXT_BYTES_MAX),
        ("shell", &mut report.shell, limits::NAME_BYTES_MAX),
    ];
    for (name, text, max) in texts {
        if rejection.may_refer_to(name) && truncate_or_remove(text, max) {
            report.log.push(rejection.log_notice(name));
            return true;
        }
    }

    let numbers =
        [("wall_ms", &mut report.wall_ms), ("cpu_ms", &mut report.cpu_ms), ("peak_ram_mb", &mut report.peak_ram_mb)];
    for (name, number) in numbers {
        if rejection.field.is_some() && rejection.may_refer_to(name) && number.take().is_some() {
            return true;
        }
    }

    truncate_log(&mut report.log, rejection)
}

/// Truncates a string to its limit, or removes it if it is already within the limit. Returns false if there is no
/// string.
fn truncate_or_remove(text: &mut Option<Box<str>>, max: usize) -> bool {
    let Some(long) = text.take() else { return false };
    *text = (long.len() > max).then(|| limits::truncate_text(&long, max).into());
    true
}

/// Truncates oversized lines. If no line is oversized, replaces all lines with a note.
fn truncate_log(log: &mut LogLines, rejection: &LeaseRejection) -> bool {
    let has_own_lines = log.iter().any(|(_, text)| !text.starts_with(NOTICE_PREFIX));
    if !rejection.may_refer_to("log") || !has_own_lines {
        return false;
    }
    let too_long = |text: &str| text.len() > limits::LOG_LINE_BYTES_MAX;
    if log.iter().any(|(_, text)| too_long(text)) {
        log.iter_mut().filter(|(_, text)| too_long(text)).for_each(|(_, text)| {
            *text = limits::truncate_text(text, limits::LOG_LINE_BYTES_MAX).into();
        });
        return true;
    }
    let count = log.len();
    *log = vec![rejection.log_notice(&format!("the log ({count} lines)"))];
    true
}

#[cfg(test)]
mod tests {
    use raftq_types::{
        ids::{JobId, LeaseId},
        job::{Json, Status},
    };

    use super::*;

    fn call(action: LeaseAction) -> LeaseCall {
        LeaseCall { job: JobId(1), lease: LeaseId(1), action, children: Vec::new() }
    }

    fn line(text: &str) -> (Box<str>, Box<str>) {
        (LOG_MESSAGE.into(), text.into())
    }

    fn touch() -> LeaseCall {
        let json = |text: &str| Some(Json(text.into()));
        call(LeaseAction::Touch {
            log: vec![line("own")],
            log_seq: Some(1),
            progress: json("0.5"),
            checkpoint: json("7"),
        })
    }

    fn success() -> LeaseCall {
        let report = FinishReport { stdout: Some("out".into()), log: vec![line("own")], ..FinishReport::default() };
        let result = Some(Json("1".into()));
        let action =
            LeaseAction::Success { result, jobs: Vec::new(), atomic_children: false, report: Box::new(report) };
        LeaseCall { children: vec!["{}".into()], ..call(action) }
    }

    fn rejection(code: &str, field: Option<&str>) -> LeaseRejection {
        LeaseRejection { code: code.into(), field: field.map(Into::into), message: "because".into() }
    }

    /// Lists the remaining parts of a call.
    fn parts(call: Option<&LeaseCall>) -> String {
        let Some(call) = call else { return "nothing".into() };
        let mut parts = Vec::new();
        let mut log = |lines: &LogLines| parts.extend(lines.iter().map(|(_, text)| text.to_string()));

        match &call.action {
            LeaseAction::Touch { log: lines, progress, checkpoint, .. } => {
                log(lines);
                parts.extend(progress.iter().map(|_| "progress".to_owned()));
                parts.extend(checkpoint.iter().map(|_| "checkpoint".to_owned()));
            }
            LeaseAction::Success { result, report, .. } => {
                log(&report.log);
                parts.extend(result.iter().map(|_| "result".to_owned()));
                parts.extend(report.stdout.iter().map(|_| "stdout".to_owned()));
                parts.extend(call.children.iter().map(|_| "child".to_owned()));
            }
            LeaseAction::Failure { fail_reason, report, .. } => {
                parts.push(format!("{fail_reason}: {}", report.error.as_deref().unwrap_or_default()));
            }
            other => parts.push(format!("{other:?}")),
        }
        parts.join(", ")
    }

    #[test]
    fn rejection_drops_only_rejected_part() {
        for (call, field, left) in [
            (touch(), Some("checkpoint"), "own, raftq truncated or dropped the checkpoint: because, progress"),
            (touch(), Some("items[3].checkpoint"), "own, raftq truncated or dropped the checkpoint: because, progress"),
            (touch(), Some("progress"), "own, raftq truncated or dropped the progress: because, checkpoint"),
            (touch(), Some("log.text"), "raftq truncated or dropped the log (1 lines): because, progress, checkpoint"),
            (touch(), Some("items[0].output"), "own, progress, checkpoint"),
            (touch(), Some("lease"), "nothing"),
            (touch(), None, "own, raftq truncated or dropped the checkpoint: because, progress"),
            (success(), Some("stdout"), "own, raftq truncated or dropped stdout: because, result, child"),
            (success(), None, "invalid_exit: the result was rejected: because"),
            (
                success(),
                Some("log.type"),
                "raftq truncated or dropped the log (1 lines): because, result, stdout, child",
            ),
            (success(), Some("jobs"), "invalid_exit: the command's child jobs were rejected: because"),
        ] {
            let reduced = call.without_rejected_part(&rejection("invalid", field));
            assert_eq!(parts(reduced.as_ref()), left, "{field:?}");
        }
    }

    #[test]
    fn success_with_too_many_child_jobs_fails_with_cause() {
        let many = LeaseCall { children: vec!["{}".into(); limits::JOBS_PER_REQUEST_MAX + 1], ..success() };
        let expected = "invalid_exit: the command's child jobs were rejected: jobs: at most 10000 are allowed";
        assert_eq!(parts(Some(&many.truncate_to_limits())), expected);
    }

    /// A call that is rejected repeatedly eventually loses all of its parts. An outcome degrades to a form that the
    /// queue can accept.
    #[test]
    fn repeatedly_rejected_calls_degrade_to_minimal_form() {
        for (call, last) in [(touch(), "Touch"), (success(), "GiveUp { reason: None }")] {
            let reductions = std::iter::successors(Some(call), |call| {
                call.clone().without_rejected_part(&rejection("too_large", None))
            });
            let reductions: Vec<_> = reductions.take(20).collect();
            assert!(reductions.len() < 12, "{reductions:?}");
            let end = format!("{:?}", reductions.last().expect("the first").action);
            assert!(end.starts_with(last), "{end}");
        }
    }

    #[test]
    fn oversized_calls_are_trimmed_before_sending() {
        let long = "\u{e4}".repeat(limits::LOG_LINE_BYTES_MAX);
        let progress = Some(Json("1".repeat(limits::TEXT_BYTES_MAX + 1).into()));
        let call = call(LeaseAction::Touch { log: vec![line(&long)], log_seq: Some(1), progress, checkpoint: None });

        let fitted = call.truncate_to_limits();

        assert_eq!(fitted.action.check(), Ok(()));
        let LeaseAction::Touch { log, progress: None, .. } = fitted.action else { panic!("without its progress") };
        assert!(log[0].1.len() > limits::LOG_LINE_BYTES_MAX - 5, "{log:?}");
        assert!(log[1].1.contains("the progress"), "{log:?}");

        assert_eq!(touch().truncate_to_limits(), touch());
    }

    #[test]
    fn error_codes_distinguish_lost_lease() {
        for (code, meaning) in [
            ("stale_lease", RejectionKind::LeaseLost),
            ("not_claimed", RejectionKind::LeaseLost),
            ("not_found", RejectionKind::LeaseLost),
            ("finished", RejectionKind::LeaseLost),
            ("invalid", RejectionKind::InvalidContent),
            ("too_large", RejectionKind::InvalidContent),
            ("no_space", RejectionKind::Temporary),
            ("drained", RejectionKind::Temporary),
            ("busy", RejectionKind::Temporary),
            ("internal", RejectionKind::Temporary),
            ("of_a_later_version", RejectionKind::Temporary),
        ] {
            assert_eq!(rejection(code, None).kind(), meaning, "{code}");
        }
        let stale = Refusal::StaleLease { status: Status::Queued, owner: None };
        assert_eq!(LeaseRejection::from(&stale).kind(), RejectionKind::LeaseLost);
        assert_eq!(rejection("invalid", Some("items[12].log.text")).item_index(), Some(12));
        assert_eq!(rejection("invalid", Some("claim.queues")).item_index(), None);
    }
}

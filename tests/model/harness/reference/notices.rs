//! Failures that require a notification (docs/guides/retries.md, Failure notifications).

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    applied::CommandResponse,
    command::{Notification, PolicyChange},
    ids::JobId,
    job::{FailureRule, Spec, Status, Suspension},
    notice::{FailureNotice, NoticeId, PendingNotices},
    refusal::Refusal,
};

use super::{Model, rejections::invalid, validation::invalid_text};

/// The state of failure notifications.
#[derive(Clone, Debug, Default)]
pub struct Failures {
    /// The cluster's command.
    pub command: Option<Arc<str>>,
    /// The pending notices. The core chooses the numbers within one entry.
    pub notices: PendingNotices,
    /// The status of each job when it last changed.
    statuses: BTreeMap<JobId, Status>,
}

impl Model {
    pub(super) fn set_policy(&mut self, change: &PolicyChange, command: Option<&Arc<str>>) -> CommandResponse {
        if let Some(field) = invalid_text("on_failure_run", command.map(|command| &**command)) {
            return CommandResponse::Refused(invalid(field));
        }
        let answer = self.set_settings(change);
        if answer == CommandResponse::Done {
            self.failures.command = command.filter(|command| !command.trim().is_empty()).cloned();
        }
        answer
    }

    /// Called for each change of a job.
    pub(super) fn note_job(&mut self, id: JobId) {
        let status = self.jobs[&id].status();
        let rule = self.jobs[&id].spec.policy.on_failure.clone();
        let old_status = self.failures.statuses.insert(id, status);
        if old_status != Some(status) && matches!(status, Status::Suspended | Status::Error) {
            // A job that an operator put on hold has not failed.
            if !self.jobs[&id].is_suspended(Suspension::OnHold) {
                self.note(&rule, FailureNotice::Job(id));
            }
            self.count(id, |counts| counts.suspensions += u32::from(status == Status::Suspended));
        }
    }

    pub(super) fn note(&mut self, rule: &FailureRule, notice: FailureNotice) {
        let has_command = match rule.command() {
            Some(own) => !own.trim().is_empty(),
            None => self.failures.command.is_some(),
        };
        if has_command {
            let number = self.failures.notices.keys().filter(|id| id.index == self.index).count() as u32;
            self.failures.notices.insert(NoticeId { index: self.index, number }, notice);
        }
    }

    /// A notice stays pending while the queue is not accepting jobs.
    pub(super) fn submit_notifications(&mut self, notifications: &[Notification]) -> CommandResponse {
        for Notification { notice, job } in notifications {
            let is_known = self.failures.notices.contains_key(notice);
            if is_known && job.as_ref().is_none_or(|job| self.takes(job)) {
                self.failures.notices.remove(notice);
            }
        }
        CommandResponse::Done
    }

    fn takes(&mut self, job: &Spec) -> bool {
        let mut job = job.clone();
        if self.check_environment(&job).is_err() {
            job.environment = None;
        }
        self.drained().is_none()
            && !matches!(self.submit_batch(&[Ok(Arc::new(job))], false)[0], Err(Refusal::QueueFull { .. }))
    }
}

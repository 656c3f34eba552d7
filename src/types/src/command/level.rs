//! Keeps a command out of the log while a member may be unable to decode it, because that member would stop.

use std::sync::Arc;

use crate::{
    command::{Command, ScheduleChange, TokenChange},
    feature_level::FeatureLevel,
    job::Spec,
    refusal::{Refusal, StateCause},
};

impl Command {
    /// Rejects a command that uses a feature of the newest level, unless that level is active.
    pub fn check_level(&self, level: FeatureLevel) -> Result<(), Refusal> {
        match (level < FeatureLevel::NEWEST).then(|| self.newest_feature()).flatten() {
            Some(feature) => Err(StateCause::NeedsUpgrade { feature: feature.into() }.into()),
            None => Ok(()),
        }
    }

    /// Returns the name of a variant or field in this command that the newest level has added.
    fn newest_feature(&self) -> Option<&'static str> {
        match self {
            Self::Chunk { command, .. }
            | Self::IfVersion { command, .. }
            | Self::As(_, command)
            | Self::Anonymous(command) => command.newest_feature(),
            Self::Token(TokenChange::Renew { .. }) => Some("token renewals"),
            Self::Token(TokenChange::HandOver { .. }) => Some("token handovers"),
            // At older levels, a deletion changes the rights of the user's jobs.
            Self::Token(TokenChange::Forget { .. }) => Some("token deletions"),
            Self::Outbox { .. } => Some("outboxes"),
            _ => self.has_spec(|spec| spec.failure_job.is_some()).then_some("failure jobs"),
        }
    }

    fn has_spec(&self, matches: impl Fn(&Arc<Spec>) -> bool) -> bool {
        match self {
            Self::Submit { jobs, .. } | Self::SubmitOnce { jobs, .. } | Self::SubmitAgain { jobs, .. } => {
                jobs.iter().flatten().any(matches)
            }
            Self::Leases { items, .. } => items.iter().flat_map(|item| item.action.jobs()).flatten().any(matches),
            Self::Edit { edit, .. } | Self::EditNeeds { edit, .. } | Self::EditAndRestart { edit, .. } => {
                edit.spec.iter().flatten().any(matches)
            }
            Self::Schedule(
                ScheduleChange::Put { definition, .. } | ScheduleChange::PutUnlessDeployed { definition, .. },
            ) => matches(&definition.spec),
            Self::Schedule(ScheduleChange::Edit { edit, .. }) => edit.spec.iter().any(|(spec, _)| matches(spec)),
            Self::Deploy(deploy) | Self::DeployWithQueues(deploy, _) => {
                deploy.schedules.values().any(|definition| matches(&definition.spec))
            }
            Self::SignalByKey { job, .. } => job.iter().any(matches),
            _ => false,
        }
    }
}

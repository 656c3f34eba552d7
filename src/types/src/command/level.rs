//! Keeps a command out of the log while a member may be unable to decode it, because that member would stop.

use crate::{
    command::{Command, LeaseAction, LeaseActionModifier, ScheduleChange},
    feature_level::FeatureLevel,
    refusal::{Refusal, StateCause},
};

const UNDOS: &str = "undoing steps";

impl LeaseAction {
    pub fn has_history_report(&self) -> bool {
        self.modifiers().any(|modifier| matches!(modifier, LeaseActionModifier::History(_)))
    }
}

impl Command {
    /// Rejects a command that uses a feature of the newest level, unless that level is active.
    pub fn check_level(&self, level: FeatureLevel) -> Result<(), Refusal> {
        match self.newest_feature().filter(|_| level < FeatureLevel::NEWEST) {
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
            Self::Schedule(ScheduleChange::Advance(step)) if step.missed.is_some() => Some("recording missed runs"),
            Self::Schedule(ScheduleChange::Edit { .. }) => Some("editing a schedule"),
            Self::CreateLimit { .. } => Some("creating a limit only if it is absent"),
            Self::SignalStep { .. } => Some("signaling a step"),
            Self::EditAndRestart { .. } => Some("restarting a workflow in an edit"),
            Self::SubmitAgain { jobs, .. } if jobs.iter().flatten().any(|spec| spec.files.is_some()) => Some("files"),
            Self::Submit { jobs, .. } | Self::SubmitAgain { jobs, .. }
                if jobs.iter().flatten().any(|spec| spec.key.is_some()) =>
            {
                Some("keys")
            }
            Self::AcceptCode { .. } => Some("accepting new code"),
            Self::ForceDelete { .. } => Some("a forced deletion"),
            Self::Claim(claim) | Self::Leases { claim: Some(claim), .. } if claim.undo => Some(UNDOS),
            Self::Leases { items, .. } if items.iter().any(|item| item.action.has_history_report()) => Some(UNDOS),
            _ => None,
        }
    }
}

//! Keeps a command out of the log while a member may be unable to decode it, because that member would stop.

use crate::{
    command::{Command, TokenChange},
    feature_level::FeatureLevel,
    refusal::{Refusal, StateCause},
};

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
            Self::Token(TokenChange::Renew { .. }) => Some("token renewals"),
            Self::Token(TokenChange::HandOver { .. }) => Some("token handovers"),
            // At older levels, a deletion changes the rights of the user's jobs.
            Self::Token(TokenChange::Forget { .. }) => Some("token deletions"),
            _ => None,
        }
    }
}

//! The reasons for a failure that a runner can find out (docs/reference/worker-protocol.md, Reasons, has all).
//!
//! Less obvious cases: arguments that do not parse and a `stdin_file` that cannot be opened are `env_invalid`, because
//! nothing ran and nothing would the next time. A result or jobs file that breaks its rules is `invalid_exit`, because
//! the command ran but its outcome can't be trusted. If the supervisor died while the command ran, the reason is
//! `lost_contact`.

use raftq_types::fail_reason;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FailureReason {
    ExitNonzero,
    /// The command died by a signal that raftq did not send.
    Signal,
    /// The command exceeded `max_ram_mb`, or was killed because the machine is short of memory.
    Ram,
    /// The command exceeded `timeout_s`.
    Time,
    NotExecutable,
    NotFound,
    InvalidExit,
    /// A user stopped the command.
    Killed,
    CwdMissing,
    EnvInvalid,
    StartFailed,
    /// The worker is shutting down, or lost its permit to run commands.
    Interrupted,
    /// The supervisor died, and its commands with it.
    LostContact,
}

impl FailureReason {
    pub fn all() -> impl Iterator<Item = Self> {
        std::iter::successors(Some(Self::ExitNonzero), |reason| reason.next())
    }

    /// The next reason. The compiler checks that none is missing here, and so none in [`Self::all`].
    fn next(self) -> Option<Self> {
        match self {
            Self::ExitNonzero => Some(Self::Signal),
            Self::Signal => Some(Self::Ram),
            Self::Ram => Some(Self::Time),
            Self::Time => Some(Self::NotExecutable),
            Self::NotExecutable => Some(Self::NotFound),
            Self::NotFound => Some(Self::InvalidExit),
            Self::InvalidExit => Some(Self::Killed),
            Self::Killed => Some(Self::CwdMissing),
            Self::CwdMissing => Some(Self::EnvInvalid),
            Self::EnvInvalid => Some(Self::StartFailed),
            Self::StartFailed => Some(Self::Interrupted),
            Self::Interrupted => Some(Self::LostContact),
            Self::LostContact => None,
        }
    }

    pub fn as_str(self) -> &'static str {
        match self {
            Self::ExitNonzero => fail_reason::EXIT_NONZERO,
            Self::Signal => fail_reason::SIGNAL,
            Self::Ram => fail_reason::RAM,
            Self::Time => fail_reason::TIME,
            Self::NotExecutable => fail_reason::NOT_EXECUTABLE,
            Self::NotFound => fail_reason::NOT_FOUND,
            Self::InvalidExit => fail_reason::INVALID_EXIT,
            Self::Killed => fail_reason::KILLED,
            Self::CwdMissing => fail_reason::CWD_MISSING,
            Self::EnvInvalid => fail_reason::ENV_INVALID,
            Self::StartFailed => fail_reason::START_FAILED,
            Self::Interrupted => fail_reason::INTERRUPTED,
            Self::LostContact => fail_reason::LOST_CONTACT,
        }
    }

    /// Whether a retry may help. The queue itself limits two of them: `start_failed` to five retries, and
    /// `lost_contact` to `lost_limit`.
    pub fn is_retryable(self) -> bool {
        match self {
            Self::ExitNonzero | Self::Signal | Self::Ram | Self::Time | Self::StartFailed | Self::LostContact => true,
            Self::NotExecutable | Self::NotFound | Self::InvalidExit | Self::Killed => false,
            Self::CwdMissing | Self::EnvInvalid | Self::Interrupted => false,
        }
    }

    /// Whether the failure might be specific to this machine.
    pub fn may_be_machine_specific(self) -> bool {
        match self {
            Self::CwdMissing | Self::EnvInvalid | Self::NotFound | Self::NotExecutable | Self::StartFailed => true,
            Self::ExitNonzero | Self::Signal | Self::Ram | Self::Time | Self::InvalidExit | Self::Killed => false,
            Self::Interrupted | Self::LostContact => false,
        }
    }

    /// The reason for the exit code of a command that was not stopped. `None` means success.
    pub(crate) fn from_exit_code(code: i32) -> Option<Self> {
        match code {
            0 => None,
            126 => Some(Self::NotExecutable),
            127 => Some(Self::NotFound),
            128 => Some(Self::InvalidExit),
            _ => Some(Self::ExitNonzero),
        }
    }
}

impl std::fmt::Display for FailureReason {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str(self.as_str())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_codes_have_distinct_reasons() {
        assert_eq!(FailureReason::from_exit_code(0), None);
        assert_eq!(FailureReason::from_exit_code(1), Some(FailureReason::ExitNonzero));
        assert_eq!(FailureReason::from_exit_code(126), Some(FailureReason::NotExecutable));
        assert_eq!(FailureReason::from_exit_code(127), Some(FailureReason::NotFound));
        assert_eq!(FailureReason::from_exit_code(128), Some(FailureReason::InvalidExit));
        assert_eq!(FailureReason::from_exit_code(137), Some(FailureReason::ExitNonzero));
    }

    #[test]
    fn names_match_api() {
        for reason in
            [FailureReason::ExitNonzero, FailureReason::CwdMissing, FailureReason::LostContact, FailureReason::Ram]
        {
            assert_eq!(serde_json::to_string(&reason).unwrap(), format!("\"{reason}\""));
        }
    }
}

//! The `[commands]` section, in raw and validated form.

use raftq_types::job::{KIND_EXEC, KIND_SLEEP};

use super::{ConfigError, macros::settings};

settings! {
    /// The raw settings for which commands a node runs, and as which user.
    pub struct RawCommands {
        /// [User that commands run as](../operations/command-isolation.md).
        ///
        /// Type: user. Default: the node's user.
        user: String = "RAFTQ_COMMANDS_USER",
        /// Additional users that a job or a token can select.
        ///
        /// Type: list of users. Default: none.
        users: Vec<String> = "RAFTQ_COMMANDS_USERS",
        /// Kinds of ops that the pool runs on this node. Set to `[]` to disable the pool on this node.
        ///
        /// Type: list of `exec`, `sleep`. Default: both.
        kinds: Vec<String> = "RAFTQ_COMMANDS_KINDS",
        /// Allows commands to run as the node's user even when the cluster requires tokens.
        ///
        /// Type: boolean. Default: false.
        same_user: bool = "RAFTQ_COMMANDS_SAME_USER",
    }
}

/// Which commands a node runs, and as which user.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommandSettings {
    /// The default user for commands. `None` selects the node's user.
    pub user: Option<String>,
    /// The users that a job can specify in addition to `user`.
    pub users: Vec<String>,
    /// The enabled op kinds, a subset of `exec` and `sleep`.
    pub kinds: Vec<String>,
    /// The operator accepts that commands can read the node's files.
    pub same_user: bool,
}

impl RawCommands {
    pub(super) fn settings(self) -> Result<CommandSettings, ConfigError> {
        let known = [KIND_EXEC, KIND_SLEEP];
        let kinds = self.kinds.unwrap_or_else(|| known.map(str::to_owned).to_vec());
        if let Some(kind) = kinds.iter().find(|kind| !known.contains(&kind.as_str())) {
            return Err(ConfigError::CommandKind { kind: kind.clone() });
        }
        let users = self.users.unwrap_or_default();
        let same_user = self.same_user.unwrap_or(false);
        match self.user {
            Some(_) if same_user => Err(ConfigError::SameUser),
            None if !users.is_empty() => Err(ConfigError::NoDefaultUser),
            user => Ok(CommandSettings { user, users, kinds, same_user }),
        }
    }
}

impl CommandSettings {
    /// Whether any user who can submit jobs can read the node's files, without the operator having accepted that risk.
    pub fn exposes_node_files(&self) -> bool {
        self.user.is_none() && !self.same_user && self.kinds.iter().any(|kind| kind == KIND_EXEC)
    }
}

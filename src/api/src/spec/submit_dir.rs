//! Adds the submitter's directory to commands that do not specify one.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::job::KIND_EXEC;
use serde_json::value::{RawValue, to_raw_value};

use super::{OpSpec, Spec};
use crate::spec::exec_args::{ExecArgs, SUBMIT_DIR};

/// The command of a job or of an op, which have the same fields for it.
macro_rules! command_of {
    ($spec:ident) => {
        CommandFields {
            kind: &$spec.kind,
            written: $spec.argv.is_some() || $spec.shell.is_some(),
            cwd: &$spec.cwd,
            env: &mut $spec.env,
            args: &mut $spec.args,
        }
    };
}

impl Spec {
    /// Makes commands without a `cwd` run in `directory`.
    pub fn submitted_in(&mut self, directory: &str) {
        command_of!(self).set_submit_dir(directory);
        self.ops.iter_mut().flatten().for_each(|op| op.set_submit_dir(directory));
    }
}

impl OpSpec {
    fn set_submit_dir(&mut self, directory: &str) {
        command_of!(self).set_submit_dir(directory);
    }
}

/// The fields of a command, which can belong to an op or to a job with one op.
struct CommandFields<'s> {
    kind: &'s Option<Arc<str>>,
    /// The command uses inline fields instead of `args`.
    written: bool,
    cwd: &'s Option<String>,
    env: &'s mut Option<BTreeMap<String, String>>,
    args: &'s mut Option<Box<RawValue>>,
}

impl CommandFields<'_> {
    fn set_submit_dir(self, directory: &str) {
        if self.written && self.cwd.is_none() {
            set_dir_variable(self.env, directory);
        }
        let in_args = self.args.as_ref().filter(|_| self.kind.as_deref() == Some(KIND_EXEC));
        // Malformed args are left unchanged for the server to reject.
        if let Some(mut exec) = in_args.and_then(|args| serde_json::from_str::<ExecArgs>(args.get()).ok())
            && exec.cwd.is_none()
        {
            set_dir_variable(&mut exec.env, directory);
            *self.args = to_raw_value(&exec).ok();
        }
    }
}

fn set_dir_variable(env: &mut Option<BTreeMap<String, String>>, directory: &str) {
    env.get_or_insert_default().entry(SUBMIT_DIR.to_owned()).or_insert_with(|| directory.to_owned());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_without_directory_use_submit_directory() {
        for (text, expect) in [
            (r#"{"argv":["./a"]}"#, r#"{"argv":["./a"],"env":{"RAFTQ_SUBMIT_DIR":"/srv"}}"#),
            (r#"{"shell":"ls","env":{"A":"b"}}"#, r#"{"shell":"ls","env":{"A":"b","RAFTQ_SUBMIT_DIR":"/srv"}}"#),
            (r#"{"shell":"ls","cwd":"/x"}"#, r#"{"shell":"ls","cwd":"/x"}"#),
            (r#"{"sleep":1}"#, r#"{"sleep":1}"#),
            (r#"{"kind":"mail","args":{"argv":["x"]}}"#, r#"{"kind":"mail","args":{"argv":["x"]}}"#),
            (
                r#"{"kind":"exec","args":{"shell":"ls"}}"#,
                r#"{"kind":"exec","args":{"shell":"ls","env":{"RAFTQ_SUBMIT_DIR":"/srv"}}}"#,
            ),
            (
                r#"{"ops":[{"argv":["a"]},{"argv":["b"],"cwd":"/x"}]}"#,
                r#"{"ops":[{"argv":["a"],"env":{"RAFTQ_SUBMIT_DIR":"/srv"}},{"argv":["b"],"cwd":"/x"}]}"#,
            ),
        ] {
            let mut spec: Spec = serde_json::from_str(text).expect(text);
            spec.submitted_in("/srv");
            assert_eq!(serde_json::to_string(&spec).expect("specs encode"), expect);
        }
    }
}

//! Unique keys derived from commands. A key covers everything that affects what the command does. It excludes limits,
//! priority, queue and retries, so a list can be resubmitted with different values for them.
//!
//! `raftq submit --once` and `--unique-command` compute the first part from the command and its directory
//! ([`job_key`]). The node that receives the submission adds the variables, files and user ([`whole_key`]), so clients
//! of every version get the same keys. An older job has only the first part, and is a duplicate if it does the same
//! work ([`does_the_same`]).

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    job::{self, Json, KIND_EXEC, KIND_SLEEP, Payload, is_command},
    spec::derived_key::{COMMAND_PREFIX, OPS_PREFIX, WORK_PREFIX, is_digest},
};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use super::{Spec, to_model::KIND_BODY};
use crate::spec::exec_args::{ExecArgs, SUBMIT_DIR};

/// Returns a key that identifies a command and its directory. `directory` replaces the spec's `cwd`, which may be a
/// link to it.
pub fn command_key(spec: &Spec, directory: Option<&str>) -> String {
    let identity = (&spec.argv, &spec.shell, directory, &spec.sleep, &spec.kind, &spec.args, &spec.body);
    let text = serde_json::to_vec(&identity).expect("strings and JSON always encode");
    format!("{COMMAND_PREFIX}{:032x}", xxh3_128(&text))
}

/// Returns the first part of the key for a job, which can have several ops. A job without a directory is not tied to
/// one.
pub fn job_key(spec: &Spec) -> String {
    match &spec.ops {
        None => command_key(spec, spec.cwd.as_deref()),
        Some(ops) => format!("{OPS_PREFIX}{:032x}", xxh3_128(&serde_json::to_vec(ops).expect("specs encode"))),
    }
}

/// Splits a command key into its two parts. The second exists only if more than the command and its directory
/// identifies the work.
pub(crate) fn split_key(unique: &str) -> Option<(&str, Option<&str>)> {
    let digests = unique.strip_prefix(COMMAND_PREFIX)?;
    let (first, second) = digests.split_once('-').map_or((digests, None), |(first, second)| (first, Some(second)));
    let are_digests = [Some(first), second].into_iter().flatten().all(is_digest);
    are_digests.then(|| (&unique[..COMMAND_PREFIX.len() + first.len()], second))
}

/// Whether this may be the first part of a key.
pub fn is_first_part(unique: &str) -> bool {
    unique.strip_prefix(OPS_PREFIX).is_some_and(is_digest) || matches!(split_key(unique), Some((_, None)))
}

/// Returns a digest of an inherited environment without its session variables, or `None` if no variables remain.
pub fn inherited(environment: &Json) -> Option<Inherited> {
    digest_without(environment, is_session_variable)
}

pub(super) fn digest_without(environment: &Json, is_ignored: fn(&str) -> bool) -> Option<Inherited> {
    let variables: BTreeMap<String, String> = serde_json::from_str(&environment.0).ok()?;
    let telling: BTreeMap<_, _> = variables.into_iter().filter(|(name, _)| !is_ignored(name)).collect();
    (!telling.is_empty()).then(|| digest(&telling))
}

pub type Inherited = u128;

/// Completes a key whose first part the submitter sent. Returns `None` if the key is already complete or is not a
/// command key.
pub fn whole_key(spec: &job::Spec, inherited: Option<Inherited>) -> Option<String> {
    let unique = spec.unique.as_deref()?;
    if unique.strip_prefix(OPS_PREFIX).is_some_and(is_digest) {
        let WorkFingerprint { ops, inherited } = WorkFingerprint::from_spec(spec, inherited, true);
        return Some(format!("{WORK_PREFIX}{:032x}", digest(&(ops, inherited))));
    }
    match split_key(unique)? {
        (first, None) => Some(append_work_digest(first, spec, inherited)).filter(|whole| whole != unique),
        (_, Some(_)) => None,
    }
}

/// Appends a digest of everything other than the command and its directory to the first part of a key.
pub(crate) fn append_work_digest(first: &str, spec: &job::Spec, inherited: Option<Inherited>) -> String {
    match WorkFingerprint::from_spec(spec, inherited, true).rest() {
        Some(rest) => format!("{first}-{:032x}", digest(&rest)),
        None => first.to_owned(),
    }
}

/// Returns whether `old`, whose key has only the first part, does the same work as `new`. Jobs from the first release
/// did not record their submit directory.
pub fn does_the_same(new: (&job::Spec, Option<Inherited>), old: (&job::Spec, Option<Inherited>)) -> bool {
    let old = WorkFingerprint::from_spec(old.0, old.1, true);
    [true, false].into_iter().any(|with_directory| WorkFingerprint::from_spec(new.0, new.1, with_directory) == old)
}

/// Returns the directory in which a job's first command runs.
#[doc(hidden)]
pub fn command_directory(spec: &job::Spec) -> Option<String> {
    let op = spec.ops.iter().find(|op| is_command(&op.kind))?;
    let Payload::Args(args) = &op.payload else { return None };

    let exec: ExecArgs = serde_json::from_str(&args.0).ok()?;
    exec.cwd.or_else(|| exec.env?.remove(SUBMIT_DIR))
}

/// Returns the stored form of a revision.
#[doc(hidden)]
pub fn revision_digest(revision: &str) -> u64 {
    xxh3_64(revision.as_bytes())
}

/// An edit of the work yields a revision that no row has, so that submitting the table again restores the row.
pub(crate) fn edited_revision(old: &job::Spec, new: &job::Spec) -> Option<u64> {
    let revision = old.revision?;
    let is_same = does_the_same((new, None), (old, None)) && new.params == old.params;
    Some(if is_same { revision } else { xxh3_64(&revision.to_le_bytes()) })
}

/// Returns a short text that identifies strings, or collections of strings.
#[doc(hidden)]
pub fn text_digest(value: &impl serde::Serialize) -> String {
    format!("{:032x}", digest(value))
}

fn digest(value: &impl serde::Serialize) -> u128 {
    xxh3_128(&serde_json::to_vec(value).expect("strings, numbers and maps of strings always encode"))
}

/// What the ops of a job do, whatever limits and priorities they have.
#[derive(PartialEq)]
struct WorkFingerprint {
    ops: Vec<OpFingerprint>,
    inherited: Option<Inherited>,
}

#[derive(PartialEq, serde::Serialize)]
enum OpFingerprint {
    Command(Box<ExecArgs>),
    /// The kind, and the digest of its input.
    Other(Arc<str>, u128),
}

impl WorkFingerprint {
    fn from_spec(spec: &job::Spec, inherited: Option<Inherited>, with_directory: bool) -> Self {
        let op = |op: &job::OpSpec| match &op.payload {
            Payload::Args(args) if is_command(&op.kind) => {
                let mut exec: ExecArgs = serde_json::from_str(&args.0).unwrap_or_default();
                exec.timeout_s = None;
                exec.max_ram_mb = None;
                if let Some(env) = exec.env.as_mut().filter(|_| !with_directory) {
                    env.remove(SUBMIT_DIR);
                }
                exec.env = exec.env.filter(|env| !env.is_empty());
                OpFingerprint::Command(exec.into())
            }
            Payload::Args(Json(text)) | Payload::Text(text) => {
                OpFingerprint::Other(op.kind.clone(), xxh3_128(text.as_bytes()))
            }
            Payload::Binary(bytes) => OpFingerprint::Other(op.kind.clone(), xxh3_128(bytes)),
        };

        Self { ops: spec.ops.iter().map(op).collect(), inherited }
    }

    /// Returns `None` if the command line and directory alone identify the command.
    fn rest(self) -> Option<(ExecArgs, Option<Inherited>)> {
        let OpFingerprint::Command(exec) = self.ops.into_iter().next()? else { return None };
        let rest = ExecArgs { argv: None, shell: None, cwd: None, ..*exec };
        (rest != ExecArgs::default() || self.inherited.is_some()).then_some((rest, self.inherited))
    }
}

/// Variables that a login, a terminal or a service manager sets for each session. They are ignored so that a list
/// resubmitted the next day has the same keys. A change to this list changes stored keys ([`super::legacy_key`]).
const SESSION_VARIABLES: [&str; 29] = [
    "COLORTERM",
    "COLUMNS",
    "CONDA_PROMPT_MODIFIER",
    "CONDA_SHLVL",
    "DBUS_SESSION_BUS_ADDRESS",
    "DESKTOP_STARTUP_ID",
    "DISPLAY",
    "GIT_ASKPASS",
    "GPG_TTY",
    "INVOCATION_ID",
    "JOURNAL_STREAM",
    "KRB5CCNAME",
    "LINES",
    "LS_COLORS",
    "MANAGERPID",
    "STY",
    "SYSTEMD_EXEC_PID",
    "TERM",
    "TMUX",
    "TMUX_PANE",
    "WAYLAND_DISPLAY",
    "WINDOW",
    "WINDOWID",
    "WT_SESSION",
    "XAUTHORITY",
    "XDG_RUNTIME_DIR",
    "XDG_SEAT",
    "XDG_VTNR",
    "VTE_VERSION",
];
const SESSION_VARIABLE_PREFIXES: [&str; 13] = [
    "ALACRITTY_",
    "CONDA_PREFIX_",
    "GNOME_TERMINAL_",
    "ITERM_",
    "KITTY_",
    "KONSOLE_",
    "SSH_",
    "SUDO_",
    "TERM_",
    "VSCODE_",
    "WEZTERM_",
    "XDG_SESSION_",
    "ZELLIJ",
];

pub(super) fn is_session_variable(name: &str) -> bool {
    SESSION_VARIABLES.contains(&name) || SESSION_VARIABLE_PREFIXES.iter().any(|begin| name.starts_with(begin))
}

/// Returns the first part of the key for a stored spec, which has a kind even if the submitter omitted it.
pub(crate) fn stored_spec_key(spec: &Spec) -> String {
    let kind = spec.kind.clone().filter(|kind| ![KIND_EXEC, KIND_SLEEP, KIND_BODY].contains(&&**kind));
    command_key(&Spec { kind, ..spec.clone() }, spec.cwd.as_deref())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stored(text: &str) -> job::Spec {
        let mut spec: Spec = serde_json::from_str(text).expect(text);
        spec.unique = Some(job_key(&spec).into());
        spec.into_queue().expect(text)
    }

    fn key(text: &str) -> String {
        let spec = stored(text);
        whole_key(&spec, None).unwrap_or_else(|| spec.unique.as_deref().unwrap().to_owned())
    }

    #[test]
    fn key_covers_all_fields_that_affect_the_command() {
        let plain = r#"{"shell": "./sim", "cwd": "/a"}"#;
        assert_eq!(whole_key(&stored(plain), None), None, "the first part is the whole key");
        for other in [
            r#""env": {"SEED": "1"}"#,
            r#""env": {"SEED": "2"}"#,
            r#""env": {"RAFTQ_SUBMIT_DIR": "/p1"}"#,
            r#""stdin_file": "in""#,
            r#""stdout_file": "out""#,
            r#""stderr_file": "out""#,
            r#""env_file": "out""#,
            r#""run_as": "ann""#,
        ]
        .map(|field| format!(r#"{{"shell": "./sim", "cwd": "/a", {field}}}"#))
        .windows(2)
        {
            assert_ne!(key(&other[0]), key(&other[1]));
            assert!(key(&other[0]).starts_with(&key(plain)));
        }
    }

    #[test]
    fn key_excludes_limits() {
        let limits = r#""timeout_s": 5, "max_ram_mb": 100, "priority": 3"#;
        for work in [r#""shell": "./sim", "env": {"A": "1"}"#, r#""argv": ["./sim"]"#] {
            assert_eq!(key(&format!("{{{work}}}")), key(&format!("{{{work}, {limits}}}")));
            let ops = |op: &str| key(&format!(r#"{{"ops": [{{"sleep": 1}}, {{{op}}}]}}"#));
            assert_eq!(ops(work), ops(&format!("{work}, {limits}")));
            assert_ne!(ops(work), ops(&format!(r#"{work}, "cwd": "/b""#)));
        }
    }

    #[test]
    fn key_includes_inherited_variables_except_session_variables() {
        let spec = stored(r#"{"shell": "./sim"}"#);
        let key = |variables: &str| whole_key(&spec, inherited(&Json(variables.into())));
        assert_eq!(key(r#"{"SSH_CONNECTION": "10.0.0.1 5021", "TERM": "xterm"}"#), None);
        assert_eq!(key(r#"{"SEED": "1", "TERM": "xterm"}"#), key(r#"{"SEED": "1"}"#));
        assert_eq!(key(r#"{"VSCODE_IPC_HOOK_CLI": "/run/1.sock", "CONDA_SHLVL": "2"}"#), None);
        assert_ne!(key(r#"{"CONDA_PREFIX": "/envs/a"}"#), None);
        assert_ne!(key(r#"{"SEED": "1"}"#), key(r#"{"SEED": "2"}"#));
    }

    #[test]
    fn legacy_job_matches_equivalent_command() {
        let same = |new: &str, old: &str| does_the_same((&stored(new), None), (&stored(old), None));
        let baseline = r#"{"shell": "x", "env": {"SEED": "1", "RAFTQ_SUBMIT_DIR": "/a"}}"#;
        assert!(same(baseline, r#"{"shell": "x", "env": {"SEED": "1", "RAFTQ_SUBMIT_DIR": "/a"}, "timeout_s": 3}"#));
        assert!(same(baseline, r#"{"shell": "x", "env": {"SEED": "1"}}"#));
        assert!(!same(baseline, r#"{"shell": "x", "env": {"SEED": "1", "RAFTQ_SUBMIT_DIR": "/b"}}"#));
        assert!(!same(baseline, r#"{"shell": "x", "env": {"RAFTQ_SUBMIT_DIR": "/a"}}"#));
    }

    #[test]
    fn user_defined_keys_are_unchanged() {
        for unique in ["mine", "command-1", "command-1ddbc326091226ca2465eb43596d19a7-x"] {
            assert_eq!(split_key(unique), None, "{unique}");
            let spec = job::Spec { unique: Some(unique.into()), ..stored(r#"{"shell": "x", "env": {"A": "1"}}"#) };
            assert_eq!(whole_key(&spec, None), None, "{unique}");
        }
    }
}

//! Builds a command's environment. Later sources override earlier sources:
//!
//! 1. `PATH`, `HOME`, `LANG`, `USER` and `LOGNAME` of this process.
//! 2. The submitter's variables (`--env-inherit`).
//! 3. The variables that describe this machine, if the command runs as this process's user. Those of a batch
//!    allocation are reduced to the job's share.
//! 4. The variables that the operator lists (`--pass-env`).
//! 5. The login variables of the command's user, if that is another user.
//! 6. The op's `env_file`, which the supervisor reads, and then the op's `env`.
//! 7. The variables that raftq sets, so that a job cannot impersonate another job or select another job's GPU.
//!
//! The resulting `PATH` also finds this process's `raftq`.
//!
//! Rejected alternative: pass on the entire environment. Commands would then see the worker's credentials, and
//! environments would differ between machines by accident.

use std::collections::BTreeMap;

use nix::unistd::{User, geteuid};

use super::{RunnerInner, Task, exec_args::ExecOp, scratch::ScratchDir, share::describe_share};
use crate::{
    protocol::{LEASE_VARIABLE, MARKER_VARIABLE},
    resources::{
        ResourceAssignment,
        gpus::{DEVICE_LISTS, DEVICE_ORDER},
    },
    sys::user::OsUser,
};

const PATH_DEFAULT: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// The machine-specific variables, in addition to [`DEVICE_LISTS`] and the allocation variables.
const MACHINE_VARIABLES: [&str; 8] = [
    "TMPDIR",
    DEVICE_ORDER,
    "NVIDIA_VISIBLE_DEVICES",
    "ZE_AFFINITY_MASK",
    "LSF_BINDIR",
    "LSF_ENVDIR",
    "LSF_LIBDIR",
    "LSF_SERVERDIR",
];
/// The prefixes of the variables that describe a Slurm or LSF allocation.
const ALLOCATION_PREFIXES: [&str; 3] = ["SLURM_", "SLURMD_", "LSB_"];
/// `raftq runners` submits workers as an array. A script would mistake the worker's array and index for its own.
const ARRAY_PREFIX: &str = "SLURM_ARRAY_";
/// An allocation variable whose name contains one of these strings might hold a credential.
const CREDENTIAL_MARKERS: [&str; 11] =
    ["AUTH", "COOKIE", "CRED", "JWT", "KEY", "KRB", "MUNGE", "PASS", "SECRET", "SPANK", "TOKEN"];

type Variables = BTreeMap<String, String>;

/// The variables that commands inherit from this process.
pub struct HostEnvironment {
    base: Variables,
    machine: Variables,
    passed: Variables,
}

/// The variables of one command.
pub struct CommandEnvironment {
    pub variables: Variables,
    /// The names that the op's `env_file` cannot override.
    pub above_env_file: Vec<String>,
}

impl HostEnvironment {
    /// Reads this process's environment. `pass_env` names the additional variables that commands inherit.
    pub fn capture(pass_env: &[String]) -> Self {
        let variables: Variables = std::env::vars_os()
            .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
            .collect();
        let select = |is_selected: &dyn Fn(&String) -> bool| -> Variables {
            let selected = variables.iter().filter(|(name, _)| is_selected(name));
            selected.map(|(name, value)| (name.clone(), value.clone())).collect()
        };
        Self {
            base: base_variables(&variables),
            machine: select(&|name| is_machine_specific(name)),
            passed: select(&|name| pass_env.contains(name)),
        }
    }
}

impl CommandEnvironment {
    pub fn new(
        shared: &RunnerInner,
        task: &Task,
        assignment: &ResourceAssignment,
        exec: &ExecOp,
        scratch: &ScratchDir,
    ) -> Self {
        let host = &shared.host_env;
        let mut variables = host.base.clone();
        variables.extend(submitter_variables(task));
        if scratch.owner().is_none() {
            variables.extend(host.machine.clone());
        }
        describe_share(&mut variables, assignment);
        variables.extend(host.passed.clone());
        variables.extend(scratch.owner().into_iter().flat_map(OsUser::login_env));
        variables.extend(exec.env.clone());
        if let Some(directory) = &shared.program_directory {
            directory.add_to(&mut variables);
        }

        // The child reads `env_file` later, so it needs the names that take precedence over that file.
        let mut above_env_file: Vec<String> = exec.env.keys().cloned().collect();
        let files = scratch.variables().iter().cloned();
        let reserved = raftq_variables(shared, task, exec, scratch)
            .into_iter()
            .chain(files)
            .map(|(name, value)| (name, Some(value)));
        for (name, value) in reserved.chain(assignment.variables()) {
            above_env_file.push(name.to_owned());
            match value {
                Some(value) => variables.insert(name.to_owned(), value),
                None => variables.remove(name),
            };
        }

        Self { variables, above_env_file }
    }
}

/// Validates a name for `--pass-env` or `pool.pass_env`.
pub fn parse_variable_name(name: &str) -> Result<String, &'static str> {
    if name.is_empty() || name.contains(['=', '*', '\0']) || name.contains(char::is_whitespace) {
        return Err("expected the name of an environment variable, such as LD_LIBRARY_PATH");
    }
    Ok(name.to_owned())
}

/// Returns the `PATH` that commands inherit from this process.
pub fn search_path() -> String {
    std::env::var("PATH").unwrap_or_else(|_| PATH_DEFAULT.to_owned())
}

fn base_variables(own: &Variables) -> Variables {
    let inherited_or = |name: &str, default: &str| own.get(name).map_or(default, String::as_str).to_owned();
    // In a container, the user database might have no entry for the user ID.
    let user = User::from_uid(geteuid()).ok().flatten();
    let user = user.map_or_else(|| inherited_or("USER", &geteuid().to_string()), |user| user.name);
    [
        ("PATH", search_path()),
        ("HOME", inherited_or("HOME", "/")),
        ("LANG", inherited_or("LANG", "C.UTF-8")),
        ("USER", user.clone()),
        ("LOGNAME", user),
    ]
    .map(|(name, value)| (name.to_owned(), value))
    .into()
}

fn is_machine_specific(name: &str) -> bool {
    let describes_allocation = ALLOCATION_PREFIXES.iter().any(|prefix| name.starts_with(prefix))
        && !name.starts_with(ARRAY_PREFIX)
        && !CREDENTIAL_MARKERS.iter().any(|marker| name.contains(marker));
    describes_allocation || MACHINE_VARIABLES.contains(&name) || DEVICE_LISTS.contains(&name)
}

/// The queue validated these variables at submission. If they are unreadable here, the command inherits none.
fn submitter_variables(task: &Task) -> Variables {
    let Some(text) = task.environment.as_deref() else { return Variables::new() };
    serde_json::from_str(text).unwrap_or_else(|error| {
        tracing::warn!(job = task.job.0, %error, "cannot read the submitter's environment");
        Variables::new()
    })
}

fn raftq_variables(
    shared: &RunnerInner,
    task: &Task,
    exec: &ExecOp,
    scratch: &ScratchDir,
) -> Vec<(&'static str, String)> {
    let ca = scratch.owner_ca().or(task.cluster.ca.as_deref());
    let ca = ca.map(|path| ("RAFTQ_CA", path.to_string_lossy().into_owned()));
    // `RAFTQ_TOKEN_FILE` would take precedence over a `RAFTQ_TOKEN` that the command sets itself.
    let credential = (task.needs_credential && exec.is_trusted).then(|| {
        let file = scratch.token_file().to_string_lossy().into_owned();
        [("RAFTQ_JOB_TOKEN_FILE", file), ("RAFTQ_JOB_SERVER", task.cluster.servers.clone())]
    });
    let own = [
        ("RAFTQ_SERVER", task.cluster.servers.clone()),
        ("RAFTQ_JOB_ID", task.job.to_string()),
        ("RAFTQ_OP", task.op.to_string()),
        ("RAFTQ_ATTEMPT", task.attempt.to_string()),
        (LEASE_VARIABLE, task.lease.to_string()),
        (MARKER_VARIABLE, shared.marker.clone()),
    ];
    let scheduled_at = task.scheduled_at.and_then(raftq_calendar::format_utc).map(|at| ("RAFTQ_SCHEDULED_AT", at));
    own.into_iter().chain(ca).chain(credential.into_iter().flatten()).chain(scheduled_at).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machine_variables_exclude_credentials_and_array_indexes() {
        for name in ["TMPDIR", "HIP_VISIBLE_DEVICES", "SLURM_JOB_ID", "SLURM_CPUS_PER_TASK", "LSB_HOSTS", "LSF_ENVDIR"]
        {
            assert!(is_machine_specific(name), "{name}");
        }
        for name in ["SLURM_JWT", "LSF_EAUTH_KEY", "LSB_JOB_TOKEN", "SLURM_ARRAY_TASK_ID", "RAFTQ_TOKEN", "EDITOR"] {
            assert!(!is_machine_specific(name), "{name}");
        }
    }

    #[test]
    fn parse_variable_name_with_value_or_pattern_fails() {
        assert_eq!(parse_variable_name("http_proxy").as_deref(), Ok("http_proxy"));
        for invalid in ["", "A=1", "A B", "OMP_*"] {
            assert!(parse_variable_name(invalid).is_err(), "{invalid}");
        }
    }
}

//! Hints about submissions that are valid, but probably not what the user meant.

use std::{collections::BTreeMap, path::Path};

use raftq_api::{
    Depends, Field, FinalStatuses, JobRef, JobStatus,
    endpoints::JobListQuery,
    spec::exec_args::{format_command_line, is_shell_builtin},
};

use super::script::Script;
use crate::{
    context::CliContext,
    error::CliError,
    parse::selector::join_ids,
    requests::{
        job_json::JobJson,
        lookup::{self, NameKind},
    },
};

/// Operators that only a shell understands. Few programs take them as arguments: `expr` and `test` do.
const OPERATORS: &[&str] = &["|", "||", "&&", ">", ">>", "2>&1"];
const PROGRAMS_WITH_OPERATORS: &[&str] = &["expr", "test", "["];

/// A hint if the program is a shell builtin, or if an argument is meant for a shell.
pub fn program_hint(command: &[String], cwd: Option<&str>) -> Option<String> {
    let program = command.first()?;
    let operator = command.iter().find(|word| OPERATORS.contains(&word.as_str()));
    let line = format_command_line([&*shell_command(command)]);
    if let Some(operator) = operator.filter(|_| !PROGRAMS_WITH_OPERATORS.contains(&program.as_str())) {
        return Some(format!(
            "`{program}` receives `{operator}` as an argument; to run a shell command line, use --shell {line}"
        ));
    }

    // The remaining hints are wrong if a file with this name exists.
    if Path::new(cwd.unwrap_or(".")).join(program).exists() {
        return None;
    }
    if is_shell_builtin(program) {
        let directory = if program == "cd" { "set the directory with --cwd, or " } else { "" };
        return Some(format!(
            "`{program}` is a shell builtin, not a program: {directory}run the line in a shell with --shell {line}"
        ));
    }
    if program.contains(char::is_whitespace) {
        return Some(format!(
            "`{program}` is treated as the name of one program; to run a shell command line, use --shell {line}"
        ));
    }

    let (name, _) = program.split_once('=')?;
    Some(format!("`{program}` is treated as the name of a program; to set a variable, use -e {name}=... before `--`"))
}

/// Reconstructs the intended line by restoring the quotes that the shell removed.
fn shell_command(command: &[String]) -> String {
    let written = |(at, word): (usize, &String)| {
        if at > 0 && word.contains(char::is_whitespace) { format_command_line([word.as_str()]) } else { word.clone() }
    };
    // The first word is not quoted because it can be an entire shell command.
    command.iter().enumerate().map(written).collect::<Vec<_>>().join(" ")
}

/// The references in a submission, which may be misspelled or never be satisfied.
#[derive(Clone, Debug, Default)]
pub struct References {
    pub depends: Vec<Depends>,
    pub script: Option<Script>,
    /// A script with `--key` runs again after its groups have finished, so only an unknown group is a mistake.
    pub is_keyed: bool,
}

impl References {
    /// With `--strict`, rejects unknown names before the submission. Otherwise, [`Self::warn`] reports them afterward.
    pub async fn check_if_strict(&self, context: &CliContext) -> Result<(), CliError> {
        if !context.is_strict() {
            return Ok(());
        }

        // A name with a placeholder differs for each row of a table.
        let names: Vec<_> =
            self.depends.iter().filter_map(dependency_group).filter(|name| !name.contains('{')).collect();
        for name in names {
            lookup::check(context, NameKind::Group, name).await?;
        }
        Ok(())
    }

    /// Prints warnings after job `id` is submitted. Ignores read errors.
    pub async fn warn(&self, context: &CliContext, id: u64) {
        let mut remarks = Vec::new();
        let groups: Vec<(&str, FinalStatuses)> =
            self.depends.iter().filter_map(|depends| Some((dependency_group(depends)?, depends.accept))).collect();
        if !groups.is_empty()
            && let Ok(job) = context.read_job(id, &[Field::Status, Field::WaitReasons]).await
        {
            for group in groups {
                if !self.is_keyed
                    || matches!(Box::pin(lookup::exists(context, NameKind::Group, group.0)).await, Ok(false))
                {
                    remarks.extend(group_warnings(&job, &[group]));
                }
            }
        }

        let awaited: BTreeMap<u64, FinalStatuses> = self.depends.iter().filter_map(dependency_job).collect();
        if !awaited.is_empty() {
            let query = JobListQuery {
                ids: Some(join_ids(awaited.keys())),
                fields: Some(Field::join(&[Field::Id, Field::Status])),
                ..JobListQuery::default()
            };
            let jobs = context.read_job_page::<JobJson>(&query).await.map(|page| page.jobs).unwrap_or_default();
            remarks.extend(jobs.iter().filter_map(|job| dependency_warning(job, *awaited.get(&job.id())?)));
        }

        remarks.iter().for_each(|remark| context.output.note(remark));
        if let Some(script) = &self.script {
            script.warn_if_changed(context, id).await;
        }
    }
}

pub fn dependency_group(depends: &Depends) -> Option<&str> {
    if let JobRef::Group(name) = &depends.on { Some(name) } else { None }
}

fn dependency_job(depends: &Depends) -> Option<(u64, FinalStatuses)> {
    if let JobRef::Id(id) = depends.on { Some((id.0, depends.accept)) } else { None }
}

/// Warns about a dependency that has already failed. The new job may wait indefinitely or run despite the failure.
fn dependency_warning(job: &JobJson, accept: FinalStatuses) -> Option<String> {
    let id = job.id();
    match job.status {
        JobStatus::Buried if accept.success || accept.is_empty() => {
            Some(format!("the new job waits for job {id}, which has failed or is on hold: `raftq retry {id}` runs it"))
        }
        JobStatus::Error if accept.is_empty() => Some(format!(
            "job {id} has failed, but the new job runs anyway; use -d {id}:succeeded to run only after a success"
        )),
        _ => None,
    }
}

fn group_warnings(job: &JobJson, groups: &[(&str, FinalStatuses)]) -> Vec<String> {
    // The dependencies of a delayed job are checked later.
    if job.status == JobStatus::Delayed {
        return Vec::new();
    }
    let awaited = job.awaited_groups();
    let settled = groups.iter().filter(|(group, _)| !awaited.contains(group));
    settled.map(|(group, accept)| settled_group_warning(group, *accept)).collect()
}

fn settled_group_warning(group: &str, accept: FinalStatuses) -> String {
    // A failed job that awaits a retry is unfinished, but can decide a dependency on the group's outcome.
    if !accept.is_empty() {
        return format!("group `{group}` has no waiting or running job, so the new job does not wait for it");
    }
    // A group's name can contain a colon, so a misspelled status becomes part of the name.
    let hint = if group.contains(':') { "; to require an outcome, use success, error or canceled" } else { "" };
    format!("group `{group}` has no unfinished job, so the new job does not wait for it{hint}")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::requests::decoded::sample;

    #[test]
    fn groups_without_live_jobs_are_reported() {
        let groups = ["night", "nihgt"].map(|group| (group, FinalStatuses::default()));
        let job = |status: &str| -> JobJson {
            sample(json!({ "status": status, "wait_reasons": [{ "code": "group", "group": "night", "message": "" }] }))
        };
        assert_eq!(
            group_warnings(&job("blocked"), &groups),
            ["group `nihgt` has no unfinished job, so the new job does not wait for it"]
        );
        assert!(group_warnings(&job("delayed"), &groups).is_empty());
    }

    #[test]
    fn warn_about_group_with_status_describes_its_outcome() {
        let any = FinalStatuses::default();
        assert!(
            settled_group_warning("night", FinalStatuses { success: true, ..any })
                .contains("no waiting or running job")
        );
        assert!(settled_group_warning("night:sucess", any).ends_with("use success, error or canceled"));
    }

    #[test]
    fn failed_jobs_are_reported() {
        let awaited = |status: &str, accept| {
            dependency_warning(&sample(json!({ "id": 17, "status": status })), accept).unwrap_or_default()
        };
        let ended = FinalStatuses::default();
        let errors = FinalStatuses { error: true, ..FinalStatuses::default() };

        assert!(awaited("buried", ended).ends_with("`raftq retry 17` runs it"));
        assert!(awaited("error", ended).contains("use -d 17:succeeded"));
        assert_eq!([awaited("running", ended), awaited("buried", errors), awaited("error", errors)], ["", "", ""]);
    }

    #[test]
    fn shell_commands_are_distinguished_from_programs() {
        for (command, part) in [
            (&["ls -l"][..], "use --shell 'ls -l'"),
            (&["hostname && pwd"], "use --shell 'hostname && pwd'"),
            (&["echo 'a b'"], r#"use --shell 'echo '"'"'a b'"'"''"#),
            (&["cd", "/tmp"], "--cwd, or run the line in a shell with --shell 'cd /tmp'"),
            (&["LANG=C", "sort"], "-e LANG=..."),
            (&["rm", "my file", "&&", "ls"], r#"use --shell 'rm '"'"'my file'"'"' && ls'"#),
            (
                &["ls", "|", "wc"],
                "`ls` receives `|` as an argument; to run a shell command line, use --shell 'ls | wc'",
            ),
        ] {
            let command: Vec<String> = command.iter().map(|word| (*word).to_owned()).collect();
            let remark = program_hint(&command, Some("/")).unwrap_or_default();
            assert!(remark.contains(part), "{command:?}: {remark}");
        }
        for fine in ["ls", "./work", "/bin/ls", "no-such-program"] {
            assert_eq!(program_hint(&[fine.to_owned()], Some("/")), None);
        }
    }
}

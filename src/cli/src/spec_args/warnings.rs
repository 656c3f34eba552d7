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
    requests::{job_json::JobJson, lookup},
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
}

impl References {
    /// Rejects an unknown group before the command starts a batch or removes a job, and once for a whole list.
    pub async fn check(&self, context: &CliContext) -> Result<(), CliError> {
        // The spec is rejected if it names no outcome, or has a placeholder in a group.
        let stated = self.depends.iter().filter(|depends| !depends.accept.is_empty());
        for name in stated.filter_map(dependency_group).filter(|name| !name.contains('{')) {
            lookup::require_awaited_group(context, name).await?;
        }
        Ok(())
    }

    /// Prints warnings after job `id` is submitted. Ignores read errors.
    pub async fn warn(&self, context: &CliContext, id: u64) {
        let mut remarks = Vec::new();
        let awaited: BTreeMap<u64, FinalStatuses> = self.depends.iter().filter_map(dependency_job).collect();
        if !awaited.is_empty() {
            let query = JobListQuery {
                ids: Some(join_ids(awaited.keys())),
                fields: Some(Field::join(&[Field::Id, Field::Status])),
                ..JobListQuery::default()
            };
            let jobs = context.read_job_page::<JobJson>(&query).await.map_or_default(|page| page.jobs);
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

/// Warns that the new job cannot start until a user repairs its dependency.
fn dependency_warning(job: &JobJson, accept: FinalStatuses) -> Option<String> {
    let id = job.id();
    (job.status == JobStatus::Buried && accept.success)
        .then(|| format!("the new job waits for job {id}, which has failed or is on hold; `raftq retry {id}` or `raftq unhold {id}` runs it"))
}

#[cfg(test)]
mod tests {
    use super::*;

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

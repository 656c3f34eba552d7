//! Checks a local script, which may have been written for `sbatch`.
//!
//! raftq stores the path of a script instead of a copy, so that a user can fix the script and retry the job. A script
//! that is rewritten for each submission therefore changes the jobs that are still waiting.

use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
    time::UNIX_EPOCH,
};

use raftq_api::{Field, JobRecord, JobStatus, OpRecord, endpoints::JobListQuery};
use serde_json::json;

use super::placeholders::SHELLS;
use crate::context::CliContext;

/// The number of bytes to search for `#SBATCH` lines.
const HEAD_BYTES: u64 = 64 << 10;
/// Programs other than shells that take a script as an argument, without version suffixes.
const INTERPRETERS: [&str; 6] = ["python", "perl", "ruby", "node", "julia", "Rscript"];
/// The extensions of their scripts.
const EXTENSIONS: [&str; 9] = ["py", "pl", "rb", "js", "mjs", "cjs", "ts", "jl", "R"];

#[derive(Clone, Debug)]
pub struct Script {
    /// The argument that refers to the script.
    argument: String,
    path: PathBuf,
    head: String,
    modified_at: u64,
    is_run_by_shell: bool,
}

impl Script {
    /// Returns the script that `argv` runs in `directory`, either directly or through an interpreter.
    pub fn find(argv: &[String], directory: &str) -> Option<Self> {
        let (program, arguments) = argv.split_first()?;
        let name = program.rsplit('/').next()?.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.');
        if name == "env" {
            return Self::find(arguments, directory);
        }

        let is_run_by_shell = SHELLS.contains(&name);
        if is_run_by_shell || INTERPRETERS.contains(&name) {
            let operand = arguments.iter().find(|argument| !argument.starts_with('-'))?;
            return Some(Self { is_run_by_shell, ..Self::read(operand, directory)? });
        }
        program.contains('/').then(|| Self::read(program, directory))?
    }

    fn read(argument: &str, directory: &str) -> Option<Self> {
        let path = Path::new(directory).join(argument);
        let metadata = path.metadata().ok().filter(std::fs::Metadata::is_file)?;
        let mut head = Vec::new();
        File::open(&path).ok()?.take(HEAD_BYTES).read_to_end(&mut head).ok()?;
        let modified_at = u64::try_from(metadata.modified().ok()?.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()?;
        let head = (!head.contains(&0)).then(|| String::from_utf8_lossy(&head).into_owned())?;
        Some(Self { argument: argument.to_owned(), path, is_run_by_shell: !head.starts_with("#!"), head, modified_at })
    }

    /// Rejects a script that would not run as it is written.
    pub fn check(&self) -> Result<(), String> {
        let name = &self.argument;
        if self.is_run_by_shell && self.head.split_once('\n').is_some_and(|(first, _)| first.ends_with('\r')) {
            return Err(format!("{name} has Windows line endings, which a shell misreads; convert it with dos2unix"));
        }

        if self.is_run_by_shell && self.is_in_other_language() {
            return Err(format!(
                "a shell would run {name}, because it has no #! line; add one, or put its interpreter before it"
            ));
        }

        let options = sbatch_options(&self.head);
        if options.is_empty() {
            return Ok(());
        }
        Err(format!(
            "raftq does not apply the #SBATCH options in {name} ({}); pass the equivalent flags, and either write \
             ##SBATCH or run the script through --shell",
            options.join(", ")
        ))
    }

    /// A script without `#!` can still start as shell code that passes the file to its interpreter with `exec`.
    fn is_in_other_language(&self) -> bool {
        let extension = self.path.extension().and_then(std::ffi::OsStr::to_str).unwrap_or_default();
        EXTENSIONS.iter().any(|known| known.eq_ignore_ascii_case(extension))
            && !self.head.starts_with("#!")
            && !(self.head.contains("exec") && self.head.contains("$0"))
    }

    /// Warns if a job older than `id` was submitted before the script's last change and is still waiting. Examines one
    /// page of jobs, and ignores read errors.
    pub async fn warn_if_changed(&self, context: &CliContext, id: u64) {
        let argument = json!(self.argument);
        let filter = format!("id < {id} and received_at <= {} and ops.args.argv = {argument}", self.modified_at);
        let statuses = [JobStatus::Queued, JobStatus::Delayed, JobStatus::Blocked, JobStatus::Buried];
        let query = JobListQuery {
            status: Some(JobStatus::join(&statuses)),
            filter: Some(filter),
            order: Some("newest".to_owned()),
            fields: Some(Field::join(&[Field::Id, Field::Status, Field::StartedAt, Field::Ops])),
            limit: Some(20),
            ..JobListQuery::default()
        };
        let Ok(page) = context.read_job_page(&query).await else { return };

        // Fixing the script of a job that has failed is intentional.
        let is_affected =
            |job: &&JobRecord| job.last_attempt().is_none() && job.ops.iter().any(|op| self.is_run_by(op));
        if let Some(job) = page.jobs.iter().find(is_affected) {
            context.output.note(&format!(
                "{} has changed since job {} was submitted, and that job will run the new version because raftq does \
                 not copy scripts; pass arguments or variables instead, or use one file per job",
                self.argument, job.id
            ));
        }
    }

    fn is_run_by(&self, op: &OpRecord) -> bool {
        op.args.to_value()["cwd"]
            .as_str()
            .is_some_and(|directory| Path::new(directory).join(&self.argument) == self.path)
    }
}

/// Returns the names of the options in `#SBATCH` lines, without duplicates. Like `sbatch`, stops at the first command,
/// which may itself write a script for Slurm.
fn sbatch_options(script: &str) -> Vec<&str> {
    let header = script.lines().take_while(|line| line.trim().is_empty() || line.trim_start().starts_with('#'));
    let directives = header.filter_map(|line| line.strip_prefix("#SBATCH"));
    let words = directives.flat_map(|line| line.split_whitespace().take_while(|word| !word.starts_with('#')));
    let mut options = Vec::new();
    for option in words.filter(|word| word.starts_with('-')).filter_map(|word| word.split('=').next()) {
        if !options.contains(&option) {
            options.push(option);
        }
    }
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn read_sbatch_lines_lists_each_option_once() {
        let script =
            "#!/bin/sh\n#SBATCH --array=1-3 -J x # not -this\n##SBATCH --off\n#SBATCH --gres=gpu:1 -J y\nls -l\n";
        assert_eq!(sbatch_options(script), ["--array", "-J", "--gres"]);
        assert_eq!(sbatch_options("sbatch <<END\n#SBATCH --mem=4G\nEND\n"), [""; 0]);
    }

    #[test]
    fn run_other_language_in_shell_fails() {
        let directory = tempfile::tempdir().unwrap();
        for (name, text) in [("fit.R", "x <- 1\n"), ("job.sh", "true\n"), ("job.js", "#!/usr/bin/env node\n")] {
            std::fs::write(directory.path().join(name), text).unwrap();
        }
        for (line, is_valid) in [
            ("sh ./fit.R", false),
            ("./fit.R", false),
            ("Rscript fit.R", true),
            ("sh ./job.sh", true),
            ("./job.js", true),
            ("bash -c ./job.js", true),
        ] {
            let argv: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let script = Script::find(&argv, directory.path().to_str().unwrap()).expect(line);
            assert_eq!(script.check().is_ok(), is_valid, "{line}");
        }
    }

    #[test]
    fn find_script_ignores_data_files() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("job.sh"), "true\r\n").unwrap();
        let find = |line: &str| {
            let argv: Vec<String> = line.split(' ').map(str::to_owned).collect();
            Script::find(&argv, directory.path().to_str().unwrap())
        };
        for line in ["./job.sh", "/bin/bash -e ./job.sh", "/usr/bin/env bash job.sh"] {
            assert!(find(line).expect(line).check().is_err_and(|error| error.contains("dos2unix")), "{line}");
        }
        assert_eq!(find("python3.12 job.sh").unwrap().check(), Ok(()));
        assert!(["cat job.sh", "env sbatch job.sh", "sh remote.sh job.sh"].iter().all(|line| find(line).is_none()));
        assert!(find("sh missing.sh").is_none());
    }
}

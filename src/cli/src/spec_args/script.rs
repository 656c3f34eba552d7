//! Checks a local script, which may have been written for `sbatch`.
//!
//! raftq stores the path of a script instead of a copy, so that a user can fix the script and retry the job. A script
//! that is rewritten for each submission therefore changes the jobs that are still waiting.

use std::{
    fs::File,
    io::Read,
    path::{Path, PathBuf},
    sync::LazyLock,
    time::UNIX_EPOCH,
};

use raftq_api::{Field, JobRecord, JobStatus, OpRecord, Spec, endpoints::JobListQuery};
use regex::Regex;
use serde_json::json;

use super::{
    placeholders::SHELLS,
    shell_text::{check_last_command, outside_single_quotes},
};
use crate::context::CliContext;

/// The number of bytes to read. A larger file is mostly data.
const HEAD_BYTES: u64 = 1 << 20;
/// Programs other than shells that take a script as an argument, without version suffixes.
const INTERPRETERS: [&str; 6] = ["python", "perl", "ruby", "node", "julia", "Rscript"];
/// The extensions of their scripts.
const EXTENSIONS: [&str; 9] = ["py", "pl", "rb", "js", "mjs", "cjs", "ts", "jl", "R"];

/// Tests, `source`, `&>`, process substitution, ranges and arrays.
static BASH_SYNTAX: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r"(?m)\[\[ |^\s*source |&>|[<>]\(|\{\w+\.\.\w+\}|^\s*\w+=\(").expect("the expression is valid")
});

#[derive(Clone, Debug)]
pub struct Script {
    /// The argument that refers to the script.
    argument: String,
    path: PathBuf,
    head: String,
    modified_at: u64,
    /// The name of the program that runs the script.
    interpreter: String,
}

impl Script {
    /// Returns the script that `argv` runs in `directory`, either directly or through an interpreter.
    pub fn find(argv: &[String], directory: &str) -> Option<Self> {
        let (program, arguments) = argv.split_first()?;
        let name = program_name(program);
        if name == "env" {
            return Self::find(arguments, directory);
        }

        if SHELLS.contains(&name) || INTERPRETERS.contains(&name) {
            let operand = arguments.iter().find(|argument| !argument.starts_with('-'))?;
            return Some(Self { interpreter: name.to_owned(), ..Self::read(operand, directory)? });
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
        let interpreter = interpreter_of(&head).to_owned();
        Some(Self { argument: argument.to_owned(), path, head, modified_at, interpreter })
    }

    /// Rejects a script that would not run as it is written.
    pub fn check(&self) -> Result<(), String> {
        let name = &self.argument;
        if SHELLS.contains(&self.interpreter.as_str()) {
            self.check_shell_code()?;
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

    fn check_shell_code(&self) -> Result<(), String> {
        let name = &self.argument;
        if self.head.split_once('\n').is_some_and(|(first, _)| first.ends_with('\r')) {
            return Err(format!("{name} has Windows line endings, which a shell misreads; convert it with dos2unix"));
        }
        if self.is_in_other_language() {
            return Err(format!(
                "a shell would run {name}, because it has no #! line; add one, or put its interpreter before it"
            ));
        }

        // Debian's `sh` skips or misreads these commands, and can still exit with 0.
        if self.interpreter == "sh"
            && !self.head.starts_with("#!")
            && let Some(syntax) = BASH_SYNTAX.find(&outside_single_quotes(&self.head))
        {
            return Err(format!(
                "sh would run {name}, because it has no #! line, but `{}` needs bash; start it with #!/bin/bash",
                syntax.as_str().trim()
            ));
        }

        let is_whole = self.head.len() < HEAD_BYTES as usize;
        if is_whole { check_last_command(&self.head).map_err(|cause| format!("{name}: {cause}")) } else { Ok(()) }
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

/// Removes the directory and the version.
fn program_name(program: &str) -> &str {
    let name = program.rsplit_once('/').map_or(program, |(_, name)| name);
    name.trim_end_matches(|char: char| char.is_ascii_digit() || char == '.')
}

/// Returns the name of the program that runs an executable script.
fn interpreter_of(script: &str) -> &str {
    let Some(line) = script.strip_prefix("#!").and_then(|rest| rest.lines().next()) else { return "sh" };
    line.split_whitespace().map(program_name).find(|name| *name != "env" && !name.starts_with('-')).unwrap_or_default()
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

/// Returns whether a job's command contains a text, or names a local script that does.
pub fn command_mentions(spec: &Spec, text: &str) -> bool {
    let mut parts = spec.argv.iter().flatten().chain(&spec.shell);
    let read = |word| Script::read(word, spec.cwd.as_deref().unwrap_or_default());
    let mut scripts = parts.clone().flat_map(|part| part.split_whitespace()).filter_map(read);
    parts.any(|part| part.contains(text)) || scripts.any(|script| script.head.contains(text))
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

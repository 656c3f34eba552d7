//! Collects the paths that each job of a submission reads and writes.

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use raftq_api::{
    Depends, Spec,
    spec::exec_args::{ExecArgs, SUBMIT_DIR, expand_file_name},
};
use raftq_types::{job::is_command, refusal::Refusal};
use serde_json::value::RawValue;

use super::{FilePlan, programs::programs_of};
use crate::{
    commands::submit::{
        batch_deps::depends,
        job_reader::{JobList, JobReader, ParsedJob},
    },
    error::CliError,
    parse::units,
};

#[derive(Clone, Debug, Default, clap::Args)]
pub struct FileArgs {
    /// With --key, run the job again when this file or directory has changed. Takes a table's placeholders. Repeatable
    /// [default: the program, its script, --stdin-file and --env-file]
    #[arg(
        help_heading = "Deduplication",
        long = "input",
        value_name = "PATH",
        conflicts_with = "file",
        value_parser = units::parse_path_string()
    )]
    pub inputs: Vec<String>,
    /// With --key, run the job again when this file or directory is missing. Takes a table's placeholders. Repeatable
    /// [default: none]
    #[arg(
        help_heading = "Deduplication",
        long = "output",
        value_name = "PATH",
        conflicts_with = "file",
        value_parser = units::parse_path_string()
    )]
    pub outputs: Vec<String>,
}

/// The files of one line, as [`super::paths::Paths`] spells them.
#[derive(Default)]
pub struct JobFiles {
    /// `None` for a single job.
    pub(super) line: Option<u64>,
    /// The programs, scripts and other files that count without being declared, which need not exist.
    pub(super) programs: Vec<Arc<str>>,
    pub(super) inputs: Vec<Arc<str>>,
    pub(super) outputs: Vec<Arc<str>>,
    /// The files that receive standard output and error, once for each command.
    pub(super) logs: Vec<Arc<str>>,
    pub(super) links: Arc<Links>,
}

/// How a line is connected with other jobs. All rows of a table share this.
#[derive(Default)]
pub(super) struct Links {
    pub name: Option<Box<str>>,
    pub groups: Vec<Arc<str>>,
    pub depends: Vec<Depends>,
}

impl FileArgs {
    /// Only keyed work can run again. Users of Slurm mean something else by these flags.
    pub fn check(&self, is_keyed: bool) -> Result<(), CliError> {
        if is_keyed || (self.inputs.is_empty() && self.outputs.is_empty()) {
            return Ok(());
        }
        Err(CliError::usage(
            "cannot use --input or --output without --key: they decide when named work runs again; to redirect the \
             command's streams, use `--stdin-file FILE` or `--stdout FILE`",
        ))
    }

    /// Takes `inputs` and `outputs` from the JSON of a spec, and returns the rest. The cluster knows neither field.
    pub fn take_from<'s>(&mut self, spec: &'s str, is_keyed: bool) -> Result<Cow<'s, str>, Refusal> {
        let has_files = spec.contains(r#""inputs""#) || spec.contains(r#""outputs""#);
        let fields = has_files.then(|| serde_json::from_str::<BTreeMap<String, &RawValue>>(spec).ok());
        let Some(mut fields) = fields.flatten() else { return Ok(spec.into()) };

        for (name, paths) in [("inputs", &mut self.inputs), ("outputs", &mut self.outputs)] {
            let Some(value) = fields.remove(name) else { continue };
            if !is_keyed {
                return Err(Refusal::invalid(name, "requires `--key as`, because only named work runs again"));
            }
            *paths =
                serde_json::from_str(value.get()).map_err(|_| Refusal::invalid(name, "expected a list of paths"))?;
        }
        Ok(serde_json::to_string(&fields).expect("JSON text encodes").into())
    }
}

impl JobFiles {
    pub(super) fn error(&self, cause: &str) -> CliError {
        let place = self.line.map_or_default(|line| format!("line {line}: "));
        CliError::usage(format!("{place}{cause}; nothing was submitted"))
    }
}

impl FilePlan {
    pub fn of_job(spec: &Spec, files: &FileArgs) -> Result<Self, CliError> {
        let mut plan = Self::default();
        plan.add(None, &commands_of(spec), files, Links::of(spec))?;
        Ok(plan)
    }

    /// `jobs` must be a table or a file that can be read again.
    pub fn of_list(jobs: &JobList, files: &FileArgs) -> Result<Self, CliError> {
        let mut plan = Self::default();
        let Some(table) = jobs.table() else {
            let mut reader = JobReader::open(jobs)?;
            while let Some(job) = reader.next().map_err(|error| CliError::usage(error.message))? {
                let ParsedJob::Spec(spec) = &job.parsed else { continue };
                plan.add(Some(job.line), &commands_of(spec), &job.files, Links::of(spec))?;
            }
            return Ok(plan);
        };

        table
            .check_file_placeholders(files)
            .map_err(|cause| CliError::usage(format!("cannot use the table: {cause}")))?;
        let links = Links::of(&table.template.spec);

        // Building the spec of every row would slow down the resubmission of a large table.
        let declares_files = !files.inputs.is_empty() || !files.outputs.is_empty();
        let varies = table.has_varying_programs() || (declares_files && table.has_log_files());
        let mut shared = JobFiles::default();
        if !varies {
            plan.add_commands(&mut shared, &commands_of(&table.template.spec));
        }

        for position in 0..table.count() {
            let line = Some(table.line(position));
            let invalid = |cause: String| JobFiles { line, ..JobFiles::default() }.error(&cause);
            let files = table.fill_files(position, files).map_err(invalid)?;
            if varies {
                plan.add(line, &commands_of(&table.spec(position).map_err(invalid)?), &files, links.clone())?;
            } else {
                let job =
                    JobFiles { line, programs: shared.programs.clone(), links: links.clone(), ..JobFiles::default() };
                plan.add_declared(job, table.template.spec.cwd.as_deref(), &files)?;
            }
        }
        Ok(plan)
    }

    fn add(
        &mut self,
        line: Option<u64>,
        commands: &[ExecArgs],
        files: &FileArgs,
        links: Arc<Links>,
    ) -> Result<(), CliError> {
        let mut job = JobFiles { line, links, ..JobFiles::default() };
        self.add_commands(&mut job, commands);
        self.add_declared(job, commands.first().and_then(directory_of), files)
    }

    fn add_commands(&mut self, job: &mut JobFiles, commands: &[ExecArgs]) {
        for command in commands {
            let directory = directory_of(command);
            let variable = |name: &str| command.env.as_ref()?.get(name).cloned();
            let programs = programs_of(command.argv.as_deref(), command.shell.as_deref(), &variable);
            let programs = programs.iter().filter(|program| program.contains('/'));
            let files = programs.chain(&command.stdin_file).chain(&command.env_file);
            job.programs.extend(files.filter_map(|file| self.paths.resolve_user_file(directory, file)));

            let logs = command.stdout_file.iter().chain(&command.stderr_file).filter(|file| !file.contains("%j"));
            let logs = logs.filter_map(|file| expand_file_name(file, 0));
            let mut logs: Vec<Arc<str>> = logs.map(|file| self.paths.resolve(directory, &file)).collect();
            logs.dedup();
            job.logs.append(&mut logs);
        }
    }

    fn add_declared(&mut self, mut job: JobFiles, directory: Option<&str>, files: &FileArgs) -> Result<(), CliError> {
        if let Some(path) =
            files.inputs.iter().chain(&files.outputs).find(|path| path.is_empty() || path.contains("://"))
        {
            return Err(job.error(&format!("cannot track `{path}`: expected the path of a file or a directory")));
        }

        job.inputs = files.inputs.iter().map(|path| self.paths.resolve(directory, path)).collect();
        job.outputs = files.outputs.iter().map(|path| self.paths.resolve(directory, path)).collect();
        let directories = files.outputs.iter().zip(&job.outputs).filter(|(path, _)| path.ends_with('/'));
        self.output_directories.extend(directories.map(|(_, resolved)| resolved.clone()));
        self.jobs.push(job);
        Ok(())
    }
}

impl Links {
    fn of(spec: &Spec) -> Arc<Self> {
        Arc::new(Self {
            name: spec.batch_name.clone(),
            groups: spec.groups.clone(),
            depends: depends(spec).cloned().collect(),
        })
    }
}

/// Returns the commands of a job, in whichever form it has them. A table's template is not yet a valid spec.
fn commands_of(spec: &Spec) -> Vec<ExecArgs> {
    // A job and an op have the same fields for a command.
    macro_rules! command_of {
        ($op:expr) => {
            match $op.args.as_ref().filter(|_| $op.kind.as_deref().is_some_and(is_command)) {
                Some(args) => serde_json::from_str(args.get()).ok(),
                None => ($op.argv.is_some() || $op.shell.is_some()).then(|| ExecArgs {
                    argv: $op.argv.clone(),
                    shell: $op.shell.clone(),
                    cwd: $op.cwd.clone(),
                    env: $op.env.clone(),
                    env_file: $op.env_file.clone(),
                    stdin_file: $op.stdin_file.clone(),
                    stdout_file: $op.stdout_file.clone(),
                    stderr_file: $op.stderr_file.clone(),
                    ..ExecArgs::default()
                }),
            }
        };
    }

    let own: Option<ExecArgs> = command_of!(spec);
    own.into_iter().chain(spec.ops.iter().flatten().filter_map(|op| command_of!(op))).collect()
}

fn directory_of(command: &ExecArgs) -> Option<&str> {
    command.cwd.as_ref().or_else(|| command.env.as_ref()?.get(SUBMIT_DIR)).map(String::as_str)
}

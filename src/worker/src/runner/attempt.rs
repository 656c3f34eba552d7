//! One attempt, from its task to its report: a timer, or a command that the supervisor starts.

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use nix::sys::statvfs::statvfs;
use raftq_api::spec::exec_args::expand_file_name;
use raftq_common::clock::boottime::Boottime;
use raftq_types::fail_reason::NO_SPACE;
use tokio::sync::oneshot;

use super::{
    RunnerInner, Task,
    environment::CommandEnvironment,
    exec_args::{BuiltinOp, CommandLine, ExecOp, Shell, WorkingDir},
    inherit_cwd::inherit_from_parent,
    report::{AttemptOutcome, AttemptReport},
    scratch::{ScratchDir, ScratchResults, ensure_directory},
    shutdown_detection::attribute_to_shutdown,
    task_state::TaskState,
};
use crate::{
    protocol::{
        CStringArray, EnvFile, ExitKind, ExitReport, StartRequest, ToSupervisor, failure_reason::FailureReason,
    },
    resources::ResourceAssignment,
    sys::{blocking::run_blocking, user::OsUser},
};

/// How often to read a running command's checkpoint.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
/// How long an attempt that was stopped still waits for an operation on its files.
const FILE_GRACE: Duration = Duration::from_secs(2);

pub async fn run_attempt(
    shared: &Arc<RunnerInner>,
    task: Task,
    assignment: &ResourceAssignment,
    run: &Arc<TaskState>,
    ended: oneshot::Receiver<ExitReport>,
) -> AttemptReport {
    match BuiltinOp::parse(&task.kind, &task.args) {
        Err(error) => AttemptReport::failure(FailureReason::EnvInvalid, false, error),
        Ok(BuiltinOp::Sleep(time)) => sleep(shared, run, time).await,
        Ok(BuiltinOp::Exec(exec)) => execute(shared, &task, assignment, &exec, run, ended).await,
    }
}

/// Waits until the task is permitted to run. A task with an individual lease deadline can start immediately, because
/// the supervisor checks that deadline. The leader's tasks may have to wait briefly: after a stall, a leader can be
/// granted jobs before a majority has reconfirmed its leadership. Returns `Err` if the task is stopped first, in which
/// case nothing ran.
async fn wait_for_permit(shared: &RunnerInner, run: &TaskState) -> Result<(), AttemptReport> {
    if run.deadline().is_some() {
        return Ok(());
    }
    tokio::select! {
        biased;
        () = run.stopped.cancelled() => {
            Err(AttemptReport::failure(run.stop_reason().unwrap_or(FailureReason::Interrupted), false, "stopped before it started"))
        }
        () = shared.wait_for_leadership() => Ok(()),
    }
}

/// Runs a `sleep`: a timer without a process. It needs the same permission to run as a command.
async fn sleep(shared: &RunnerInner, run: &TaskState, time: Duration) -> AttemptReport {
    if let Err(report) = wait_for_permit(shared, run).await {
        return report;
    }
    let started = Boottime::now();
    let ends = started.after_ms(time.as_millis() as u64);
    loop {
        let now = Boottime::now();
        let lapses = run.deadline().unwrap_or_else(|| shared.leadership_deadline());
        if now >= lapses {
            return AttemptReport::failure(
                FailureReason::Interrupted,
                true,
                "the worker's lease or leadership expired",
            );
        }
        if now >= ends {
            return AttemptReport::for_sleep(now.ms_since(started));
        }
        tokio::select! {
            () = tokio::time::sleep(Duration::from_millis(ends.min(lapses).ms_since(now))) => {}
            () = run.stopped.cancelled() => {
                return AttemptReport::failure(run.stop_reason().unwrap_or(FailureReason::Interrupted), true, "stopped");
            }
        }
    }
}

async fn execute(
    shared: &Arc<RunnerInner>,
    task: &Task,
    assignment: &ResourceAssignment,
    exec: &ExecOp,
    run: &Arc<TaskState>,
    mut ended: oneshot::Receiver<ExitReport>,
) -> AttemptReport {
    let time_limit = exec.timeout.map(|limit| limit.saturating_add(FILE_GRACE));
    let scratch = tokio::select! {
        biased;
        prepared = prepare_attempt(shared, task, exec) => match prepared {
            Ok(scratch) => Arc::new(scratch),
            Err(report) => return report,
        },
        reason = wait_until_abandoned(run, None) => return AttemptReport::failure(reason, false, "stopped before it started"),
        () = tokio::time::sleep(time_limit.unwrap_or_default()), if time_limit.is_some() => {
            let error = "cannot start within the time limit: the scratch directory or the user database does not respond";
            return AttemptReport::failure(FailureReason::Time, true, error);
        }
    };
    let ended = loop {
        if let Err(report) = start(shared, task, assignment, exec, run, &scratch).await {
            tokio::select! {
                () = clean_scratch(shared, scratch) => {}
                _ = wait_until_abandoned(run, None) => {}
            }
            return report;
        }
        match wait_for_exit(run, &scratch, ended).await {
            // The permit expired before the supervisor received the message.
            Some(refused) if is_too_late(&refused) && run.deadline().is_none() && run.stop_reason().is_none() => {
                ended = run.prepare_restart();
            }
            ended => break ended,
        }
    };
    let report = match ended {
        Some(ended) => collect_report(shared, run, attribute_to_shutdown(shared, ended).await, scratch).await,
        None => AttemptReport::failure(FailureReason::LostContact, true, "lost the connection to the supervisor"),
    };
    let jobs =
        report.jobs.iter().map(|job| inherit_from_parent(job, exec.cwd.path(), exec.run_as.as_deref())).collect();
    let report = AttemptReport { jobs, ..report };
    if let CommandLine::Shell(_) = exec.command_line {
        annotate_with_shell(&shared.options.shell, report)
    } else {
        report
    }
}

/// Adds the shell's name to the report, and explains the shell's lesser-known exit codes.
fn annotate_with_shell(shell: &Shell, report: AttemptReport) -> AttemptReport {
    let code = report.exit_code.filter(|_| report.outcome == AttemptOutcome::Failure(FailureReason::ExitNonzero));
    let error = report.error.or_else(|| shell.explain_exit_code(code?));
    AttemptReport { shell: Some(shell.to_string()), error, ..report }
}

/// Sends the start request to the supervisor.
async fn start(
    shared: &RunnerInner,
    task: &Task,
    assignment: &ResourceAssignment,
    exec: &ExecOp,
    run: &TaskState,
    scratch: &ScratchDir,
) -> Result<(), AttemptReport> {
    let start = |until| Box::new(start_message(shared, task, assignment, exec, scratch, until));
    loop {
        wait_for_permit(shared, run).await?;
        let started = run.start(|until| shared.outbox.send(&ToSupervisor::Start(start(until))));
        let Err(stopped) = started else { return Ok(()) };
        if let Some(reason) = stopped {
            return Err(AttemptReport::failure(reason, false, "stopped before it started"));
        }
        // If the supervisor has died, a replacement starts shortly.
        if !shared.outbox.wait_until_connected().await {
            return Err(AttemptReport::failure(FailureReason::StartFailed, false, "the supervisor is not running"));
        }
    }
}

fn is_too_late(ended: &ExitReport) -> bool {
    matches!(ended.end, ExitKind::Refused { reason: FailureReason::Interrupted, .. })
}

/// Resolves the command's user and acquires a scratch directory.
async fn prepare_attempt(shared: &Arc<RunnerInner>, task: &Task, exec: &ExecOp) -> Result<ScratchDir, AttemptReport> {
    let refused = |error| AttemptReport::failure(FailureReason::EnvInvalid, false, error);
    let failed = |error| AttemptReport::failure(FailureReason::StartFailed, false, error);
    let user = shared.options.users.choose(exec.run_as.as_deref()).map_err(refused)?;
    let account = match user.map(str::to_owned) {
        Some(user) => {
            let found = run_blocking(move || OsUser::lookup(&user)).await;
            Some(found.map_err(|error| failed(error.to_string()))?.map_err(failed)?)
        }
        None => None,
    };
    let whose = account.as_ref().map_or(String::new(), |account| format!(" for user {}", account.name));
    let scratch = acquire_scratch(shared, task, exec.script(), account).await;
    scratch.map_err(|error| failed(format!("scratch directory{whose}: {error}")))
}

/// Acquires a scratch directory and writes the command's input files. Most commands have none, and need no I/O here.
async fn acquire_scratch(
    shared: &Arc<RunnerInner>,
    task: &Task,
    script: Option<&str>,
    account: Option<OsUser>,
) -> io::Result<ScratchDir> {
    let (checkpoint, results) = (task.checkpoint.clone(), task.results.clone());
    let script = script.map(str::to_owned);
    if checkpoint.is_none()
        && results.is_none()
        && script.is_none()
        && account.is_none()
        && let Some(idle) = shared.scratches.take_idle()
    {
        return Ok(idle);
    }
    let shared = shared.clone();
    run_blocking(move || {
        let scratch = match account {
            Some(account) => shared.scratches.create_for(account),
            None => shared.scratches.take_idle().map_or_else(|| shared.scratches.create(), Ok),
        }?;
        ensure_directory(scratch.directory())?;
        if let Some(checkpoint) = checkpoint {
            fs::write(scratch.checkpoint_file(), checkpoint)?;
        }
        if let Some(results) = results {
            fs::write(scratch.results_file(), results)?;
        }
        if let Some(script) = script {
            fs::write(scratch.script_file(), script)?;
        }
        scratch.chown_to_owner()?;
        Ok(scratch)
    })
    .await?
}

/// Completes when the attempt should no longer wait for its files, so that a hung file cannot keep a stopped job in its
/// slot. `stopped` is the reason that the supervisor stopped the command, if it did.
async fn wait_until_abandoned(run: &TaskState, stopped: Option<FailureReason>) -> FailureReason {
    if stopped.is_none() {
        run.stopped.cancelled().await;
    }
    tokio::time::sleep(FILE_GRACE).await;
    stopped.or(run.stop_reason()).unwrap_or(FailureReason::Interrupted)
}

/// Waits for the command to exit, and reads its checkpoint periodically. A slow read does not delay the result.
async fn wait_for_exit(
    run: &TaskState,
    scratch: &Arc<ScratchDir>,
    mut ended: oneshot::Receiver<ExitReport>,
) -> Option<ExitReport> {
    loop {
        let read_checkpoint = async {
            tokio::time::sleep(CHECKPOINT_INTERVAL).await;
            let scratch = scratch.clone();
            run_blocking(move || scratch.checkpoint()).await
        };
        tokio::select! {
            ended = &mut ended => return ended.ok(),
            Ok(checkpoint) = read_checkpoint => run.record_checkpoint(checkpoint),
        }
    }
}

/// What a command left in its scratch directory.
struct CommandFiles {
    checkpoint: Result<Option<Vec<u8>>, String>,
    written: Result<ScratchResults, String>,
}

/// Builds the report from the files that the command wrote, and releases the directory.
async fn collect_report(
    shared: &Arc<RunnerInner>,
    run: &TaskState,
    ended: ExitReport,
    scratch: Arc<ScratchDir>,
) -> AttemptReport {
    let stopped = ended.stopped;
    let succeeded = ended.end == ExitKind::Exited(0) && stopped.is_none();
    let directory = scratch.clone();
    let reading = run_blocking(move || {
        (!directory.is_reusable()).then(|| CommandFiles {
            checkpoint: directory.checkpoint(),
            written: if succeeded { directory.read_results() } else { Ok(ScratchResults::default()) },
        })
    });
    let files = tokio::select! {
        biased;
        files = reading => files,
        reason = wait_until_abandoned(run, stopped) => {
            tracing::warn!(directory = %scratch.directory().display(), "cannot read a stopped job's files: no response");
            return AttemptReport::from_exit(ExitReport { stopped: Some(reason), ..ended }, || Ok(ScratchResults::default()));
        }
    };
    let files = match files {
        Ok(Some(files)) => files,
        Ok(None) => {
            release_scratch(shared, scratch);
            return AttemptReport::from_exit(ended, || Ok(ScratchResults::default()));
        }
        Err(error) => return AttemptReport::failure(FailureReason::LostContact, true, error.to_string()),
    };
    // A command often writes its last checkpoint just before it dies.
    run.record_checkpoint(files.checkpoint);
    if files.written.as_ref().is_ok_and(|written| written.had_non_finite) {
        run.log(super::non_finite::WARNING.to_owned());
    }
    let report = AttemptReport::from_exit(ended, || files.written);
    let cleaning = async {
        clean_scratch(shared, scratch).await;
        space_error(shared, &report).await
    };
    let space_error = tokio::select! {
        biased;
        error = cleaning => error,
        _ = wait_until_abandoned(run, stopped) => None,
    };
    AttemptReport { disk_full: space_error.is_some(), error: space_error.or(report.error), ..report }
}

/// Returns an error if the command failed because the scratch disk is full. Its own files have been removed by now, so
/// it did not fill the disk itself. Clusters below feature level 11 recognize this failure by the error's prefix.
async fn space_error(shared: &RunnerInner, report: &AttemptReport) -> Option<String> {
    if report.outcome != AttemptOutcome::Failure(FailureReason::ExitNonzero)
        || !report.stderr.text.contains("No space left on device")
    {
        return None;
    }
    let scratch = shared.options.scratch.clone();
    let is_disk_full = run_blocking(move || is_full(&scratch)).await.unwrap_or(false);
    is_disk_full.then(|| format!("{NO_SPACE}{} on this machine", shared.options.scratch.display()))
}

/// A file system without a fixed size reports zero blocks in total.
fn is_full(directory: &Path) -> bool {
    statvfs(directory).is_ok_and(|disk| disk.blocks() > 0 && disk.blocks_available() == 0)
}

/// Empties the directory for the next attempt. A directory that cannot be emptied is not used again.
async fn clean_scratch(shared: &Arc<RunnerInner>, scratch: Arc<ScratchDir>) {
    let cleaned = run_blocking({
        let scratch = scratch.clone();
        move || scratch.clear()
    });
    match cleaned.await.and_then(|emptied| emptied) {
        Ok(()) => release_scratch(shared, scratch),
        Err(error) => {
            tracing::warn!(directory = %scratch.directory().display(), %error, "cannot empty the scratch directory");
        }
    }
}

/// A directory that an unfinished checkpoint read still holds is not reused. It is removed when the runner stops.
fn release_scratch(shared: &RunnerInner, scratch: Arc<ScratchDir>) {
    if let Ok(scratch) = Arc::try_unwrap(scratch) {
        shared.scratches.release(scratch);
    }
}

fn start_message(
    shared: &RunnerInner,
    task: &Task,
    assignment: &ResourceAssignment,
    exec: &ExecOp,
    scratch: &ScratchDir,
    until: Option<Boottime>,
) -> StartRequest {
    let CommandEnvironment { variables, above_env_file } =
        CommandEnvironment::new(shared, task, assignment, exec, scratch);
    let output_file = |name: &Option<String>| expand_file_name(name.as_ref()?, task.job.0).map(PathBuf::from);
    let mut env = CStringArray::default();
    variables.iter().for_each(|(name, value)| env.push(&[name.as_str(), "=", value.as_str()]));
    let env_file = exec.env_file.as_ref().map(|path| EnvFile { path: path.clone(), above: above_env_file });
    StartRequest {
        job: task.job.0,
        lease: task.lease.0,
        account: scratch.owner().cloned(),
        argv: argv(shared, exec, scratch),
        path: variables.get("PATH").cloned().unwrap_or_default(),
        env,
        env_file,
        cwd: exec.cwd.path().to_owned(),
        needs_cwd: !matches!(exec.cwd, WorkingDir::SubmitDir(_)),
        scratch: scratch.directory().to_owned(),
        stdin_file: exec.stdin_file.clone(),
        stdout_file: output_file(&exec.stdout_file),
        stderr_file: output_file(&exec.stderr_file),
        timeout_ms: exec.timeout.map(|limit| limit.as_millis() as u64),
        grace_ms: shared.grace_ms(task.grace_ms),
        max_ram_mb: exec.max_ram_mb,
        needs_ram_mb: task.needs_ram_mb,
        keep_output: task.keep_output,
        until,
    }
}

fn argv(shared: &RunnerInner, exec: &ExecOp, scratch: &ScratchDir) -> CStringArray {
    let of_shell = |line: &str| shared.options.shell.argv(line);
    let words = match &exec.command_line {
        CommandLine::Argv(words) => words,
        CommandLine::Shell(_) if exec.script().is_some() => &of_shell(&Shell::source_line(&scratch.script_file())),
        CommandLine::Shell(line) => &of_shell(line),
    };
    let mut argv = CStringArray::default();
    words.iter().for_each(|word| argv.push(&[word]));
    argv
}

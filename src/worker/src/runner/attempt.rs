//! One attempt, from its task to its report: a timer, or a command that the supervisor starts.
//!
//! A command's attempt has three phases: it prepares a scratch directory, has the supervisor run the command, and reads
//! the files that the command left. File operations can hang, so a stopped attempt abandons them after a short wait.

#![expect(
    clippy::result_large_err,
    reason = "a report is returned once per attempt, and a box would only add an allocation"
)]

use std::{
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use nix::sys::statvfs::statvfs;
use raftq_api::spec::exec_args::expand_file_name;
use raftq_common::clock::boottime::Boottime;
use raftq_types::{access::job_credential::JobLease, fail_reason::NO_SPACE};
use tokio::sync::oneshot;

use super::{
    RunnerInner, Task,
    cluster_access::write_credential,
    environment::CommandEnvironment,
    exec_args::{BuiltinOp, CommandLine, ExecOp, Shell},
    inherit_cwd::inherit_from_parent,
    report::{AttemptOutcome, AttemptReport},
    scratch::{ScratchDir, ScratchResults, ensure_directory},
    shutdown_detection::attribute_to_shutdown,
    task_state::{StartOutcome, TaskState},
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
const STOPPED_BEFORE_START: &str = "stopped before it started";

pub async fn run_attempt(
    shared: &Arc<RunnerInner>,
    task: Task,
    assignment: &ResourceAssignment,
    state: &Arc<TaskState>,
    exit_receiver: oneshot::Receiver<ExitReport>,
) -> AttemptReport {
    match BuiltinOp::parse(&task.kind, &task.args) {
        Err(error) => AttemptReport::unstarted(FailureReason::EnvInvalid, error),
        Ok(BuiltinOp::Sleep(time)) => sleep(shared, state, time).await,
        Ok(BuiltinOp::Exec(exec)) => execute(shared, &task, assignment, &exec, state, exit_receiver).await,
    }
}

/// Waits until the task is permitted to run. A task with an individual lease deadline can start immediately, because
/// the supervisor checks that deadline. The leader's tasks may have to wait briefly: after a stall, a leader can be
/// granted jobs before a majority has reconfirmed its leadership. Returns `Err` if the task is stopped first, in which
/// case nothing ran.
async fn wait_for_permit(shared: &RunnerInner, state: &TaskState) -> Result<(), AttemptReport> {
    if state.deadline().is_some() {
        return Ok(());
    }

    tokio::select! {
        biased;
        () = state.stopped.cancelled() => {
            let reason = state.stop_reason().unwrap_or(FailureReason::Interrupted);
            Err(AttemptReport::unstarted(reason, STOPPED_BEFORE_START))
        }
        () = shared.wait_for_leadership() => Ok(()),
    }
}

/// Runs a `sleep`: a timer without a process. It needs the same permission to run as a command.
async fn sleep(shared: &RunnerInner, state: &TaskState, time: Duration) -> AttemptReport {
    if let Err(report) = wait_for_permit(shared, state).await {
        return report;
    }

    let started_at = Boottime::now();
    let ends_at = started_at.after_ms(time.as_millis() as u64);
    loop {
        let now = Boottime::now();
        let permit_expires_at = state.deadline().unwrap_or_else(|| shared.leadership_deadline());
        if now >= permit_expires_at {
            return AttemptReport::failure(FailureReason::Interrupted, "the worker's lease or leadership expired");
        }
        if now >= ends_at {
            return AttemptReport::for_sleep(now.ms_since(started_at));
        }

        // The permit may be extended in the meantime, so its expiry only causes another check.
        tokio::select! {
            () = tokio::time::sleep(Duration::from_millis(ends_at.min(permit_expires_at).ms_since(now))) => {}
            () = state.stopped.cancelled() => {
                return AttemptReport::failure(state.stop_reason().unwrap_or(FailureReason::Interrupted), "stopped");
            }
        }
    }
}

async fn execute(
    shared: &Arc<RunnerInner>,
    task: &Task,
    assignment: &ResourceAssignment,
    exec: &ExecOp,
    state: &Arc<TaskState>,
    mut exit_receiver: oneshot::Receiver<ExitReport>,
) -> AttemptReport {
    let scratch = match prepare_unless_abandoned(shared, task, exec, state).await {
        Ok(scratch) => Arc::new(scratch),
        Err(report) => return report,
    };

    let exit = loop {
        if let Err(report) = start(shared, task, assignment, exec, state, &scratch).await {
            tokio::select! {
                () = clean_scratch(shared, scratch) => {}
                _ = wait_until_abandoned(state, None) => {}
            }
            return report;
        }
        match wait_for_exit(state, &scratch, exit_receiver).await {
            Some(exit) if should_restart(state, &exit) => exit_receiver = state.prepare_restart(),
            exit => break exit,
        }
    };

    let mut report = match exit {
        Some(exit) => collect_report(shared, task, state, attribute_to_shutdown(shared, exit).await, scratch).await,
        None => AttemptReport::failure(FailureReason::LostContact, "lost the connection to the supervisor"),
    };
    if !exec.is_trusted && !report.jobs.is_empty() {
        let error = Some("jobs file: a command without a credential cannot submit jobs".to_owned());
        let outcome = AttemptOutcome::Failure(FailureReason::InvalidExit);
        report = AttemptReport { outcome, error, result: None, jobs: Vec::new(), ..report };
    }
    for child in &mut report.jobs {
        *child = inherit_from_parent(child, &exec.cwd, exec.run_as.as_deref());
    }

    match exec.command_line {
        CommandLine::Shell(_) => annotate_with_shell(&shared.options.shell, report),
        CommandLine::Argv(_) => report,
    }
}

/// Prepares the attempt. The supervisor does not know the task yet, so stops and the time limit are enforced here.
async fn prepare_unless_abandoned(
    shared: &Arc<RunnerInner>,
    task: &Task,
    exec: &ExecOp,
    state: &TaskState,
) -> Result<ScratchDir, AttemptReport> {
    let time_limit = exec.timeout.map(|limit| limit.saturating_add(FILE_GRACE));
    tokio::select! {
        biased;
        scratch = prepare_attempt(shared, task, exec) => scratch,
        reason = wait_until_abandoned(state, None) => Err(AttemptReport::unstarted(reason, STOPPED_BEFORE_START)),
        () = tokio::time::sleep(time_limit.unwrap_or_default()), if time_limit.is_some() => {
            let error = "cannot start within the time limit: the scratch directory or the user database does not respond";
            Err(AttemptReport::failure(FailureReason::Time, error))
        }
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
    state: &TaskState,
    scratch: &ScratchDir,
) -> Result<(), AttemptReport> {
    let request = |until| Box::new(start_message(shared, task, assignment, exec, scratch, until));
    loop {
        wait_for_permit(shared, state).await?;
        match state.start(|until| shared.outbox.send(&ToSupervisor::Start(request(until)))) {
            StartOutcome::Sent => return Ok(()),
            StartOutcome::Stopped(reason) => return Err(AttemptReport::unstarted(reason, STOPPED_BEFORE_START)),
            StartOutcome::SupervisorUnavailable => {}
        }

        // If the supervisor has died, a replacement starts shortly.
        if !shared.outbox.wait_until_connected().await {
            return Err(AttemptReport::unstarted(FailureReason::StartFailed, "the supervisor is not running"));
        }
    }
}

/// Whether the leadership deadline passed before the supervisor received the start request. Nothing ran, and the node
/// may still confirm its leadership.
fn should_restart(state: &TaskState, exit: &ExitReport) -> bool {
    let had_no_permit = matches!(exit.end, ExitKind::Refused { reason: FailureReason::Interrupted, .. });
    had_no_permit && state.deadline().is_none() && state.stop_reason().is_none()
}

/// Resolves the command's user and acquires a scratch directory.
async fn prepare_attempt(shared: &Arc<RunnerInner>, task: &Task, exec: &ExecOp) -> Result<ScratchDir, AttemptReport> {
    let env_invalid = |error| AttemptReport::unstarted(FailureReason::EnvInvalid, error);
    let start_failed = |error| AttemptReport::unstarted(FailureReason::StartFailed, error);

    let user = shared.options.users.choose(exec.run_as.as_deref()).map_err(env_invalid)?;
    let account = match user.map(str::to_owned) {
        Some(user) => {
            let account = run_blocking(move || OsUser::lookup(&user)).await;
            Some(account.map_err(|error| start_failed(error.to_string()))?.map_err(start_failed)?)
        }
        None => None,
    };

    let user_suffix = account.as_ref().map_or(String::new(), |account| format!(" for user {}", account.name));
    let scratch = acquire_scratch(shared, task, exec, account).await;
    scratch.map_err(|error| start_failed(format!("scratch directory{user_suffix}: {error}")))
}

/// Acquires a scratch directory and writes the command's input files. Most commands have none, and need no I/O here.
async fn acquire_scratch(
    shared: &Arc<RunnerInner>,
    task: &Task,
    exec: &ExecOp,
    account: Option<OsUser>,
) -> io::Result<ScratchDir> {
    let checkpoint = task.checkpoint.clone();
    let results = task.results.clone();
    let script = exec.script().map(str::to_owned);
    let credential =
        (task.needs_credential && exec.is_trusted).then_some(JobLease { job: task.job, lease: task.lease });
    let has_input_files = checkpoint.is_some() || results.is_some() || script.is_some() || credential.is_some();
    if !has_input_files
        && account.is_none()
        && let Some(idle) = shared.scratch_pool.take_idle()
    {
        return Ok(idle);
    }

    let shared = shared.clone();
    let ca = task.cluster.ca.clone();
    run_blocking(move || {
        let mut scratch = match account {
            Some(account) => shared.scratch_pool.create_for(account),
            None => shared.scratch_pool.take_idle().map_or_else(|| shared.scratch_pool.create(), Ok),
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
        if let Some(lease) = credential {
            write_credential(&scratch.token_file(), &shared.signing_key, lease)?;
        }
        if let Some(ca) = ca {
            scratch.share_ca(&ca)?;
        }

        // Ownership changes last, so that it includes the input files.
        scratch.chown_to_owner()?;
        Ok(scratch)
    })
    .await?
}

/// Completes when the attempt should no longer wait for its files, so that a hung file cannot keep a stopped job in its
/// slot. `stopped` is the reason that the supervisor stopped the command, if it did.
async fn wait_until_abandoned(state: &TaskState, stopped: Option<FailureReason>) -> FailureReason {
    if stopped.is_none() {
        state.stopped.cancelled().await;
    }
    tokio::time::sleep(FILE_GRACE).await;
    stopped.or(state.stop_reason()).unwrap_or(FailureReason::Interrupted)
}

/// Waits for the command to exit, and reads its checkpoint periodically. A slow read does not delay the result.
async fn wait_for_exit(
    state: &TaskState,
    scratch: &Arc<ScratchDir>,
    mut exit_receiver: oneshot::Receiver<ExitReport>,
) -> Option<ExitReport> {
    loop {
        let read_checkpoint = async {
            tokio::time::sleep(CHECKPOINT_INTERVAL).await;
            let scratch = scratch.clone();
            run_blocking(move || scratch.checkpoint()).await
        };
        tokio::select! {
            exit = &mut exit_receiver => return exit.ok(),
            Ok(checkpoint) = read_checkpoint => state.record_checkpoint(checkpoint),
        }
    }
}

/// What a command left in its scratch directory.
struct CommandFiles {
    checkpoint: Result<Option<Vec<u8>>, String>,
    results: Result<ScratchResults, String>,
}

/// Builds the report from the files that the command wrote, and releases the directory.
async fn collect_report(
    shared: &Arc<RunnerInner>,
    task: &Task,
    state: &TaskState,
    exit: ExitReport,
    scratch: Arc<ScratchDir>,
) -> AttemptReport {
    let stopped = exit.stopped;
    let succeeded = exit.end == ExitKind::Exited(0) && stopped.is_none();
    let directory = scratch.clone();
    let has_credential = task.needs_credential;
    let read_files = run_blocking(move || {
        if has_credential {
            // Most directories are then reusable. If this fails, the whole directory is removed.
            drop(fs::remove_file(directory.token_file()));
        }
        (!directory.is_reusable()).then(|| CommandFiles {
            checkpoint: directory.checkpoint(),
            results: if succeeded { directory.read_results() } else { Ok(ScratchResults::default()) },
        })
    });
    let files = tokio::select! {
        biased;
        files = read_files => files,
        reason = wait_until_abandoned(state, stopped) => {
            tracing::warn!(directory = %scratch.directory().display(), "cannot read a stopped job's files: no response");
            let exit = ExitReport { stopped: Some(reason), ..exit };
            return AttemptReport::from_exit(exit, || Ok(ScratchResults::default()));
        }
    };

    let files = match files {
        Ok(Some(files)) => files,
        Ok(None) => {
            // The command left no files, so the directory needs no cleanup.
            release_scratch(shared, scratch);
            return AttemptReport::from_exit(exit, || Ok(ScratchResults::default()));
        }
        Err(error) => return AttemptReport::failure(FailureReason::LostContact, error.to_string()),
    };

    // A command often writes its last checkpoint just before it dies.
    state.record_checkpoint(files.checkpoint);
    if files.results.as_ref().is_ok_and(|results| results.had_non_finite) {
        state.log(super::non_finite::WARNING.to_owned());
    }
    let report = AttemptReport::from_exit(exit, || files.results);

    let cleanup = async {
        clean_scratch(shared, scratch).await;
        space_error(shared, &report).await
    };
    let space_error = tokio::select! {
        biased;
        error = cleanup => error,
        _ = wait_until_abandoned(state, stopped) => None,
    };
    AttemptReport { disk_full: space_error.is_some(), error: space_error.or(report.error), ..report }
}

/// Returns an error if the command failed because the scratch disk is full. Its own files have been removed by now, so
/// it did not fill the disk itself.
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
        shared.scratch_pool.release(scratch);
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
        cwd: exec.cwd.clone(),
        scratch: scratch.directory().to_owned(),
        stdin_file: exec.stdin_file.clone(),
        stdout_file: output_file(&exec.stdout_file),
        empties_stdout_file: task.replaces_stdout && task.attempt == 1,
        stderr_file: output_file(&exec.stderr_file),
        declared_outputs: task.declared_outputs.clone(),
        timeout_ms: exec.timeout.map(|limit| limit.as_millis() as u64),
        grace_ms: shared.grace_ms(task.grace_ms),
        max_ram_mb: exec.max_ram_mb,
        needs_ram_mb: task.needs_ram_mb,
        allocation_memory: shared.options.allocation_memory,
        keep_output: task.keep_output,
        until,
    }
}

fn argv(shared: &RunnerInner, exec: &ExecOp, scratch: &ScratchDir) -> CStringArray {
    let shell_argv = |line: &str| shared.options.shell.argv(line);
    let words = match &exec.command_line {
        CommandLine::Argv(words) => words,
        CommandLine::Shell(_) if exec.script().is_some() => &shell_argv(&Shell::source_line(&scratch.script_file())),
        CommandLine::Shell(line) => &shell_argv(line),
    };
    let mut argv = CStringArray::default();
    words.iter().for_each(|word| argv.push(&[word]));
    argv
}

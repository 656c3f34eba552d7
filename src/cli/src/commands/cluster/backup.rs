//! `raftq cluster backup`, `restore` and `verify`: cluster backup files and replica comparison.

use std::{
    fs,
    io::{self, IsTerminal, Read, Seek, Write},
    os::unix::fs::OpenOptionsExt,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::Context as _;
use futures::TryStreamExt;
use jiff::Timestamp;
use raftq_api::{
    ErrorBody, RestoreResponse,
    endpoints::{Backup, BackupQuery, ConfirmBackup, Endpoint, Restore, RestoreQuery, ShowDrain, ShowStats},
};
use raftq_client::{Client, ClientError, Download, TIMEOUT_DEFAULT};
use raftq_common::clock::Clock;
use raftq_server::node::{BackupSummary, backup_cluster, examine_backup};
use raftq_types::error_code::ErrorCode;
use serde_json::{Value, json};
use tokio::time::Instant;
use tokio_util::io::ReaderStream;

use super::backup_dir::{BackupDir, PartialBackup, RetentionPolicy};
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::Console,
    parse::{input::InputFile, units},
    requests::node_statuses::fetch_status,
};

/// The longest time that a node may take to read its state before it starts to send a backup.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(3600);
/// The timeout for sending and restoring a backup of any size.
const RESTORE_TIMEOUT: Duration = Duration::from_hours(6);
/// How long a backup can continue without a leader. A backup requires a leader only to start or restart.
const LEADERLESS_MAX: Duration = Duration::from_secs(60);
/// The maximum number of times that a download to a file restarts after a connection failure.
const RESTARTS_MAX: usize = 2;
/// How long a node has to explain why a download broke off.
const CAUSE_TIMEOUT: Duration = Duration::from_secs(5);
const CHUNK_BYTES: usize = 1 << 20;

#[derive(Debug, clap::Args)]
pub struct BackupArgs {
    /// Write the backup to this new file, or to standard output with `-`
    #[arg(
        long,
        value_name = "FILE",
        value_parser = units::parse_path(),
        required_unless_present = "into",
        conflicts_with = "into"
    )]
    out: Option<PathBuf>,
    /// Write a new backup file to this directory and prune this cluster's old backups
    #[arg(long, value_name = "DIR", value_parser = units::parse_path())]
    into: Option<PathBuf>,
    /// With --into, retain all backups of the last N hours, and the newest from each of the last N hours that have one
    #[arg(long, value_name = "N", default_value_t = 48, conflicts_with = "out")]
    keep_hourly: usize,
    /// With --into, retain the newest backup from each of the last N days that have a backup
    #[arg(long, value_name = "N", default_value_t = 30, conflicts_with = "out")]
    keep_daily: usize,
    /// Run this shell command afterward, with the backup's path in RAFTQ_BACKUP. The backup fails if the command fails
    /// [default: none]
    #[arg(long, value_name = "LINE", env = "RAFTQ_BACKUP_THEN", hide_env_values = true)]
    then: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct RestoreArgs {
    /// Backup file from `raftq cluster backup`
    #[arg(group = "restored_file", value_parser = units::parse_path())]
    file: PathBuf,
    /// Highest job ID that the old cluster issued [default: start new IDs far above any ID that the old cluster could
    /// have issued]
    #[arg(long, value_name = "ID")]
    after_job: Option<u64>,
    /// Start jobs immediately. Without this flag, all queues stay paused until `raftq resume --all`
    #[arg(long)]
    resume: bool,
    #[command(flatten)]
    tokens: TokenChoice,
}

/// A backup that has valid tokens is restored only with one of these flags.
#[derive(Clone, Copy, Debug, clap::Args)]
pub struct TokenChoice {
    /// Restore the backup's tokens, including any that you have revoked since
    #[arg(long, requires = "restored_file")]
    keep_tokens: bool,
    /// Omit the backup's tokens. You can then create new tokens on a node
    #[arg(long, requires = "restored_file", conflicts_with = "keep_tokens")]
    no_tokens: bool,
}

impl TokenChoice {
    pub(super) fn keeps_tokens(self) -> Option<bool> {
        (self.keep_tokens || self.no_tokens).then_some(self.keep_tokens)
    }
}

impl BackupArgs {
    /// Returns the command to run after the backup. An empty variable is treated as unset.
    fn hook_command(&self) -> Option<&str> {
        self.then.as_deref().filter(|line| !line.trim().is_empty())
    }
}

pub async fn backup(context: &CliContext, args: &BackupArgs) -> CliResult {
    let is_output = |out: &Path| [Path::new("-"), Path::new("/dev/stdout")].contains(&out);
    match (&args.into, &args.out) {
        (Some(directory), _) => backup_to_directory(context, args, directory).await,
        (None, Some(out)) if is_output(out) && args.hook_command().is_some() => {
            Err(CliError::usage("--then requires a file; specify --out FILE or --into DIR"))
        }
        (None, Some(out)) if is_output(out) => backup_to_stdout(context).await,
        (None, Some(out)) => backup_to_file(context, args, out).await,
        (None, None) => Err(CliError::usage("missing backup destination; specify --out FILE or --into DIR")),
    }
}

async fn backup_to_file(context: &CliContext, args: &BackupArgs, out: &Path) -> CliResult {
    if out.exists() {
        return Err(CliError::usage(format!("{} already exists; specify another file", out.display())));
    }
    let partial = PartialFile::next_to(out);
    // The backup contains all job input, including secrets, so only the owner can read the file.
    let mut options = fs::OpenOptions::new();
    let options = options.write(true).create(true).truncate(true).mode(0o600);
    let mut file = options.open(&partial.0).with_context(|| format!("cannot write {}", partial.0.display()))?;
    let download = request_backup(context).await?;
    let summary = save(context, download, &mut file, &partial, out).await?;
    finish(context, args, out).await?;
    context.output.document(&summary_json(out, &summary))?;
    Ok(ExitKind::Ok)
}

/// Prunes old backups before writing the new backup, so that they cannot cause a failure by filling the disk.
async fn backup_to_directory(context: &CliContext, args: &BackupArgs, path: &Path) -> CliResult {
    let unusable = || format!("cannot store backups in {}", path.display());
    let keep = RetentionPolicy { hourly: args.keep_hourly, daily: args.keep_daily };
    let now = i64::try_from(Clock::system().wall_ms()).map_err(anyhow::Error::from)?;
    let now = Timestamp::from_millisecond(now).map_err(anyhow::Error::from)?;

    let download = request_backup(context).await?;
    let cluster = fetch_status(context).await?.cluster.clone();
    let is_own = move |file: &Path| backup_cluster(file).is_ok_and(|owner| Some(owner.to_string()) == cluster);
    let mut directory = BackupDir::open(path, keep, now, Box::new(is_own)).with_context(unusable)?;
    directory.delete_abandoned().with_context(unusable)?;

    let mut deleted = directory.prune_before_backup().with_context(unusable)?;
    deleted.extend(free_space(context, &directory, path, download.length.unwrap_or(0))?);

    let PartialBackup { mut file, partial, destination } = directory.begin().with_context(unusable)?;
    let summary = save(context, download, &mut file, &PartialFile(partial), &destination).await?;
    deleted.extend(directory.prune().with_context(unusable)?);
    finish(context, args, &destination).await?;

    let mut document = summary_json(&destination, &summary);
    document["deleted"] = json!(deleted);
    context.output.document(&document)?;
    Ok(ExitKind::Ok)
}

fn free_space(context: &CliContext, directory: &BackupDir, path: &Path, bytes: u64) -> Result<Vec<String>, CliError> {
    let unusable = || format!("cannot store backups in {}", path.display());
    let deleted = directory.free_space(bytes).with_context(unusable)?.map_err(|shortfall| {
        CliError::Other(anyhow::anyhow!(
            "the disk of {} has too little space for a backup of {} MB; free {} MB, use another disk, or \
             lower --keep-hourly. Recent backups and seven daily ones are never deleted",
            path.display(),
            bytes.div_ceil(1 << 20),
            shortfall.div_ceil(1 << 20)
        ))
    })?;

    if !deleted.is_empty() {
        context.output.note(&format!(
            "the disk of {} has too little space for all backups: {} were deleted early",
            path.display(),
            deleted.join(", ")
        ));
    }
    Ok(deleted)
}

/// Runs the user's command that copies the backup elsewhere, and only then confirms the backup to the cluster.
async fn finish(context: &CliContext, args: &BackupArgs, backup: &Path) -> Result<(), CliError> {
    if let Some(line) = args.hook_command() {
        run(line, backup)?;
    }
    confirm(context).await;
    Ok(())
}

/// Runs a shell command. Its output goes to standard error, because standard output is for the backup summary.
fn run(line: &str, backup: &Path) -> Result<(), CliError> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", line]).env("RAFTQ_BACKUP", backup).stdin(Stdio::null()).stdout(io::stderr());
    let status = shell.status().context("cannot start /bin/sh")?;
    let message = || format!("the backup is in {}, but `{line}` failed: {status}", backup.display());
    if status.success() { Ok(()) } else { Err(CliError::Other(anyhow::anyhow!(message()))) }
}

/// Notifies the cluster that a backup is complete. If the request fails, the backup is still valid, but an alert may
/// report a missing backup.
async fn confirm(context: &CliContext) {
    if let Err(error) =
        context.client.endpoint(ConfirmBackup).deadline(Instant::now() + TIMEOUT_DEFAULT).send_raw().await
    {
        context.output.note(&format!(
            "the backup is complete, but the cluster did not record it, so an alert can report a missing backup: {error}"
        ));
    }
}

/// Writes to a temporary name, and renames the file only once it is complete, on disk and checked.
async fn save(
    context: &CliContext,
    mut download: Download,
    file: &mut fs::File,
    partial: &PartialFile,
    destination: &Path,
) -> Result<BackupSummary, CliError> {
    let unwritable = || format!("cannot write {}", partial.0.display());
    let mut restarts = 0;
    while let Err(failure) = receive(context, download, file, unwritable).await {
        if restarts == RESTARTS_MAX || !matches!(failure, CliError::Client(ClientError::Timeout { .. })) {
            return Err(failure);
        }
        restarts += 1;
        context.output.note(&format!("{failure}; restarting the backup"));
        file.set_len(0).and_then(|()| file.rewind()).with_context(unwritable)?;
        download = request_backup(context).await?;
    }

    file.sync_all().with_context(unwritable)?;
    let summary = read_summary(context.output, &open(&partial.0)?)?;
    persist_file(&partial.0, destination).with_context(|| format!("cannot write {}", destination.display()))?;
    Ok(summary)
}

/// Writes the backup to standard output. The consumer must run `cluster verify`, because this process stores no copy to
/// verify.
async fn backup_to_stdout(context: &CliContext) -> CliResult {
    if io::stdout().is_terminal() {
        return Err(CliError::usage("a backup is binary data: write it to a file or into a pipe"));
    }
    crate::output::private_stdout::make_stdout_private()?;
    let unwritable = || "cannot write to standard output".to_owned();
    receive(context, request_backup(context).await?, &mut io::stdout(), unwritable).await?;
    io::stdout().flush().with_context(unwritable)?;
    context.output.note("`raftq cluster verify` checks whether it is complete");
    Ok(ExitKind::Ok)
}

/// A file that is deleted on drop unless it was renamed.
struct PartialFile(PathBuf);

impl PartialFile {
    fn next_to(path: &Path) -> Self {
        let mut name = path.as_os_str().to_owned();
        name.push(".partial");
        Self(name.into())
    }
}

impl Drop for PartialFile {
    fn drop(&mut self) {
        // Ignore errors: the file was either renamed or is useless.
        drop(fs::remove_file(&self.0));
    }
}

/// Requests a backup and returns when a node starts sending.
async fn request_backup(context: &CliContext) -> Result<Download, CliError> {
    require_leader(context, context.deadline()).await?;
    let deadline = context.wait_deadline().unwrap_or_else(|| Instant::now() + SNAPSHOT_TIMEOUT * 2);
    let call =
        context.request(Backup).map_call(|call| call.deadline(deadline).waiting(SNAPSHOT_TIMEOUT)).into_call()?;
    tokio::select! {
        download = context.client.download(call) => Ok(download?),
        failure = wait_for_leader_loss(context) => Err(failure),
    }
}

async fn receive(
    context: &CliContext,
    mut download: Download,
    into: &mut impl Write,
    unwritable: impl Fn() -> String,
) -> Result<(), CliError> {
    let bar = context.output.progress(download.length, "receiving");
    loop {
        let chunk = match download.next().await {
            Ok(Some(chunk)) => chunk,
            Ok(None) => break,
            Err(error) => return Err(ask_for_cause(context, download).await.unwrap_or(error).into()),
        };
        into.write_all(&chunk).with_context(&unwritable)?;
        bar.inc(chunk.len() as u64);
    }
    bar.finish_and_clear();
    Ok(())
}

/// Returns the node's error if it has ended this download on purpose. It gives that error at once, so any new backup
/// that it starts instead is abandoned.
async fn ask_for_cause(context: &CliContext, broken: Download) -> Option<ClientError> {
    let index = broken.index.rsplit_once('.')?.1.parse().ok()?;
    let call = context.client.endpoint(Backup).query(&BackupQuery { retry_of: Some(index) });
    let error = call.deadline(Instant::now() + CAUSE_TIMEOUT).download().await.err()?;
    matches!(&error, ClientError::Refused(refusal) if refusal.code == ErrorCode::NoSpace).then_some(error)
}

/// Fails if the cluster has no leader by the deadline. Writing the backup may take an hour, but a missing leader is
/// reported soon.
async fn require_leader(context: &CliContext, deadline: Instant) -> Result<(), CliError> {
    if context.is_local() {
        return Ok(());
    }
    let with_hint =
        |why: String| format!("{why}. To back up the state of a single node, run `raftq --local cluster backup`");
    match context.client.endpoint(ShowDrain).deadline(deadline).send_raw().await {
        Err(ClientError::NoLeader { servers, problem }) => {
            let why = problem.unwrap_or_else(|| "more than half of the members must be up".to_owned());
            Err(ClientError::NoLeader { servers, problem: Some(with_hint(why)) }.into())
        }
        Err(ClientError::Timeout { servers, cause }) => {
            Err(ClientError::Timeout { servers, cause: with_hint(format!("no leader: {cause}")) }.into())
        }
        // The backup request requires more permissions, and its error identifies them.
        Err(ClientError::Refused(error)) if error.code == ErrorCode::Forbidden => Ok(()),
        outcome => Ok(outcome.map(drop)?),
    }
}

/// Returns when the cluster has had no leader for `LEADERLESS_MAX`.
async fn wait_for_leader_loss(context: &CliContext) -> CliError {
    loop {
        tokio::time::sleep(LEADERLESS_MAX / 4).await;
        if let Err(failure) = require_leader(context, Instant::now() + LEADERLESS_MAX).await {
            return failure;
        }
    }
}

fn persist_file(partial: &Path, out: &Path) -> std::io::Result<()> {
    fs::rename(partial, out)?;
    let directory = out.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    fs::File::open(directory)?.sync_all()
}

/// Reads an entire backup and prints a summary.
pub fn verify(context: &CliContext, path: &Path) -> CliResult {
    let summary = read_summary(context.output, &open(path)?)?;
    context.output.document(&summary_json(path, &summary))?;
    Ok(ExitKind::Ok)
}

/// Opens a backup. An unreadable file is a failure rather than a usage error.
fn open(path: &Path) -> Result<InputFile, CliError> {
    InputFile::open(path).map_err(|failure| CliError::Other(anyhow::anyhow!(failure.to_string())))
}

fn read_summary(output: Console, backup: &InputFile) -> Result<BackupSummary, CliError> {
    let mut file = backup.reader().with_context(|| format!("cannot read {}", backup.name()))?;
    // Reading the first bytes consumes them from a stream, so they are prepended again afterward.
    let mut first = [0; 6];
    let read = file.read(&mut first).with_context(|| format!("cannot read {}", backup.name()))?;
    if let Some(unpack) = decompressor_for(&first[..read]) {
        let name = backup.name();
        return Err(CliError::Other(anyhow::anyhow!("{name} is compressed; decompress it with <({unpack} {name})")));
    }
    let bar = output.progress(backup.length(), "verifying");
    let summary = examine_backup((&first[..read]).chain(file), &mut |bytes| bar.inc(bytes));
    bar.finish_and_clear();
    Ok(summary.with_context(|| format!("cannot use {} as a backup", backup.name()))?)
}

/// Returns the program that decompresses a file with these magic bytes.
fn decompressor_for(first: &[u8]) -> Option<&'static str> {
    const COMPRESSION_FORMATS: [(&[u8], &str); 4] =
        [(b"\x1f\x8b", "zcat"), (b"\x28\xb5\x2f\xfd", "zstdcat"), (b"\xfd7zXZ\0", "xzcat"), (b"BZh", "bzcat")];
    COMPRESSION_FORMATS.iter().find(|(magic, _)| first.starts_with(magic)).map(|(_, program)| *program)
}

fn summary_json(path: &Path, summary: &BackupSummary) -> Value {
    json!({
        "file": path.display().to_string(),
        "cluster": summary.cluster.to_string(),
        "index": summary.index,
        "taken_at": summary.taken,
        "live_jobs": summary.live_jobs,
        "ended_jobs": summary.ended_jobs,
        "archived_jobs": summary.archived_jobs,
        "last_job": summary.last_job,
        "drained": summary.drained,
        "members": summary.members,
        "state_hash": format!("{:032x}", summary.state_hash),
        "rows": summary.rows,
        "rows_hash": format!("{:032x}", summary.rows_hash),
        "bytes": summary.bytes,
    })
}

/// A backup file that was read completely, and can be read again for the upload.
pub(super) struct VerifiedBackup {
    file: InputFile,
    bytes: u64,
}

impl VerifiedBackup {
    pub(super) fn open(output: Console, path: &Path) -> Result<Self, CliError> {
        let file = open(path)?.make_rereadable()?;
        let bytes = read_summary(output, &file)?.bytes;
        Ok(Self { file, bytes })
    }

    /// Restores the backup on the client's node, and returns that node's response.
    pub(super) async fn upload(
        &self,
        output: Console,
        client: &Client,
        query: &RestoreQuery,
        deadline: Option<Instant>,
    ) -> Result<Value, CliError> {
        let file = tokio::fs::File::from_std(self.file.reader()?);
        let bar = output.progress(Some(self.bytes), "sending");
        let sent = bar.clone();
        let chunks =
            ReaderStream::with_capacity(file, CHUNK_BYTES).inspect_ok(move |chunk| sent.inc(chunk.len() as u64));

        let deadline = deadline.unwrap_or_else(|| Instant::now() + RESTORE_TIMEOUT);
        let restored = client.upload(&Restore.path_and_query(query), self.bytes, chunks, deadline).await;
        bar.finish_and_clear();
        Ok(restored?.json()?)
    }
}

/// Sends a backup to a node that is not in use yet.
pub async fn restore(context: &CliContext, args: &RestoreArgs) -> CliResult {
    let backup = VerifiedBackup::open(context.output, &args.file)?;
    require_unused_node(context).await?;

    let query =
        RestoreQuery { after_job: args.after_job, paused: Some(!args.resume), tokens: args.tokens.keeps_tokens() };
    let restored = backup.upload(context.output, &context.client, &query, context.wait_deadline()).await?;
    context.output.document(&restored)?;

    if context.has_token {
        context
            .output
            .note("the restore replaced the cluster's tokens; if yours is rejected, run `raftq login` with another");
    }
    print_next_steps(context.output, &serde_json::from_value(restored).map_err(anyhow::Error::from)?);
    Ok(ExitKind::Ok)
}

/// Fails if the node belongs to a cluster that is in use. This check precedes the upload, because an error response
/// during the transfer could get lost.
async fn require_unused_node(context: &CliContext) -> Result<(), CliError> {
    let node = fetch_status(context).await?;
    if node.is_pristine() {
        return Ok(());
    }
    if node.members.len() == 1 {
        let stats = context.request(ShowStats).send().await?;
        if stats.totals.submitted == 0 {
            return Ok(());
        }
    }
    let message = format!(
        "cannot restore: node {} already belongs to a cluster that has other members or has had jobs; restart the nodes \
         with empty data directories, and without --init-if-new if there are several",
        node.id
    );
    Err(ClientError::Refused(ErrorBody::new(ErrorCode::Conflict.as_str(), message)).into())
}

pub(super) fn print_next_steps(output: Console, restored: &RestoreResponse) {
    if restored.led == Some(false) {
        output.note("restored, but no leader yet: see `raftq cluster status`");
    }
    if restored.paused {
        output.note("all queues are paused: check the jobs, then run `raftq resume --all`");
    }
    if restored.backup.drained {
        output.note(
            "the cluster is still drained, as it was before the backup; run `raftq drain off` to accept new jobs",
        );
    }
}

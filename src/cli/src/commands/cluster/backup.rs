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
use raftq_api::ErrorBody;
use raftq_client::{Call, ClientError, Download, Method, TIMEOUT_DEFAULT, path_with_query};
use raftq_common::clock::Clock;
use raftq_server::node::{BackupSummary, examine_backup};
use serde_json::{Value, json};
use tokio::time::Instant;
use tokio_util::io::ReaderStream;

use super::backup_dir::{Directory, Keep, Unfinished};
use crate::{
    context::Context,
    error::{Exit, Failure, Outcome},
    parse::{input::Input, units},
};

/// The longest time that a node may take to read its state before it starts to send a backup.
const SNAPSHOT_TIME: Duration = Duration::from_secs(3600);
/// The timeout for sending and restoring a backup of any size.
const RESTORE_TIME: Duration = Duration::from_secs(6 * 3600);
/// How long a backup can continue without a leader. A backup requires a leader only to start or restart.
const LEADERLESS_MAX: Duration = Duration::from_secs(60);
/// The maximum number of times that a download to a file restarts after a connection failure.
const RESTARTS_MAX: usize = 2;
const CHUNK_BYTES: usize = 1 << 20;

#[derive(Debug, clap::Args)]
pub struct BackupArgs {
    /// The file to write; it must not exist yet. `-` is standard output
    #[arg(
        long,
        value_name = "FILE",
        value_parser = units::path(),
        required_unless_present = "into",
        conflicts_with = "into"
    )]
    out: Option<PathBuf>,
    /// Write a file of its own into this directory, and delete old ones there. Each cluster needs its own directory
    #[arg(long, value_name = "DIR", value_parser = units::path())]
    into: Option<PathBuf>,
    /// With --into: keep the newest backup of each of the last N hours that have one
    #[arg(long, value_name = "N", default_value_t = 48, conflicts_with = "out")]
    keep_hourly: usize,
    /// With --into: keep the newest backup of each of the last N days that have one
    #[arg(long, value_name = "N", default_value_t = 30, conflicts_with = "out")]
    keep_daily: usize,
    /// Then run this line of the shell, to copy the backup elsewhere. Its path is in RAFTQ_BACKUP. If the line fails, so
    /// does the backup
    #[arg(long, value_name = "LINE", env = "RAFTQ_BACKUP_THEN", hide_env_values = true)]
    then: Option<String>,
}

#[derive(Debug, clap::Args)]
pub struct RestoreArgs {
    /// A file that `cluster backup` wrote
    #[arg(value_parser = units::path())]
    file: PathBuf,
    /// The highest job id of the old cluster, if you know it. Otherwise, new ids start far above any that it can have
    /// given
    #[arg(long, value_name = "ID")]
    after_job: Option<u64>,
    /// Let jobs run at once. Otherwise, all queues stay paused until `raftq resume --all`
    #[arg(long)]
    resume: bool,
    /// Leave out the tokens of the backup. Make new ones on a node
    #[arg(long)]
    no_tokens: bool,
}

impl BackupArgs {
    /// Returns the command to run after the backup. An empty variable is treated as unset.
    fn line(&self) -> Option<&str> {
        self.then.as_deref().filter(|line| !line.trim().is_empty())
    }
}

pub async fn backup(context: &Context, args: &BackupArgs) -> Outcome {
    let is_output = |out: &Path| [Path::new("-"), Path::new("/dev/stdout")].contains(&out);
    match (&args.into, &args.out) {
        (Some(directory), _) => into_directory(context, args, directory).await,
        (None, Some(out)) if is_output(out) && args.line().is_some() => {
            Err(Failure::usage("--then needs a file: give --out FILE, or --into DIR"))
        }
        (None, Some(out)) if is_output(out) => to_standard_output(context).await,
        (None, Some(out)) => to_file(context, args, out).await,
        (None, None) => Err(Failure::usage("where should the backup go? Give --out FILE, or --into DIR")),
    }
}

async fn to_file(context: &Context, args: &BackupArgs, out: &Path) -> Outcome {
    if out.exists() {
        return Err(Failure::usage(format!("{} exists already; name another file", out.display())));
    }
    let partial = Partial::beside(out);
    // The backup contains all job input, including secrets, so only the owner can read the file.
    let mut options = fs::OpenOptions::new();
    let options = options.write(true).create(true).truncate(true).mode(0o600);
    let mut file = options.open(&partial.0).with_context(|| format!("cannot write {}", partial.0.display()))?;
    let download = ask(context).await?;
    let summary = save(context, download, &mut file, &partial, out).await?;
    finish(context, args, out).await?;
    context.output.document(&document(out, &summary))?;
    Ok(Exit::Ok)
}

/// Prunes old backups before writing the new backup, so that they cannot cause a failure by filling the disk.
async fn into_directory(context: &Context, args: &BackupArgs, path: &Path) -> Outcome {
    let unusable = || format!("cannot keep backups in {}", path.display());
    let keep = Keep { hourly: args.keep_hourly, daily: args.keep_daily };
    let now = i64::try_from(Clock::system().wall_ms()).map_err(anyhow::Error::from)?;
    let now = Timestamp::from_millisecond(now).map_err(anyhow::Error::from)?;
    let mut directory = Directory::open(path, keep, now).with_context(unusable)?;
    directory.delete_abandoned().with_context(unusable)?;
    let download = ask(context).await?;
    let mut deleted = directory.make_way().with_context(unusable)?;
    deleted.extend(make_space(context, &directory, path, download.length.unwrap_or(0))?);
    let Unfinished { mut file, partial, whole } = directory.begin().with_context(unusable)?;
    let summary = save(context, download, &mut file, &Partial(partial), &whole).await?;
    deleted.extend(directory.prune().with_context(unusable)?);
    finish(context, args, &whole).await?;
    let mut document = document(&whole, &summary);
    document["deleted"] = json!(deleted);
    context.output.document(&document)?;
    Ok(Exit::Ok)
}

fn make_space(context: &Context, directory: &Directory, path: &Path, bytes: u64) -> Result<Vec<String>, Failure> {
    let unusable = || format!("cannot keep backups in {}", path.display());
    match directory.make_space(bytes).with_context(unusable)? {
        Ok(deleted) => {
            if !deleted.is_empty() {
                context.output.note(&format!(
                    "the disk of {} has no room for all backups: {} were deleted early",
                    path.display(),
                    deleted.join(", ")
                ));
            }
            Ok(deleted)
        }
        Err(lacking) => Err(Failure::Other(anyhow::anyhow!(
            "the disk of {} has no room for a backup of {} MB: free {} MB, or use another disk. The backups of the last seven days \
             are not deleted",
            path.display(),
            bytes.div_ceil(1 << 20),
            lacking.div_ceil(1 << 20)
        ))),
    }
}

/// Runs the user's command that copies the backup elsewhere, and only then confirms the backup to the cluster.
async fn finish(context: &Context, args: &BackupArgs, backup: &Path) -> Result<(), Failure> {
    if let Some(line) = args.line() {
        run(line, backup)?;
    }
    confirm(context).await;
    Ok(())
}

/// Runs a shell command. Its output goes to standard error, because standard output is for the backup summary.
fn run(line: &str, backup: &Path) -> Result<(), Failure> {
    let mut shell = Command::new("/bin/sh");
    shell.args(["-c", line]).env("RAFTQ_BACKUP", backup).stdin(Stdio::null()).stdout(io::stderr());
    let status = shell.status().context("cannot start /bin/sh")?;
    let told = || format!("the backup is in {}, but `{line}` failed: {status}", backup.display());
    if status.success() { Ok(()) } else { Err(Failure::Other(anyhow::anyhow!(told()))) }
}

/// Notifies the cluster that a backup is complete. If the request fails, the backup is still valid, but an alert may
/// report a missing backup.
async fn confirm(context: &Context) {
    let path = "/v1/cluster/backup/confirm";
    let told = match Call::write(Method::POST, path, &json!({}), Instant::now() + TIMEOUT_DEFAULT) {
        Ok(call) => context.client.call(call).await,
        Err(error) => Err(error),
    };
    match told {
        // Older nodes record a backup as soon as they have sent it.
        Err(ClientError::Refused(error)) if error.code == "not_found" => {}
        Err(error) => context.output.note(&format!("the backup is complete, but the cluster does not know of it, so an alert may say that there is none: {error}")),
        Ok(_) => {}
    }
}

/// Writes to a temporary name, and renames the file only once it is complete, on disk and checked.
async fn save(
    context: &Context,
    mut download: Download,
    file: &mut fs::File,
    partial: &Partial,
    whole: &Path,
) -> Result<BackupSummary, Failure> {
    let unwritable = || format!("cannot write {}", partial.0.display());
    let mut restarts = 0;
    while let Err(failure) = receive(context, download, file, unwritable).await {
        if restarts == RESTARTS_MAX || !matches!(failure, Failure::Client(ClientError::Timeout { .. })) {
            return Err(failure);
        }
        restarts += 1;
        context.output.note(&format!("{failure}; restarting the backup"));
        file.set_len(0).and_then(|()| file.rewind()).with_context(unwritable)?;
        download = ask(context).await?;
    }
    file.sync_all().with_context(unwritable)?;
    let summary = examined(context, &open(&partial.0)?)?;
    keep(&partial.0, whole).with_context(|| format!("cannot write {}", whole.display()))?;
    Ok(summary)
}

/// Writes the backup to standard output. The consumer must run `cluster verify`, because this process stores no copy to
/// verify.
async fn to_standard_output(context: &Context) -> Outcome {
    if io::stdout().is_terminal() {
        return Err(Failure::usage("a backup is binary data: write it to a file or into a pipe"));
    }
    let unwritable = || "cannot write to standard output".to_owned();
    receive(context, ask(context).await?, &mut io::stdout(), unwritable).await?;
    io::stdout().flush().with_context(unwritable)?;
    context.output.note("`raftq cluster verify` checks whether it is complete");
    Ok(Exit::Ok)
}

/// A file that is deleted on drop unless it was renamed.
struct Partial(PathBuf);

impl Partial {
    fn beside(path: &Path) -> Self {
        let mut name = path.as_os_str().to_owned();
        name.push(".partial");
        Self(name.into())
    }
}

impl Drop for Partial {
    fn drop(&mut self) {
        // Ignore errors: the file was either renamed or is useless.
        drop(fs::remove_file(&self.0));
    }
}

/// Requests a backup and returns when a node starts sending.
async fn ask(context: &Context) -> Result<Download, Failure> {
    must_be_led(context, context.deadline()).await?;
    let deadline = context.end_of_wait().unwrap_or_else(|| Instant::now() + SNAPSHOT_TIME * 2);
    let call = context.call(Call::read("/v1/cluster/backup", deadline)).waiting(SNAPSHOT_TIME);
    tokio::select! {
        download = context.client.download(call) => Ok(download?),
        failure = leader_lost(context) => Err(failure),
    }
}

async fn receive(
    context: &Context,
    mut download: Download,
    into: &mut impl Write,
    unwritable: impl Fn() -> String,
) -> Result<(), Failure> {
    let bar = context.output.progress(download.length, "receiving");
    while let Some(chunk) = download.next().await? {
        into.write_all(&chunk).with_context(&unwritable)?;
        bar.inc(chunk.len() as u64);
    }
    bar.finish_and_clear();
    Ok(())
}

/// Fails if the cluster has no leader by the deadline. Writing the backup may take an hour, but a missing leader is
/// reported soon.
async fn must_be_led(context: &Context, deadline: Instant) -> Result<(), Failure> {
    if context.is_local() {
        return Ok(());
    }
    let advised = |why: String| format!("{why}. `raftq --local cluster backup` takes what one node has");
    match context.client.call(Call::read("/v1/drain", deadline)).await {
        Err(ClientError::NoLeader { servers, problem }) => {
            let why = problem.unwrap_or_else(|| "more than half of the members must be up".to_owned());
            Err(ClientError::NoLeader { servers, problem: Some(advised(why)) }.into())
        }
        Err(ClientError::Timeout { servers, cause }) => {
            Err(ClientError::Timeout { servers, cause: advised(format!("no leader: {cause}")) }.into())
        }
        // The backup request requires more permissions, and its error identifies them.
        Err(ClientError::Refused(error)) if error.code == "forbidden" => Ok(()),
        outcome => Ok(outcome.map(drop)?),
    }
}

/// Returns when the cluster has had no leader for `LEADERLESS_MAX`.
async fn leader_lost(context: &Context) -> Failure {
    loop {
        tokio::time::sleep(LEADERLESS_MAX / 4).await;
        if let Err(failure) = must_be_led(context, Instant::now() + LEADERLESS_MAX).await {
            return failure;
        }
    }
}

fn keep(partial: &Path, out: &Path) -> std::io::Result<()> {
    fs::rename(partial, out)?;
    let directory = out.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
    fs::File::open(directory)?.sync_all()
}

/// Reads an entire backup and prints a summary.
pub fn verify(context: &Context, path: &Path) -> Outcome {
    let summary = examined(context, &open(path)?)?;
    context.output.document(&document(path, &summary))?;
    Ok(Exit::Ok)
}

/// Opens a backup. An unreadable file is a failure rather than a usage error.
fn open(path: &Path) -> Result<Input, Failure> {
    Input::open(path).map_err(|failure| Failure::Other(anyhow::anyhow!(failure.to_string())))
}

fn examined(context: &Context, backup: &Input) -> Result<BackupSummary, Failure> {
    let mut file = backup.reader().with_context(|| format!("cannot read {}", backup.name()))?;
    // Reading the first bytes consumes them from a stream, so they are prepended again afterward.
    let mut first = [0; 6];
    let read = file.read(&mut first).with_context(|| format!("cannot read {}", backup.name()))?;
    if let Some(unpack) = unpacked_by(&first[..read]) {
        let name = backup.name();
        return Err(Failure::Other(anyhow::anyhow!("{name} is compressed; unpack it on the way: <({unpack} {name})")));
    }
    let bar = context.output.progress(backup.length(), "verifying");
    let summary = examine_backup((&first[..read]).chain(file), &mut |bytes| bar.inc(bytes));
    bar.finish_and_clear();
    Ok(summary.with_context(|| format!("{} can't be used as a backup", backup.name()))?)
}

/// Returns the program that decompresses a file with these magic bytes.
fn unpacked_by(first: &[u8]) -> Option<&'static str> {
    const PACKED: [(&[u8], &str); 4] =
        [(b"\x1f\x8b", "zcat"), (b"\x28\xb5\x2f\xfd", "zstdcat"), (b"\xfd7zXZ\0", "xzcat"), (b"BZh", "bzcat")];
    PACKED.iter().find(|(magic, _)| first.starts_with(magic)).map(|(_, program)| *program)
}

fn document(path: &Path, summary: &BackupSummary) -> Value {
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

/// Sends a backup to a node that is not in use yet.
pub async fn restore(context: &Context, args: &RestoreArgs) -> Outcome {
    // The file is read twice: once for verification and once for the upload.
    let file = open(&args.file)?.rereadable()?;
    let backup = examined(context, &file)?;
    must_be_unused(context).await?;
    let mut query = vec![("paused", (!args.resume).to_string())];
    query.extend(args.after_job.map(|id| ("after_job", id.to_string())));
    query.extend(args.no_tokens.then(|| ("tokens", false.to_string())));
    let file = tokio::fs::File::from_std(file.reader()?);
    let bar = context.output.progress(Some(backup.bytes), "sending");
    let sent = bar.clone();
    let chunks = ReaderStream::with_capacity(file, CHUNK_BYTES).inspect_ok(move |chunk| sent.inc(chunk.len() as u64));
    let deadline = context.end_of_wait().unwrap_or_else(|| Instant::now() + RESTORE_TIME);
    let path = path_with_query("/v1/cluster/restore", &query);
    let restored = context.client.upload(&path, backup.bytes, chunks, deadline).await;
    bar.finish_and_clear();
    let restored: Value = restored?.json()?;
    context.output.document(&restored)?;
    advise(context, &restored);
    Ok(Exit::Ok)
}

/// Fails if the node belongs to a cluster that is in use. This check precedes the upload, because an error response
/// during the transfer could get lost.
async fn must_be_unused(context: &Context) -> Result<(), Failure> {
    let node: Value = context.client.call(Call::read("/v1/cluster", context.deadline()).local()).await?.json()?;
    if node["role"] == "pristine" {
        return Ok(());
    }
    if node["members"].as_array().is_some_and(|members| members.len() == 1) {
        let stats: Value = context.read("/v1/stats", &[]).await?;
        if stats["totals"]["submitted"] == 0 {
            return Ok(());
        }
    }
    let message = format!(
        "cannot restore: node {} already belongs to a cluster that has other members or has had jobs; restart the nodes \
         with empty data directories, and without --init-if-new if there are several",
        node["id"]
    );
    Err(ClientError::Refused(ErrorBody::new("conflict", message)).into())
}

fn advise(context: &Context, restored: &Value) {
    if restored["led"] == false {
        context.output.note("restored, but no leader yet: see `raftq cluster status`");
    }
    if restored["paused"] == true {
        context.output.note("all queues are paused: check the jobs, then run `raftq resume --all`");
    }
    if restored["backup"]["drained"] == true {
        context.output.note("new jobs are still refused, as before the backup: `raftq drain off` accepts them again");
    }
}

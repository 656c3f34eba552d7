//! Slurm: `sinfo`, `squeue`, `sbatch`, `scancel`.

use std::iter;

use super::exec::{BackendError, run};
use crate::autoscaler::{
    launch::{BatchJob, BatchJobState, WorkerTemplate},
    partition::{Allocation, Partition},
    size::WorkerSize,
};

/// The memory that `sinfo` reports for machines whose memory is not configured.
const UNKNOWN_RAM_MB: u64 = 1;

pub async fn partitions(launch: &WorkerTemplate) -> Result<Vec<Partition>, BackendError> {
    // With --exact, each distinct machine configuration has a separate line.
    let answer = run_slurm_command(launch, "sinfo", &["--noheader", "--exact", "--format=%P|%l|%c|%m|%a|%G"]).await?;
    Ok(answer.lines().filter_map(parse_partition).collect())
}

/// `short*|10:00|4|8000|up|gpu:4`
fn parse_partition(line: &str) -> Option<Partition> {
    let fields: Vec<&str> = line.trim().split('|').collect();
    let [name, time, cores, ram_mb, "up", ref gres @ ..] = fields[..] else { return None };
    let number = |text: &str| text.trim_end_matches('+').parse().ok();
    Some(Partition {
        name: name.trim_end_matches('*').to_owned(),
        is_default: name.ends_with('*'),
        cores: number(cores),
        ram_mb: number(ram_mb).filter(|ram_mb| *ram_mb > UNKNOWN_RAM_MB),
        gpus: gres.first().map(|gres| count_gpus(gres)),
        time_s: parse_time_limit(time),
    })
}

/// Counts the GPUs in a list of generic resources, such as `gpu:a100:2(S:0,1),gpu:t4:1,nvme:1` or `(null)`.
fn count_gpus(gres: &str) -> u64 {
    let entries = gres.split(',').filter_map(|entry| entry.split('(').next());
    let gpus = entries.filter(|entry| entry.split(':').next() == Some("gpu"));
    gpus.map(|entry| entry.rsplit(':').next().and_then(|count| count.parse().ok()).unwrap_or(1)).sum()
}

/// `1-02:03:04`, `02:03:04`, `03:04` or `infinite`.
fn parse_time_limit(text: &str) -> Option<u64> {
    let (days, clock) = text.split_once('-').unwrap_or(("0", text));
    let parts: Option<Vec<u64>> = clock.split(':').map(|part| part.parse().ok()).collect();
    let clock = parts?.into_iter().fold(0, |sum, part| sum * 60 + part);
    Some(days.parse::<u64>().ok()? * 86_400 + clock)
}

/// Queries only this user's entries, which is cheap for Slurm regardless of the queue length.
pub async fn list_workers(launch: &WorkerTemplate) -> Result<Vec<BatchJob>, BackendError> {
    // Older Slurm installations do not support `--me`.
    let user = format!("--user={}", nix::unistd::geteuid());
    let answer = run_slurm_command(launch, "squeue", &["--noheader", "--array", &user, "--format=%i|%t|%j|%r"]).await?;
    Ok(answer.lines().filter_map(|line| parse_batch_job(launch, line)).collect())
}

/// `17_3|PD|raftq-12ab-c1m1024t30|Resources`
fn parse_batch_job(launch: &WorkerTemplate, line: &str) -> Option<BatchJob> {
    let fields: Vec<&str> = line.trim().splitn(4, '|').collect();
    let [id, state, name, reason] = fields[..] else { return None };
    let state = match state {
        // In a completing entry, the worker has already exited.
        "CG" => return None,
        "PD" if needs_intervention(reason) => BatchJobState::Held(reason.to_owned()),
        "PD" => BatchJobState::Pending,
        // The entry was requeued and held, either manually or after a failed launch.
        "RH" | "SE" => BatchJobState::Held(reason.to_owned()),
        "S" | "ST" => BatchJobState::Suspended,
        _ => BatchJobState::Running,
    };
    Some(BatchJob { id: id.to_owned(), size: launch.parse_size(name)?, state })
}

/// Returns whether a pending reason requires manual intervention, such as `JobHeldAdmin`, `launch failed requeued held`
/// or an unsatisfiable request.
fn needs_intervention(reason: &str) -> bool {
    let reason = reason.to_lowercase();
    reason.contains("held")
        || ["badconstraints", "dependencyneversatisfied", "invalidaccount", "invalidqos"].contains(&reason.as_str())
}

pub async fn submit(
    launch: &WorkerTemplate,
    size: WorkerSize,
    count: u64,
    allocation: &Allocation,
) -> Result<u64, BackendError> {
    let script = launch.script(size, allocation.time_s, "${SLURM_ARRAY_JOB_ID}_${SLURM_ARRAY_TASK_ID}");
    run("sbatch", &arguments(launch, size, count, allocation), &script).await.map(|_| count)
}

/// Builds the `sbatch` arguments. The last occurrence of an option wins, so user options come after the overridable
/// defaults and before the options that [`list_workers`] relies on to find the workers.
fn arguments(launch: &WorkerTemplate, size: WorkerSize, count: u64, allocation: &Allocation) -> Vec<String> {
    let Allocation { partition, ram_mb, time_s, is_ram_known } = allocation;
    let log = launch.log.as_ref().map_or("/dev/null".to_owned(), |log| log.display().to_string());
    let mut words = vec![
        format!("--cpus-per-task={}", size.cores),
        format!("--time={}", time_s / 60),
        format!("--partition={partition}"),
        "--signal=B:TERM@60".to_owned(),
        "--open-mode=append".to_owned(),
        format!("--output={log}"),
    ];
    // Slurm rejects any memory request if the machines' memory is not configured.
    words.extend(is_ram_known.then(|| format!("--mem={ram_mb}M")));
    words.extend((size.gpus > 0).then(|| format!("--gres=gpu:{}", size.gpus)));
    words.extend(launch.options.iter().cloned());
    words.extend(["--parsable".to_owned(), format!("--array=1-{count}"), format!("--job-name={}", launch.name(size))]);
    words
}

/// Cancels the given entries if they are still pending.
pub async fn withdraw(launch: &WorkerTemplate, ids: &[String]) -> Result<(), BackendError> {
    let ids = ids.iter().map(String::as_str);
    run_slurm_command(launch, "scancel", &iter::once("--state=PENDING").chain(ids).collect::<Vec<_>>()).await.map(drop)
}

/// Cancels held entries without a state filter, because `scancel` does not consider all of them PENDING.
pub async fn withdraw_held(launch: &WorkerTemplate, ids: &[String]) -> Result<(), BackendError> {
    run_slurm_command(launch, "scancel", &ids.iter().map(String::as_str).collect::<Vec<_>>()).await.map(drop)
}

/// Runs a Slurm command against the clusters that `sbatch` submits to.
async fn run_slurm_command(launch: &WorkerTemplate, program: &str, words: &[&str]) -> Result<String, BackendError> {
    let words = words.iter().map(|word| (*word).to_owned());
    run(program, &clusters_option(&launch.options).into_iter().chain(words).collect::<Vec<_>>(), "").await
}

/// Returns a `--clusters` option that matches the user's `sbatch` options or `SBATCH_CLUSTERS`, which other commands
/// ignore.
fn clusters_option(options: &[String]) -> Option<String> {
    let next = |at: usize| options.get(at + 1).cloned();
    let mut named = options.iter().enumerate().filter_map(|(at, option)| match option.as_str() {
        "-M" | "--clusters" | "--cluster" => next(at),
        _ => ["--clusters=", "--cluster=", "-M"].iter().find_map(|flag| Some(option.strip_prefix(flag)?.to_owned())),
    });
    let last = named.next_back().or_else(|| std::env::var("SBATCH_CLUSTERS").ok());
    last.map(|names| format!("--clusters={names}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slurm_lines_parse() {
        let short = Partition {
            name: "short".into(),
            is_default: true,
            cores: Some(4),
            ram_mb: Some(8000),
            gpus: None,
            time_s: Some(600),
        };
        assert_eq!(parse_partition("short*|10:00|4|8000|up"), Some(short));
        let long = parse_partition("long|infinite|4+|8000+|up").expect("it is up");
        assert_eq!((long.is_default, long.cores, long.time_s), (false, Some(4), None));
        assert_eq!(parse_partition("plain|infinite|4|1|up").expect("it is up").ram_mb, None);
        assert_eq!(parse_partition("old|1:00|4|8000|down"), None);
        for (text, expected) in
            [("1-02:03:04", Some(93_784)), ("02:03:04", Some(7384)), ("30:00", Some(1800)), ("n/a", None)]
        {
            assert_eq!(parse_time_limit(text), expected, "{text}");
        }
    }

    #[test]
    fn parse_partition_with_generic_resources_counts_gpus() {
        for (gres, expected) in [("(null)", 0), ("gpu:4", 4), ("gpu:a100:2(S:0,1),gpu:t4:1,nvme:7", 3), ("gpumem:8", 0)]
        {
            let partition = parse_partition(&format!("long|infinite|4|8000|up|{gres}")).expect("the partition is up");
            assert_eq!(partition.gpus, Some(expected), "{gres}");
        }
    }

    #[test]
    fn submit_gpu_size_requests_generic_resource() {
        let allocation = Allocation { partition: "gpu".into(), ram_mb: 1124, time_s: 600, is_ram_known: true };
        let gres = |size: &str| {
            let words = arguments(&WorkerTemplate::default(), size.parse().expect("a size"), 1, &allocation);
            words.into_iter().find(|word| word.starts_with("--gres"))
        };
        assert_eq!((gres("c1m1024t0g2").as_deref(), gres("c1m1024t0")), (Some("--gres=gpu:2"), None));
    }

    #[test]
    fn unschedulable_entries_are_held() {
        let launch = WorkerTemplate { prefix: "raftq-1-".into(), ..WorkerTemplate::default() };
        let held = |reason: &str| BatchJobState::Held(reason.to_owned());
        for (state, reason, expected) in [
            ("PD", "Resources", BatchJobState::Pending),
            ("PD", "ReqNodeNotAvail, UnavailableNodes:n1", BatchJobState::Pending),
            ("PD", "JobHeldUser", held("JobHeldUser")),
            ("PD", "launch failed requeued held", held("launch failed requeued held")),
            ("PD", "BadConstraints", held("BadConstraints")),
            ("RH", "JobHeldAdmin", held("JobHeldAdmin")),
            ("R", "None", BatchJobState::Running),
            ("CF", "None", BatchJobState::Running),
            ("S", "None", BatchJobState::Suspended),
        ] {
            let entry = parse_batch_job(&launch, &format!("17_3|{state}|raftq-1-c1m1024t30|{reason}")).expect("ours");
            let size = "c1m1024t30".parse().expect("a size");
            assert_eq!(entry, BatchJob { id: "17_3".into(), size, state: expected }, "{reason}");
        }
        for others in ["17_3|CG|raftq-1-c1m1024t30|None", "17|PD|sleep|None", ""] {
            assert_eq!(parse_batch_job(&launch, others), None, "{others}");
        }
    }

    #[test]
    fn user_options_cannot_override_worker_name() {
        let options = ["--time=5", "--job-name=mine", "-M", "gpu"].map(str::to_owned).to_vec();
        let launch = WorkerTemplate { prefix: "raftq-1-".into(), options, ..WorkerTemplate::default() };
        let known = Allocation { partition: "short".into(), ram_mb: 1124, time_s: 600, is_ram_known: true };
        let size: WorkerSize = "c1m1024t5".parse().expect("a size");
        let words = arguments(&launch, size, 3, &known);
        let position = |word: &str| words.iter().position(|it| it == word);
        assert!(position("--time=10") < position("--time=5"), "{words:?}");
        assert!(position("--job-name=mine") < position("--job-name=raftq-1-c1m1024t5"), "{words:?}");
        assert!(words.contains(&"--mem=1124M".to_owned()));
        let words = arguments(&launch, size, 3, &Allocation { is_ram_known: false, ..known });
        assert!(!words.iter().any(|word| word.starts_with("--mem")), "{words:?}");

        assert_eq!(clusters_option(&launch.options).as_deref(), Some("--clusters=gpu"));
        for option in ["--clusters=gpu", "--cluster=gpu", "-Mgpu"] {
            assert_eq!(clusters_option(&[option.to_owned()]).as_deref(), Some("--clusters=gpu"), "{option}");
        }
        assert_eq!(clusters_option(&["--mail-user=x".to_owned()]), None);
    }
}

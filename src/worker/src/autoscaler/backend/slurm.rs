//! Slurm: `sinfo`, `squeue`, `sbatch`, `scancel`, `scontrol`.

use std::{collections::BTreeMap, env, iter};

use raftq_common::clock::Clock;

use super::exec::{BackendError, run};
use crate::{
    autoscaler::{
        allocation_time::has_room_for_warning,
        launch::{BatchJob, BatchJobState, Obstacle, WorkerTemplate},
        options::BatchOptions,
        partition::{Allocation, Partition},
        size::WorkerSize,
    },
    protocol::AllocationMemory,
};

/// The memory that `sinfo` reports for machines whose memory is not configured.
const UNKNOWN_RAM_MB: u64 = 1;
/// The pending reasons of a worker that is simply waiting for its turn.
const ORDINARY_REASONS: [&str; 4] = ["", "None", "Priority", "Resources"];

/// Includes a hidden partition only if it is one of those that the user has `named`.
pub async fn partitions(launch: &WorkerTemplate, named: &[&str]) -> Result<Vec<Partition>, BackendError> {
    // With --exact, each distinct machine configuration has a separate line.
    let arguments = ["--all", "--noheader", "--exact", "--format=%P|%l|%c|%m|%a|%G"];
    let visible = run_slurm_command(launch, "sinfo", &arguments[1..]).await?;
    let mut partitions: Vec<Partition> = visible.lines().filter_map(parse_partition).collect();
    let missing: Vec<&str> =
        named.iter().copied().filter(|name| partitions.iter().all(|partition| partition.name != *name)).collect();
    if !missing.is_empty() {
        let all = run_slurm_command(launch, "sinfo", &arguments).await?;
        partitions.extend(
            all.lines().filter_map(parse_partition).filter(|partition| missing.contains(&partition.name.as_str())),
        );
    }
    Ok(partitions)
}

/// `short*|10:00|4|8000|up|gpu:4`
fn parse_partition(line: &str) -> Option<Partition> {
    let fields: Vec<&str> = line.trim().split('|').collect();
    let [name, time, cores, ram_mb, "up", ref gres @ ..] = fields[..] else { return None };
    let number = |text: &str| text.trim_end_matches('+').parse().ok();
    let gpu_models = gres.first().map(|gres| count_gpus(gres));
    let gpus: Option<u64> = gpu_models.as_ref().map(|models| models.values().sum());
    Some(Partition {
        name: name.trim_end_matches('*').to_owned(),
        is_default: name.ends_with('*'),
        cores: number(cores),
        ram_mb: number(ram_mb).filter(|ram_mb| *ram_mb > UNKNOWN_RAM_MB),
        gpus,
        gpu_models,
        is_for_gpus: gpus.is_some_and(|gpus| gpus > 0),
        time_s: parse_time_limit(time),
    })
}

/// Counts the GPUs of each model in a list of generic resources, such as `gpu:a100:2(S:0,1),gpu:1,nvme:1` or `(null)`.
fn count_gpus(gres: &str) -> BTreeMap<String, u64> {
    let mut models = BTreeMap::new();
    for entry in gres.split(',').filter_map(|entry| entry.split('(').next()) {
        let parts: Vec<&str> = entry.split(':').collect();
        let ["gpu", ref details @ ..] = parts[..] else { continue };
        let model = details.first().filter(|model| details.len() > 1 || model.parse::<u64>().is_err());
        let count: u64 = details.last().and_then(|count| count.parse().ok()).unwrap_or(1);
        *models.entry(model.map_or_default(|model| model.to_lowercase())).or_default() += count;
    }
    models
}

/// `1-02:03:04`, `02:03:04`, `03:04` or `infinite`.
fn parse_time_limit(text: &str) -> Option<u64> {
    let (days, clock) = text.split_once('-').unwrap_or(("0", text));
    let parts: Option<Vec<u64>> = clock.split(':').map(|part| part.parse().ok()).collect();
    let clock = parts?.into_iter().fold(0, |sum, part| sum * 60 + part);
    Some(days.parse::<u64>().ok()? * 86_400 + clock)
}

/// Returns the time until the end that the allocation had when it began. Slurm states it from version 23.02, which saves
/// a request to the controller.
pub fn original_time_left_s() -> Option<u64> {
    env::var_os("SLURM_JOB_ID")?;
    let end_s: u64 = env::var("SLURM_JOB_END_TIME").ok()?.parse().ok()?;
    end_s.checked_sub(Clock::system().wall_ms() / 1000)
}

/// Returns the time until this process's allocation expires, or `None` if that is unknown or there is no allocation.
pub async fn own_time_left_s() -> Result<Option<u64>, BackendError> {
    let Ok(id) = env::var("SLURM_JOB_ID") else { return Ok(None) };
    // One task of an array has the array's ID, which selects all of the tasks.
    let id = match (env::var("SLURM_ARRAY_JOB_ID"), env::var("SLURM_ARRAY_TASK_ID")) {
        (Ok(array), Ok(task)) => format!("{array}_{task}"),
        _ => id,
    };
    let arguments = ["--all", "--noheader", "--format=%L", "--jobs", &id].map(str::to_owned);
    Ok(match run("squeue", &arguments, "").await?.trim() {
        // The worker asks again after a year.
        "UNLIMITED" => Some(365 * 86_400),
        left => parse_time_limit(left),
    })
}

/// Returns the memory of this process's allocation, if Slurm kills all of its processes for exceeding that.
pub async fn own_memory_limit() -> Result<Option<AllocationMemory>, BackendError> {
    let number = |name: &str| env::var(name).ok()?.parse::<u64>().ok();
    let for_cores = || number("SLURM_MEM_PER_CPU")?.checked_mul(number("SLURM_CPUS_ON_NODE")?);
    let Some(limit_mb) = number("SLURM_MEM_PER_NODE").or_else(for_cores).filter(|limit_mb| *limit_mb > 0) else {
        return Ok(None);
    };

    let config = run("scontrol", &["show", "config"].map(str::to_owned), "").await?.to_lowercase();
    let parameters = config.lines().find(|line| line.starts_with("jobacctgatherparams")).unwrap_or_default();
    let has = |name: &str| parameters.split([' ', ',']).any(|parameter| parameter == name);
    let is_proportional = has("usepss") || has("noshare") || has("noshared");
    Ok(has("overmemorykill").then_some(AllocationMemory { limit_mb, is_proportional }))
}

/// Queries only this user's entries, which is cheap for Slurm regardless of the queue length.
pub async fn list_workers(launch: &WorkerTemplate) -> Result<Vec<BatchJob>, BackendError> {
    // Older Slurm installations do not support `--me`.
    let user = format!("--user={}", nix::unistd::geteuid());
    // Without --all, Slurm omits even the user's own entries in hidden partitions.
    let arguments = ["--all", "--noheader", "--array", &user, "--format=%i|%t|%j|%r|%P|%l"];
    let stdout = run_slurm_command(launch, "squeue", &arguments).await?;
    Ok(stdout.lines().filter_map(|line| parse_batch_job(launch, line)).collect())
}

/// `17_3|PD|raftq-12ab-c1m1024t30|Resources|short|1:00:00`
fn parse_batch_job(launch: &WorkerTemplate, line: &str) -> Option<BatchJob> {
    let fields: Vec<&str> = line.trim().split('|').collect();
    let [id, state, name, reason, ref requested @ ..] = fields[..] else { return None };

    let state = match state {
        // In a completing entry, the worker has already exited.
        "CG" => return None,
        "PD" if needs_intervention(reason) => BatchJobState::Held,
        "PD" => obstacle(reason).map_or(BatchJobState::Pending, BatchJobState::Blocked),
        // The entry was requeued and held, either manually or after a failed launch.
        "RH" | "SE" => BatchJobState::Held,
        "S" | "ST" => BatchJobState::Suspended,
        _ => BatchJobState::Running,
    };

    Some(BatchJob {
        id: id.to_owned(),
        size: launch.parse_size(name)?,
        state,
        reason: (!ORDINARY_REASONS.contains(&reason)).then(|| reason.to_owned()),
        partitions: requested.first().map(|names| (*names).to_owned()),
        time_s: requested.get(1).and_then(|time| parse_time_limit(time)),
    })
}

/// Recognizes the reason codes of a request that violates a limit by itself. By default, Slurm accepts such a request
/// and leaves it pending forever. Limits per user, account or group are not obstacles, because other jobs will finish.
pub fn obstacle(reason: &str) -> Option<Obstacle> {
    let is_maximum = reason.starts_with("QOSMax") || reason.starts_with("AssocMax");
    let is_per_job = is_maximum && (reason.contains("PerJob") || reason.contains("PerNode"));
    if reason == "PartitionTimeLimit" || (is_per_job && (reason.contains("Wall") || reason.contains("Minutes"))) {
        return Some(Obstacle::TimeLimit);
    }
    let is_denied = ["AccountNotAllowed", "QOSNotAllowed", "PartitionConfig", "MaxMemPerLimit"].contains(&reason)
        // Slurm can print a description instead of the first two codes.
        || reason.replace('_', " ").contains("not permitted to use this partition");
    (is_per_job || is_denied || reason.starts_with("QOSMin")).then_some(Obstacle::Partition)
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
    options: &BatchOptions,
    size: WorkerSize,
    count: u64,
    allocation: &Allocation,
) -> Result<u64, BackendError> {
    let script = launch.script(size, allocation.time_s, "${SLURM_ARRAY_JOB_ID}_${SLURM_ARRAY_TASK_ID}");
    run("sbatch", &arguments(launch, options, size, count, allocation), &script).await.map(|_| count)
}

/// Builds the `sbatch` arguments. The last occurrence of an option wins, so user options come after the overridable
/// defaults and before the options that [`list_workers`] relies on to find the workers.
fn arguments(
    launch: &WorkerTemplate,
    options: &BatchOptions,
    size: WorkerSize,
    count: u64,
    allocation: &Allocation,
) -> Vec<String> {
    let Allocation { partition, ram_mb, time_s, is_ram_known } = allocation;
    let log = launch.log.as_ref().map_or("/dev/null".to_owned(), |log| log.display().to_string());
    let mut words = vec![
        format!("--cpus-per-task={}", options.cores_to_request(size.cores, size.ram_mb)),
        format!("--time={}", time_s / 60),
        format!("--partition={}", options.partition_argument.as_ref().unwrap_or(partition)),
        "--open-mode=append".to_owned(),
        format!("--output={log}"),
    ];

    // The time limit can shrink after the worker has read it. Unlike SIGTERM, this signal tells the worker of an expiry.
    if has_room_for_warning(*time_s) {
        words.push("--signal=B:USR2@60".to_owned());
    }
    // Slurm rejects any memory request if the machines' memory is not configured.
    if *is_ram_known && !options.sets_ram {
        words.push(format!("--mem={ram_mb}M"));
    }

    let gpus = match (options.gpus_to_request(size.gpus), &options.gpu_model) {
        (0, _) => None,
        (count, Some(model)) => Some(format!("gpu:{model}:{count}")),
        (count, None) => Some(format!("gpu:{count}")),
    };
    let generic: Vec<String> = gpus.into_iter().chain(options.related_settings.iter().cloned()).collect();
    if !generic.is_empty() {
        words.push(format!("--gres={}", generic.join(",")));
    }

    words.extend(options.others.iter().cloned());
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
    let last = named.next_back().or_else(|| env::var("SBATCH_CLUSTERS").ok());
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
            time_s: Some(600),
            ..Partition::default()
        };
        assert_eq!(parse_partition("short*|10:00|4|8000|up"), Some(short));

        let long = parse_partition("long|infinite|4+|8000+|up").expect("it is up");
        assert!(!long.is_default);
        assert_eq!(long.cores, Some(4));
        assert_eq!(long.time_s, None);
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
        let gres = |size: &str, option: &[&str]| {
            let mut options = BatchOptions::default();
            options.add_slurm(&option.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>());
            let words = arguments(&WorkerTemplate::default(), &options, size.parse().unwrap(), 1, &allocation);
            words.into_iter().filter(|word| word.starts_with("--gres")).collect::<Vec<_>>().join(" ")
        };

        assert_eq!([gres("c1m1024t0g2", &[]), gres("c1m1024t0", &[])], ["--gres=gpu:2", ""]);

        let model = ["--gres=gpu:a100:1,nvme:1"];
        assert_eq!(
            [gres("c1m1024t0g2", &model), gres("c1m1024t0", &model)],
            ["--gres=gpu:a100:2,nvme:1", "--gres=nvme:1"]
        );
    }

    #[test]
    fn unschedulable_entries_are_held() {
        let launch = WorkerTemplate { prefix: "raftq-1-".into(), ..WorkerTemplate::default() };

        for (state, reason, expected) in [
            ("PD", "Resources", BatchJobState::Pending),
            ("PD", "ReqNodeNotAvail, UnavailableNodes:n1", BatchJobState::Pending),
            ("PD", "JobHeldUser", BatchJobState::Held),
            ("PD", "launch failed requeued held", BatchJobState::Held),
            ("PD", "BadConstraints", BatchJobState::Held),
            ("RH", "JobHeldAdmin", BatchJobState::Held),
            ("PD", "QOSMaxCpuPerUserLimit", BatchJobState::Pending),
            ("PD", "AssocGrpCPUMinutesLimit", BatchJobState::Pending),
            ("PD", "QOSMaxWallDurationPerJobLimit", BatchJobState::Blocked(Obstacle::TimeLimit)),
            ("PD", "AssocMaxCpuMinutesPerJobLimit", BatchJobState::Blocked(Obstacle::TimeLimit)),
            ("PD", "QOSMaxGRESPerJob", BatchJobState::Blocked(Obstacle::Partition)),
            ("PD", "QOSMinGRES", BatchJobState::Blocked(Obstacle::Partition)),
            ("PD", "AccountNotAllowed", BatchJobState::Blocked(Obstacle::Partition)),
            ("R", "None", BatchJobState::Running),
            ("CF", "None", BatchJobState::Running),
            ("S", "None", BatchJobState::Suspended),
        ] {
            let line = format!("17_3|{state}|raftq-1-c1m1024t30|{reason}|lab|1:03:00");
            let entry = parse_batch_job(&launch, &line).expect("the name matches");

            assert_eq!(entry.id.as_str(), "17_3", "{reason}");
            assert_eq!(entry.size.time_s, 1800, "{reason}");
            assert_eq!(entry.state, expected, "{reason}");
            assert_eq!(entry.partitions.as_deref(), Some("lab"));
            assert_eq!(entry.time_s, Some(3780));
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
        let size: WorkerSize = "c1m1024t5".parse().unwrap();
        let mut options = BatchOptions::default();
        options.add_slurm(&launch.options);
        let words = arguments(&launch, &options, size, 3, &known);
        let position = |word: &str| words.iter().position(|candidate| candidate == word);
        assert!(position("--time=10") < position("--time=5"), "{words:?}");
        assert!(position("--job-name=mine") < position("--job-name=raftq-1-c1m1024t5"), "{words:?}");
        assert!(words.contains(&"--mem=1124M".to_owned()));
        let words = arguments(&launch, &options, size, 3, &Allocation { is_ram_known: false, ..known });
        assert!(!words.iter().any(|word| word.starts_with("--mem")), "{words:?}");

        assert_eq!(clusters_option(&launch.options).as_deref(), Some("--clusters=gpu"));
        for option in ["--clusters=gpu", "--cluster=gpu", "-Mgpu"] {
            assert_eq!(clusters_option(&[option.to_owned()]).as_deref(), Some("--clusters=gpu"), "{option}");
        }
        assert_eq!(clusters_option(&["--mail-user=x".to_owned()]), None);
    }
}

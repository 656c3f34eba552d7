//! LSF: `bqueues`, `bjobs`, `bsub`, `bkill`, and the commands that report [`site`] settings.

mod site;

use super::exec::{BackendError, run};
use crate::autoscaler::{
    launch::{BatchJob, BatchJobState, WorkerTemplate},
    options::{BatchOptions, parse_lsf_time},
    partition::{Allocation, Partition},
    size::WorkerSize,
};
use site::SiteConfig;

pub async fn partitions() -> Result<Vec<Partition>, BackendError> {
    let stdout = run("bqueues", &["-l".to_owned()], "").await?;
    let site = SiteConfig::query().await;
    let parts = stdout.split("\nQUEUE: ").map(|part| part.trim_start().trim_start_matches("QUEUE: "));
    Ok(parts.filter_map(|part| parse_partition(&site, part)).collect())
}

/// Parses one queue from the output of `bqueues -l`, starting at its name. Returns `None` unless the queue is open.
fn parse_partition(site: &SiteConfig, text: &str) -> Option<Partition> {
    let mut lines = text.lines();
    let mut partition = Partition { name: lines.next()?.trim().to_owned(), ..Partition::default() };
    partition.is_default = text.contains("This is the default queue");
    // `bqueues` reports no GPUs, but nearly all sites follow this convention.
    partition.is_for_gpus = partition.name.to_lowercase().contains("gpu");

    let mut is_open = false;
    let mut is_maximum = true;
    let mut heading = "";
    for line in lines {
        match heading.split_whitespace().next() {
            Some("PRIO") => is_open = line.contains("Open:"),
            Some(word) if word.ends_with("LIMIT") && is_maximum => {
                let seconds = |limit: QueueLimit| site.limit_on_fastest_host(limit.number * 60.0, limit.host) as u64;
                partition.time_s = QueueLimit::find(heading, line, "RUNLIMIT").map(seconds).or(partition.time_s);
                partition.ram_mb =
                    QueueLimit::find(heading, line, "MEMLIMIT").map(QueueLimit::megabytes).or(partition.ram_mb);
            }
            _ => {}
        }

        // Jobs may exceed the default limits.
        is_maximum = (is_maximum || line.starts_with("MAXIMUM LIMITS")) && !line.starts_with("DEFAULT LIMITS");
        heading = line;
    }

    is_open.then_some(partition)
}

/// ` 20 M`, or `60.0 min of hostA`.
struct QueueLimit<'a> {
    number: f64,
    unit: &'a str,
    host: Option<&'a str>,
}

impl<'a> QueueLimit<'a> {
    /// Finds the limit in the column headed `name`. Each heading has exactly one limit.
    fn find(heading: &str, values: &'a str, name: &str) -> Option<Self> {
        let column = heading.split_whitespace().position(|word| word == name)?;
        let words: Vec<&str> = values.split_whitespace().collect();
        let limits = words.windows(2).enumerate().filter_map(|(at, pair)| {
            let host = words.get(at + 3).filter(|_| words.get(at + 2) == Some(&"of")).copied();
            let is_unit = pair[1].starts_with(char::is_alphabetic);
            is_unit.then_some(Self { number: pair[0].parse().ok()?, unit: pair[1], host })
        });
        { limits }.nth(column)
    }

    fn megabytes(self) -> u64 {
        let factor = match self.unit.chars().next() {
            Some('K') => 1.0 / 1024.0,
            Some('G') => 1024.0,
            Some('T') => 1024.0 * 1024.0,
            _ => 1.0,
        };
        (self.number * factor) as u64
    }
}

pub async fn list_workers(launch: &WorkerTemplate) -> Result<Vec<BatchJob>, BackendError> {
    let name_pattern = format!("{}*", launch.prefix);
    let arguments = ["-noheader", "-J", &name_pattern, "-o", "jobid stat job_name delimiter='|'"].map(str::to_owned);
    match run("bjobs", &arguments, "").await {
        Ok(stdout) => Ok(stdout.lines().filter_map(|line| parse_batch_job(launch, line)).collect()),
        // LSF reports an empty list as a failure.
        Err(BackendError::Rejected(text))
            if text.contains("is not found") || text.contains("No ") && text.contains("job found") =>
        {
            Ok(Vec::new())
        }
        Err(error) => Err(error),
    }
}

/// Parses a line such as `17|PEND|raftq-12ab-c1m1024t30-5f3e[3]`. Some LSF versions also append the index to the ID.
fn parse_batch_job(launch: &WorkerTemplate, line: &str) -> Option<BatchJob> {
    let fields: Vec<&str> = line.trim().split('|').collect();
    let [id, state, name] = fields[..] else { return None };
    let state = match state {
        "DONE" | "EXIT" => return None,
        "PEND" => BatchJobState::Pending,
        "PSUSP" => BatchJobState::Held,
        "USUSP" | "SSUSP" => BatchJobState::Suspended,
        _ => BatchJobState::Running,
    };
    let size = launch.parse_size(name)?;
    let index = name.find('[').filter(|_| !id.contains('[')).map_or("", |at| &name[at..]);
    let reason = (state == BatchJobState::Held).then(|| "suspended while pending".to_owned());
    Some(BatchJob { reason, ..BatchJob::new(format!("{id}{index}"), size, state) })
}

/// Returns the time until this process's allocation expires, or `None` without an allocation or a limit.
pub async fn own_time_left_s() -> Result<Option<u64>, BackendError> {
    let Ok(mut id) = std::env::var("LSB_JOBID") else { return Ok(None) };
    if let Some(index) = std::env::var("LSB_JOBINDEX").ok().filter(|index| index != "0") {
        id = format!("{id}[{index}]");
    }
    let stdout = run("bjobs", &["-noheader", "-o", "time_left", &id].map(str::to_owned), "").await?;
    // `L` marks a run limit, as in `1:30 L`. Other letters mark an estimate or a limit that has passed.
    Ok(stdout.trim().strip_suffix(" L").and_then(parse_lsf_time))
}

pub async fn submit(
    launch: &WorkerTemplate,
    options: &BatchOptions,
    size: WorkerSize,
    count: u64,
    allocation: &Allocation,
) -> Result<u64, BackendError> {
    let Allocation { partition, ram_mb, time_s, .. } = allocation;
    let site = SiteConfig::query().await;
    let (free, reserved) = site.memory(*ram_mb, size.cores);
    // Use a unique name, because LSF runs arrays with the same name sequentially.
    let name = format!("{}-{:08x}", launch.name(size), rand::random::<u32>());
    let log = launch.log.as_ref().map_or("/dev/null".to_owned(), |log| log.display().to_string());

    let mut arguments = [
        ("-J", format!("{name}[1-{count}]")),
        ("-n", size.cores.to_string()),
        ("-R", format!("select[mem>{free}] rusage[mem={reserved}] span[hosts=1]")),
        ("-W", site.run_limit(*time_s)),
        ("-q", options.partition_argument.as_ref().unwrap_or(partition).clone()),
        ("-o", log),
    ]
    .map(|(flag, value)| [flag.to_owned(), value])
    .concat();
    if let Some(limit) = site.memory_limit(*ram_mb) {
        arguments.extend(["-M".to_owned(), limit.to_string()]);
    }
    if let Some(request) = gpu_request(options, size) {
        arguments.extend(["-gpu".to_owned(), request]);
    }
    arguments.extend(options.others.iter().cloned());

    run("bsub", &arguments, &launch.script(size, *time_s, "${LSB_JOBID}_${LSB_JOBINDEX}")).await.map(|_| count)
}

/// Returns the value of `-gpu`, such as `num=2:j_exclusive=yes:gmodel=A100`.
fn gpu_request(options: &BatchOptions, size: WorkerSize) -> Option<String> {
    let count = Some(options.gpus_to_request(size.gpus)).filter(|count| *count > 0)?;
    let mut settings = vec![format!("num={count}")];
    // By default, LSF lets other jobs share the devices.
    if size.gpus > 0 && !options.related_settings.iter().any(|setting| setting.starts_with("j_exclusive=")) {
        settings.push("j_exclusive=yes".to_owned());
    }
    settings.extend(options.gpu_model.iter().map(|model| format!("gmodel={model}")));
    settings.extend(options.related_settings.iter().cloned());
    Some(settings.join(":"))
}

/// Withdraws the given entries. A worker that has already started is signaled to exit and releases its job.
pub async fn withdraw(ids: &[String]) -> Result<(), BackendError> {
    run("bkill", ids, "").await.map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NORMAL: &str = "normal
  -- For most jobs.  This is the default queue.

PARAMETERS/STATISTICS
PRIO NICE STATUS          MAX JL/U JL/P JL/H NJOBS  PEND   RUN SSUSP USUSP  RSV
 30    0  Open:Active       -    -    -    -     0     0     0     0     0    0

DEFAULT LIMITS:
 RUNLIMIT
 15.0 min of hostA

MAXIMUM LIMITS:
 CPULIMIT             RUNLIMIT
 20.0 min of hostA    720.0 min of hostA

 CORELIMIT MEMLIMIT PROCLIMIT
     20 M      8 G      1

SCHEDULING PARAMETERS
";

    #[test]
    fn lsf_queues_parse() {
        let normal = parse_partition(&SiteConfig::default(), NORMAL).expect("it is open");
        assert_eq!(normal.name.as_str(), "normal");
        assert!(normal.is_default);
        assert_eq!(normal.cores, None);
        assert_eq!(normal.time_s, Some(43_200));
        assert_eq!(normal.ram_mb, Some(8192));

        assert_eq!(parse_partition(&SiteConfig::default(), &NORMAL.replace("Open:", "Closed:")), None);

        let (unlimited, _) = NORMAL.split_once("DEFAULT").expect("it has limits");
        let unlimited = parse_partition(&SiteConfig::default(), unlimited).expect("it is open");
        assert_eq!(unlimited.time_s, None);
        assert_eq!(unlimited.ram_mb, None);
    }

    #[test]
    fn bjobs_lines_parse() {
        let launch = WorkerTemplate { prefix: "raftq-1-".into(), ..WorkerTemplate::default() };
        for (line, expected) in [
            ("17|PEND|raftq-1-c1m1024t30-ab12[3]", Some(("17[3]", BatchJobState::Pending))),
            ("17[3]|RUN|raftq-1-c1m1024t30-ab12[3]", Some(("17[3]", BatchJobState::Running))),
            ("17|SSUSP|raftq-1-c1m1024t30-ab12[3]", Some(("17[3]", BatchJobState::Suspended))),
            ("17|DONE|raftq-1-c1m1024t30-ab12[3]", None),
            ("17|PEND|sleep", None),
        ] {
            let entry = parse_batch_job(&launch, line);
            assert_eq!(entry.as_ref().map(|entry| (entry.id.as_str(), entry.state)), expected, "{line}");
        }
        let held = parse_batch_job(&launch, "17|PSUSP|raftq-1-c1m1024t30-ab12[3]").expect("the name matches");
        assert_eq!(held.state, BatchJobState::Held);
    }
}

//! Interprets the user's options for `sbatch` and `bsub`.
//!
//! The last occurrence of an option wins, so a user's `--gres` would replace the GPU count of every worker. The options
//! for GPUs and partitions are therefore extracted here, and the backends combine them with the worker's size.

const SLURM_MEMORY_OPTIONS: [&str; 3] = ["--mem", "--mem-per-cpu", "--mem-per-gpu"];

/// The batch options of one worker size.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BatchOptions {
    /// The allowed partitions. An empty list allows all partitions.
    pub partitions: Vec<String>,
    /// The value of the user's partition option, which can let the batch system choose among several partitions.
    pub partition_argument: Option<String>,
    pub gpu_model: Option<String>,
    /// The GPUs that an option without a model requests for every worker.
    pub unconditional_gpus: u64,
    /// Slurm's generic resources other than GPUs, or LSF's GPU settings other than the count and the model.
    pub related_settings: Vec<String>,
    /// The time limit that an option in `others` sets.
    pub time_s: Option<u64>,
    /// Whether an option in `others` requests memory. Slurm accepts only one of its three options for that.
    pub sets_ram: bool,
    /// The value of `--mem-per-cpu`.
    pub ram_per_core_mb: Option<u64>,
    /// The options that are passed on unchanged.
    pub others: Vec<String>,
}

impl BatchOptions {
    /// Adds arguments for `sbatch`, which override the earlier settings.
    pub fn add_slurm(&mut self, words: &[String]) {
        let mut words = words.to_vec();
        self.set_partition_argument(take_option(&mut words, &["--partition", "-p"]));

        let generic = take_option(&mut words, &["--gres"]).unwrap_or_default();
        for entry in generic.split(',').filter(|entry| !entry.is_empty()) {
            match entry.split_once(':').unwrap_or((entry, "")) {
                ("gpu", request) => self.set_slurm_gpus(request),
                _ => self.related_settings.push(entry.to_owned()),
            }
        }
        if let Some(request) = take_option(&mut words, &["--gpus", "--gpus-per-node", "--gpus-per-task", "-G"]) {
            self.set_slurm_gpus(&request);
        }

        if let Some(time) = take_option(&mut words.clone(), &["--time", "-t"]) {
            self.time_s = parse_slurm_time(&time);
        }
        if take_option(&mut words.clone(), &SLURM_MEMORY_OPTIONS).is_some() {
            take_option(&mut self.others, &SLURM_MEMORY_OPTIONS);
            self.sets_ram = true;
            let per_core = take_option(&mut words.clone(), &["--mem-per-cpu"]);
            self.ram_per_core_mb = per_core.as_deref().and_then(parse_slurm_megabytes);
        }
        self.others.extend(words);
    }

    /// Adds arguments for `bsub`, which override the earlier settings.
    pub fn add_lsf(&mut self, words: &[String]) {
        let mut words = words.to_vec();
        self.set_partition_argument(take_option(&mut words, &["-q"]));

        if let Some(request) = take_option(&mut words, &["-gpu"]) {
            let mut model = None;
            let mut count = 1;
            self.related_settings.clear();
            for setting in request.split(':').filter(|setting| !matches!(*setting, "" | "-")) {
                match setting.split_once('=') {
                    Some(("gmodel", name)) => model = Some(name),
                    Some(("num", number)) => count = number.split('/').next().and_then(|n| n.parse().ok()).unwrap_or(1),
                    _ => self.related_settings.push(setting.to_owned()),
                }
            }
            self.set_gpus(model, count);
        }

        self.time_s = take_option(&mut words.clone(), &["-W"]).and_then(|time| parse_lsf_time(&time)).or(self.time_s);
        self.others.extend(words);
    }

    /// Replaces the allowed partitions and the GPU model with those that are given.
    pub fn select(&mut self, partitions: &[String], gpu_model: Option<&str>) {
        if !partitions.is_empty() {
            self.partitions = partitions.to_vec();
            self.partition_argument = None;
        }
        if let Some(model) = gpu_model {
            self.gpu_model = Some(model.to_owned());
        }
    }

    /// Returns the number of GPUs to request for a worker whose jobs need `gpus`.
    pub fn gpus_to_request(&self, gpus: u64) -> u64 {
        if gpus > 0 { gpus } else { self.unconditional_gpus }
    }

    /// Returns the number of cores to request. If memory comes with the cores, a worker can need more than its jobs use.
    pub fn cores_to_request(&self, cores: u64, ram_mb: u64) -> u64 {
        self.ram_per_core_mb.map_or(cores, |per_core_mb| cores.max(ram_mb.div_ceil(per_core_mb)))
    }

    fn set_partition_argument(&mut self, argument: Option<String>) {
        if let Some(argument) = argument {
            self.partitions = argument.split([',', ' ']).filter(|name| !name.is_empty()).map(str::to_owned).collect();
            self.partition_argument = Some(argument);
        }
    }

    /// Reads `[MODEL][:COUNT]` or `COUNT`.
    fn set_slurm_gpus(&mut self, request: &str) {
        let (model, count) = request.rsplit_once(':').unwrap_or(("", request));
        let (model, count) = count.parse().map_or((request, 1), |count| (model, count));
        self.set_gpus(Some(model).filter(|model| !model.is_empty()), count);
    }

    /// An option with a model only selects that model. Without a model, its only possible purpose is to give a GPU to
    /// jobs that request none.
    fn set_gpus(&mut self, model: Option<&str>, count: u64) {
        self.unconditional_gpus = if model.is_some() { 0 } else { count };
        self.select(&[], model);
    }
}

/// Reads `M`, `M:S`, `H:M:S`, `D-H`, `D-H:M` or `D-H:M:S`. Slurm rounds up to minutes, and 0 means no limit.
fn parse_slurm_time(text: &str) -> Option<u64> {
    let numbers: Vec<u32> = text.split(['-', ':']).map(|part| part.parse().ok()).collect::<Option<_>>()?;
    let units: &[u64] = match numbers.len() {
        _ if text.contains('-') => &[86_400, 3600, 60, 1],
        1 | 2 => &[60, 1],
        _ => &[3600, 60, 1],
    };
    let time_s: u64 = numbers.iter().zip(units).map(|(number, unit)| u64::from(*number) * unit).sum();
    (time_s > 0).then(|| time_s.next_multiple_of(60))
}

/// Reads `N[K|M|G|T][B]`. 0 means all memory.
fn parse_slurm_megabytes(text: &str) -> Option<u64> {
    let (number, unit) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
    let power = "KMGT".find(unit.chars().next().unwrap_or('M').to_ascii_uppercase())?;
    let kilobytes = number.parse::<u64>().ok()?.checked_mul(1 << (10 * power))?;
    Some(kilobytes.div_ceil(1024)).filter(|megabytes| *megabytes > 0)
}

/// Reads `[H:]M[/HOST]`.
pub fn parse_lsf_time(text: &str) -> Option<u64> {
    let clock = text.split('/').next()?;
    let (hours, minutes) = clock.split_once(':').unwrap_or(("0", clock));
    let number = |text: &str| text.parse::<u32>().ok().map(u64::from);
    Some(number(hours)? * 3600 + number(minutes)? * 60)
}

/// Removes each occurrence of an option, as in `--name=VALUE`, `--name VALUE`, `-nVALUE` or `-n VALUE`, and returns the
/// last value.
fn take_option(words: &mut Vec<String>, names: &[&str]) -> Option<String> {
    let mut value = None;
    let mut remaining = std::mem::take(words).into_iter();
    while let Some(word) = remaining.next() {
        let attached = |name: &&str| match name.len() {
            2 => word.strip_prefix(*name),
            _ => word.strip_prefix(*name)?.strip_prefix('='),
        };
        if names.contains(&word.as_str()) {
            value = remaining.next();
        } else if let Some(text) = names.iter().find_map(attached) {
            value = Some(text.to_owned());
        } else {
            words.push(word);
        }
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(add: fn(&mut BatchOptions, &[String]), line: &str) -> BatchOptions {
        let mut options = BatchOptions::default();
        add(&mut options, &line.split(' ').map(str::to_owned).collect::<Vec<_>>());
        options
    }

    #[test]
    fn slurm_gpu_option_with_model_applies_only_to_gpu_workers() {
        for (line, model, for_cpu_worker) in [
            ("--gres=gpu:a100:1", Some("a100"), 0),
            ("--gres gpu:a100", Some("a100"), 0),
            ("--gpus-per-node=a100:4", Some("a100"), 0),
            ("-G a100:1", Some("a100"), 0),
            ("--gres=gpu:3", None, 3),
            ("--gres=gpu", None, 1),
            ("--gres=nvme:1", None, 0),
        ] {
            let options = parse(BatchOptions::add_slurm, line);
            assert_eq!(options.gpu_model.as_deref(), model, "{line}");
            assert_eq!(options.gpus_to_request(0), for_cpu_worker, "{line}");
            assert_eq!(options.gpus_to_request(2), 2, "{line}");
            assert_eq!(options.others.len(), 0, "{line}");
        }
    }

    #[test]
    fn time_option_is_read_and_passed_on() {
        for (line, minutes) in [
            ("--time=2", Some(2)),
            ("-t 2:30", Some(3)),
            ("--time 1:02:00", Some(62)),
            ("-t1-2", Some(1560)),
            ("--time=1-0:30", Some(1470)),
            ("--time=0", None),
            ("--time=UNLIMITED", None),
            ("--time-min=5", None),
        ] {
            let options = parse(BatchOptions::add_slurm, line);
            assert_eq!(options.time_s, minutes.map(|minutes| minutes * 60), "{line}");
            assert_eq!(options.others.join(" "), line);
        }
        assert_eq!(parse(BatchOptions::add_lsf, "-W 1:30/hostA").time_s, Some(5400));
        assert_eq!(parse(BatchOptions::add_lsf, "-We 10").time_s, None);
    }

    #[test]
    fn memory_per_core_adds_cores_and_yields_to_a_later_memory_option() {
        for (line, cores) in
            [("--mem-per-cpu=2G", 3), ("--mem-per-cpu 1000", 5), ("--mem-per-cpu=0", 1), ("--mem=1G", 1)]
        {
            assert_eq!(parse(BatchOptions::add_slurm, line).cores_to_request(1, 5000), cores, "{line}");
        }

        let mut options = parse(BatchOptions::add_slurm, "--mem-per-cpu=2G");
        options.add_slurm(&["--mem=0".to_owned()]);
        assert_eq!(options.others, ["--mem=0"]);
        assert_eq!(options.ram_per_core_mb, None);
    }

    #[test]
    fn slurm_options_keep_everything_else() {
        let line = "-A lab -pold --gres-flags=enforce-binding --partition a,b --gres=nvme:1,gpu:t4:1";
        let options = parse(BatchOptions::add_slurm, line);
        assert_eq!(options.others, ["-A", "lab", "--gres-flags=enforce-binding"]);
        assert_eq!(options.related_settings, ["nvme:1"]);
        assert_eq!(options.partitions.len(), 2);
        assert_eq!(options.partition_argument.as_deref(), Some("a,b"));
    }

    #[test]
    fn lsf_gpu_option_keeps_its_other_settings() {
        let options = parse(BatchOptions::add_lsf, "-P lab -gpu num=1:gmodel=A100:mode=shared -q gpu");
        assert_eq!(options.gpu_model.as_deref(), Some("A100"));
        assert_eq!(options.gpus_to_request(0), 0);
        assert_eq!(
            [options.related_settings, options.others, options.partitions].concat().join(" "),
            "mode=shared -P lab gpu"
        );
    }
}

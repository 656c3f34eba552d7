//! Worker sizes. A few sizes cover all jobs, because [`super::partition::round_up`] rounds their requests.

use std::{fmt, str::FromStr};

use raftq_api::NeedsSpec;
use raftq_types::resources::{GPU, ResourceRequests, UNIT_MILLI};

/// The memory in the size of a job that requests none.
pub const UNSPECIFIED_RAM_MB: u64 = 1;

/// The resources that a worker offers to its jobs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct WorkerSize {
    pub cores: u64,
    pub ram_mb: u64,
    /// The duration of the worker's jobs, or 0 if unspecified.
    pub time_s: u64,
    pub gpus: u64,
    pub slots: u64,
    /// The ID of the worker's shape, or `None` if the size was derived from a job.
    pub shape: Option<u32>,
}

impl WorkerSize {
    /// Returns the smallest size for a resource request. Batch systems do not allocate disk space, so the worker handles
    /// that. They allocate only whole cores, GPUs and minutes.
    pub fn for_request(needs: &NeedsSpec, resources: &ResourceRequests) -> Self {
        let gpus = resources.get(GPU).map_or(0, |milli| milli.div_ceil(UNIT_MILLI));
        let cores = needs.cores.milli.div_ceil(1000).max(1);
        let time_s = needs.time_s.next_multiple_of(60);
        Self { cores, ram_mb: needs.ram_mb.max(UNSPECIFIED_RAM_MB), time_s, gpus, slots: 1, shape: None }
    }

    /// Returns the size for this many jobs of this size that share their GPU.
    pub fn times(self, slots: u64) -> Self {
        Self { cores: self.cores.saturating_mul(slots), ram_mb: self.ram_mb.saturating_mul(slots), slots, ..self }
    }
}

/// `c4m8192t60`: cores, megabytes, minutes. The optional suffixes are the GPUs (`g2`), the slots (`s4`) and the shape
/// (`x1f`).
impl fmt::Display for WorkerSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "c{}m{}t{}", self.cores, self.ram_mb, self.time_s.div_ceil(60))?;
        if self.gpus > 0 {
            write!(f, "g{}", self.gpus)?;
        }
        if self.slots > 1 {
            write!(f, "s{}", self.slots)?;
        }
        self.shape.map_or(Ok(()), |shape| write!(f, "x{shape:x}"))
    }
}

impl FromStr for WorkerSize {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (text, shape) = text.split_once('x').map_or((text, None), |(text, shape)| (text, Some(shape)));
        let (text, slots) = text.split_once('s').unwrap_or((text, "1"));
        let (text, gpus) = text.split_once('g').unwrap_or((text, "0"));
        let (cores, rest) = text.strip_prefix('c').and_then(|rest| rest.split_once('m')).ok_or(())?;
        let (ram_mb, minutes) = rest.split_once('t').ok_or(())?;
        let number = |text: &str| text.parse::<u64>().map_err(drop);
        Ok(Self {
            cores: number(cores)?,
            ram_mb: number(ram_mb)?,
            time_s: number(minutes)?.saturating_mul(60),
            gpus: number(gpus)?,
            slots: number(slots)?,
            shape: shape.map(|shape| u32::from_str_radix(shape, 16)).transpose().map_err(drop)?,
        })
    }
}

/// Formats a size for display, for example `4 cores, 8 GB and 2 h`.
pub fn describe(size: WorkerSize) -> String {
    let cores = if size.cores == 1 { "1 core".to_owned() } else { format!("{} cores", size.cores) };
    let cores = match size.gpus {
        0 => cores,
        1 => format!("1 GPU, {cores}"),
        gpus => format!("{gpus} GPUs, {cores}"),
    };
    let ram = size.ram_mb.div_ceil(1024);
    match size.time_s {
        0 => format!("{cores} and {ram} GB"),
        time_s if time_s % 3600 == 0 => format!("{cores}, {ram} GB and {} h", time_s / 3600),
        time_s => format!("{cores}, {ram} GB and {} min", time_s.div_ceil(60)),
    }
}

#[cfg(test)]
mod tests {
    use raftq_api::Cores;

    use super::*;

    #[test]
    fn size_round_trips() {
        let needs = NeedsSpec { cores: Cores { milli: 4000 }, ram_mb: 8192, disk_mb: 5, time_s: 3600 };
        let size = WorkerSize::for_request(&needs, &ResourceRequests::new());
        assert_eq!(size.to_string().as_str(), "c4m8192t60");
        assert_eq!(size.to_string().parse(), Ok(size));

        let one_gigabyte = NeedsSpec { ram_mb: 1024, ..NeedsSpec::default() };
        let half_gpu = WorkerSize::for_request(&one_gigabyte, &[(GPU.into(), 500)].into());
        assert_eq!(half_gpu.to_string().as_str(), "c1m1024t0g1");
        assert_eq!(half_gpu.to_string().parse(), Ok(half_gpu));

        let shaped = WorkerSize { shape: Some(0xc1), ..half_gpu.times(2) };
        assert_eq!(shaped.to_string().as_str(), "c2m2048t0g1s2xc1");
        assert_eq!(shaped.to_string().parse(), Ok(shaped));

        for wrong in ["", "c4", "c4m8", "c4m8tx", "4m8t1"] {
            assert_eq!(wrong.parse::<WorkerSize>(), Err(()), "{wrong}");
        }
    }

    #[test]
    fn size_is_human_readable() {
        for (text, words) in [
            ("c1m1024t0", "1 core and 1 GB"),
            ("c1m1024t0g2", "2 GPUs, 1 core and 1 GB"),
            ("c4m8192t120", "4 cores, 8 GB and 2 h"),
            ("c2m1024t90", "2 cores, 1 GB and 90 min"),
        ] {
            assert_eq!(describe(text.parse().unwrap()), words);
        }
    }
}

//! Named resources: GPUs, per-machine limits and worker labels.
//!
//! A job requests amounts by name, and a worker reports a [`Supply`] for each name that it has. A worker that does not
//! report a name has none of that resource, so workers that predate named resources never receive these jobs.
//!
//! If a claim identifies its GPUs, the state machine chooses them, and the lease names them. For all other devices, the
//! state machine and the worker both allocate with [`Supplies::take`], in the order in which jobs are granted. A claim
//! therefore grants only jobs that the worker can place.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use serde::{Deserialize, Serialize};

use crate::{
    limits::{self, check_count, check_range},
    refusal::{Bound, Constraint, FieldCause, Refusal, Syntax},
};

/// The name of the resource that `--gpus` requests.
pub const GPU: &str = "gpu";

/// One unit or one whole device. All amounts are in thousandths.
pub const UNIT_MILLI: u64 = 1000;

/// The amounts that a job requests, in thousandths.
pub type ResourceRequests = BTreeMap<Arc<str>, u64>;

/// How much of one named resource a worker has.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Supply {
    /// A label, which any number of jobs can use.
    Label,
    /// An amount that jobs can divide arbitrarily.
    Amount(u64),
    /// The available share of each device. A fractional request never spans devices.
    Devices(Vec<u64>),
}

/// The part of a device that a job uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeviceShare {
    /// The position in [`Supply::Devices`].
    pub device: usize,
    pub milli: u64,
}

/// The device shares of one job, by resource name.
pub type DeviceAssignment = BTreeMap<Arc<str>, Vec<DeviceShare>>;

/// The IDs of GPUs, as their worker knows them. A worker lists one ID per position of its `gpu` supply.
pub type DeviceIds = Vec<Arc<str>>;

/// Some GPUs of one worker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct WorkerDevices {
    pub worker: Box<str>,
    pub ids: DeviceIds,
}

/// A worker's named resources.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Supplies(pub BTreeMap<Arc<str>, Supply>);

impl Supply {
    /// Returns the largest amount that one job can get.
    pub fn largest_request(&self) -> u64 {
        match self {
            Self::Label => u64::MAX,
            Self::Amount(amount) => *amount,
            Self::Devices(devices) => {
                let whole = devices.iter().filter(|free| **free >= UNIT_MILLI).count() as u64;
                whole * UNIT_MILLI + devices.iter().copied().filter(|free| *free < UNIT_MILLI).max().unwrap_or(0)
            }
        }
    }

    /// Subtracts an amount that fits. A fraction goes to the fullest device with enough room, which leaves whole
    /// devices for the jobs that need them.
    fn take(&mut self, mut amount: u64) -> Vec<DeviceShare> {
        let mut shares = Vec::new();
        match self {
            Self::Label => {}
            Self::Amount(free) => *free -= amount,
            Self::Devices(devices) => {
                while amount > 0 {
                    let milli = amount.min(UNIT_MILLI);
                    let fitting = devices.iter_mut().enumerate().filter(|(_, free)| **free >= milli);
                    let (device, free) = fitting.min_by_key(|(_, free)| **free).expect("the amount fits");
                    *free -= milli;
                    amount -= milli;
                    shares.push(DeviceShare { device, milli });
                }
            }
        }
        shares
    }

    /// Adds an amount back. The devices that the job used are unknown, so the emptiest devices are assumed.
    fn give(&mut self, mut amount: u64) {
        match self {
            Self::Label => {}
            Self::Amount(free) => *free = free.saturating_add(amount),
            Self::Devices(devices) => {
                while amount > 0
                    && let Some(free) = devices.iter_mut().filter(|free| **free < UNIT_MILLI).max()
                {
                    let milli = amount.min(UNIT_MILLI - *free);
                    *free += milli;
                    amount -= milli;
                }
            }
        }
    }
}

impl Supplies {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the largest amount of this resource that one job can get.
    pub fn largest_request(&self, name: &str) -> u64 {
        self.0.get(name).map_or(0, Supply::largest_request)
    }

    pub fn fits(&self, requests: &ResourceRequests) -> bool {
        requests.iter().all(|(name, amount)| *amount <= self.largest_request(name))
    }

    /// Subtracts a job's requests and returns its devices. Returns `None` and changes nothing if the job does not fit.
    pub fn take(&mut self, requests: &ResourceRequests) -> Option<DeviceAssignment> {
        if !self.fits(requests) {
            return None;
        }
        let shares =
            requests.iter().filter_map(|(name, amount)| Some((name.clone(), self.0.get_mut(name)?.take(*amount))));
        Some(shares.filter(|(_, shares)| !shares.is_empty()).collect())
    }

    /// Returns the supplies as if the GPUs at all other positions were in use.
    pub fn with_gpus_at(&self, is_usable: impl Fn(usize) -> bool) -> Self {
        let mut usable = self.clone();
        usable.gpus_mut().iter_mut().enumerate().filter(|(at, _)| !is_usable(*at)).for_each(|(_, free)| *free = 0);
        usable
    }

    /// Like [`Self::take`], but uses only the GPUs at some positions.
    pub fn take_gpus_at(
        &mut self,
        requests: &ResourceRequests,
        is_usable: impl Fn(usize) -> bool,
    ) -> Option<DeviceAssignment> {
        let mut rest = self.with_gpus_at(&is_usable);
        let assignment = rest.take(requests)?;
        let pairs = rest.gpus_mut().iter_mut().zip(self.gpus_mut()).enumerate();
        pairs.filter(|(at, _)| !is_usable(*at)).for_each(|(_, (hidden, free))| *hidden = *free);
        *self = rest;
        Some(assignment)
    }

    /// Adds a job's share of the GPU at this position back.
    pub fn give_gpu_at(&mut self, at: usize, milli: u64) {
        if let Some(free) = self.gpus_mut().get_mut(at) {
            *free = (*free + milli).min(UNIT_MILLI);
        }
    }

    fn gpus_mut(&mut self) -> &mut [u64] {
        match self.0.get_mut(GPU) {
            Some(Supply::Devices(devices)) => devices,
            _ => &mut [],
        }
    }

    /// Checks that the IDs are absent, or identify each GPU.
    pub fn check_gpu_ids(&self, ids: &[Arc<str>]) -> Result<(), Refusal> {
        let count = if let Some(Supply::Devices(devices)) = self.0.get(GPU) { devices.len() } else { 0 };
        if !ids.is_empty() && (ids.len() != count || ids.iter().collect::<BTreeSet<_>>().len() != count) {
            return Err(Constraint::GpuIds.at("gpu_ids"));
        }
        ids.iter().try_for_each(|id| limits::check_name("gpu_ids", id))
    }

    /// Estimates the supplies after a job with these requests has finished.
    pub fn give(&mut self, requests: &ResourceRequests) {
        for (name, amount) in requests {
            if let Some(supply) = self.0.get_mut(name) {
                supply.give(*amount);
            }
        }
    }

    pub fn check(&self) -> Result<(), Refusal> {
        const FIELD: &str = "named_resources";
        check_count(FIELD, self.0.len(), limits::RESOURCES_PER_WORKER_MAX)?;
        for (name, supply) in &self.0 {
            check_resource_name(FIELD, name)?;
            let field = format!("{FIELD}.{name}");
            match supply {
                Supply::Label => {}
                Supply::Amount(amount) => check_amount(&field, *amount, 0)?,
                Supply::Devices(devices) => {
                    check_count(&field, devices.len(), limits::DEVICES_MAX)?;
                    check_range(&field, devices.iter().max().map_or(0, |free| free.div_ceil(UNIT_MILLI)), 0, 1)?;
                }
            }
        }
        Ok(())
    }
}

/// Validates the requests of a job.
pub fn check_requests(requests: &ResourceRequests) -> Result<(), Refusal> {
    check_count("resources", requests.len(), limits::RESOURCES_PER_JOB_MAX)?;
    for (name, amount) in requests {
        check_resource_name("resources", name)?;
        let field = format!("resources.{name}");
        check_amount(&field, *amount, 1)?;
        if **name == *GPU && *amount > UNIT_MILLI && !amount.is_multiple_of(UNIT_MILLI) {
            return Err(Syntax::GpuAmount.at(field));
        }
    }
    Ok(())
}

/// Validates the name of a resource. The characters are restricted so that `NAME=AMOUNT` lists are unambiguous.
pub fn check_resource_name(field: &str, name: &str) -> Result<(), Refusal> {
    limits::check_name(field, name)?;
    if !name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_./".contains(&byte)) {
        return Err(Syntax::ResourceName.at(field));
    }
    Ok(())
}

fn check_amount(field: &str, milli: u64, min_milli: u64) -> Result<(), Refusal> {
    if (min_milli..=limits::RESOURCE_AMOUNT_MAX * UNIT_MILLI).contains(&milli) {
        return Ok(());
    }

    let min = Bound::Thousandths(min_milli);
    let max = Bound::Integer(limits::RESOURCE_AMOUNT_MAX as i64);
    Err(FieldCause::AmountOutOfRange { min, max }.at(field))
}

/// Formats thousandths as a decimal number, for example `64` or `1.5`.
pub fn format_milli(milli: u64) -> String {
    let whole = milli / UNIT_MILLI;
    let part = milli % UNIT_MILLI;
    if part == 0 { whole.to_string() } else { format!("{whole}.{part:03}").trim_end_matches('0').to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gpus(free: &[u64]) -> Supplies {
        Supplies(BTreeMap::from([(GPU.into(), Supply::Devices(free.to_vec()))]))
    }

    fn request(name: &str, milli: u64) -> ResourceRequests {
        BTreeMap::from([(name.into(), milli)])
    }

    #[test]
    fn take_fraction_never_spans_devices() {
        assert_eq!(gpus(&[500, 500]).take(&request(GPU, 1000)), None);
        assert_eq!(gpus(&[400, 400]).take(&request(GPU, 500)), None);
    }

    #[test]
    fn take_fraction_fills_the_fullest_device_first() {
        let mut supplies = gpus(&[1000, 500, 1000]);
        let half = supplies.take(&request(GPU, 500)).expect("half a device is free");
        assert_eq!(half[GPU], [DeviceShare { device: 1, milli: 500 }]);
        let two = supplies.take(&request(GPU, 2000)).expect("two devices are free");
        assert_eq!(two[GPU].iter().map(|share| share.device).collect::<Vec<_>>(), [0, 2]);
        assert_eq!(supplies, gpus(&[0, 0, 0]));
    }

    #[test]
    fn fits_unreported_resource_is_false() {
        let supplies = Supplies(BTreeMap::from([("avx512".into(), Supply::Label)]));
        assert!(supplies.fits(&request("avx512", 9000)));
        assert!(!supplies.fits(&request(GPU, 1)));
    }

    #[test]
    fn check_requests_rejects_invalid_names_and_amounts() {
        for (name, milli) in [(GPU, 0), (GPU, 1500), ("a b", 1000), ("", 1000), ("io", u64::MAX)] {
            assert!(check_requests(&request(name, milli)).is_err(), "{name}={milli}");
        }
        assert_eq!(check_requests(&request("io", 1500)), Ok(()));
    }
}

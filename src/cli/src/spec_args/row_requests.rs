//! Resource requests whose values come from a job's parameters, as in `--cores {cores}`.

use std::time::Duration;

use raftq_api::{Amount, Cores, Spec};
use raftq_types::resources::GPU;
use serde_json::{Value, json};

use super::{
    JobArgs,
    values::{TimeEstimate, seconds},
};
use crate::parse::{resources, units};

/// The value of a flag that accepts placeholders.
#[derive(Clone, Debug)]
pub enum PerRow<T> {
    Fixed(T),
    /// Text that is parsed once its placeholders are replaced.
    Template(String),
}

/// A flag whose value has a placeholder.
#[derive(Clone, Debug)]
pub struct RowRequest {
    pub flag: &'static str,
    pub template: String,
    parse: fn(&str) -> Result<Request, String>,
}

/// The value of a [`RowRequest`] for one job.
pub enum Request {
    Cores(Cores),
    Ram(u64),
    Disk(u64),
    Time(TimeEstimate),
    TimeLimit(Duration),
    RamLimit(u64),
    Resource(String, Amount),
}

/// Makes a flag's parser accept placeholders.
pub fn per_row<T: 'static>(parse: fn(&str) -> Result<T, String>) -> impl Fn(&str) -> Result<PerRow<T>, String> + Clone {
    move |text| if text.contains('{') { Ok(PerRow::Template(text.to_owned())) } else { parse(text).map(PerRow::Fixed) }
}

pub fn fixed<T: Copy>(flag: Option<&PerRow<T>>) -> Option<T> {
    flag?.fixed().copied()
}

impl<T> PerRow<T> {
    pub fn fixed(&self) -> Option<&T> {
        if let Self::Fixed(value) = self { Some(value) } else { None }
    }

    fn request(&self, flag: &'static str, parse: fn(&str) -> Result<Request, String>) -> Option<RowRequest> {
        let Self::Template(template) = self else { return None };
        Some(RowRequest { flag, template: template.clone(), parse })
    }
}

impl JobArgs {
    /// Returns the requests that the spec and the patch lack, because they differ between jobs.
    pub fn row_requests(&self) -> Vec<RowRequest> {
        let requests = [
            self.cores
                .as_ref()
                .and_then(|flag| flag.request("--cores", |text| units::parse_cores(text).map(Request::Cores))),
            self.ram
                .as_ref()
                .and_then(|flag| flag.request("--ram", |text| units::parse_megabytes(text).map(Request::Ram))),
            self.disk
                .as_ref()
                .and_then(|flag| flag.request("--disk", |text| units::parse_megabytes(text).map(Request::Disk))),
            self.time
                .as_ref()
                .and_then(|flag| flag.request("--time", |text| TimeEstimate::parse(text).map(Request::Time))),
            self.time_limit.as_ref().and_then(|flag| flag.request("--time-limit", parse_time_limit)),
            self.ram_limit.as_ref().and_then(|flag| flag.request("--ram-limit", parse_ram_limit)),
            self.gpus.as_ref().and_then(|flag| flag.request("--gpus", parse_gpus)),
        ];
        let named = self.resource.iter().map(|flag| flag.request("--resource", parse_resource));
        requests.into_iter().chain(named).flatten().collect()
    }
}

impl RowRequest {
    /// Parses the template with a job's values.
    pub fn parse(&self, filled: &str) -> Result<Request, String> {
        (self.parse)(filled.trim()).map_err(|error| format!("{} {}: {error}", self.flag, self.template))
    }
}

impl Request {
    pub fn apply(self, spec: &mut Spec) {
        match self {
            Self::Cores(cores) => spec.needs.get_or_insert_default().cores = cores,
            Self::Ram(megabytes) => spec.needs.get_or_insert_default().ram_mb = megabytes,
            Self::Disk(megabytes) => spec.needs.get_or_insert_default().disk_mb = megabytes,
            Self::Time(time) => spec.needs.get_or_insert_default().time_s = time.whole_seconds(),
            Self::TimeLimit(limit) => spec.timeout_s = Some(seconds(limit)),
            Self::RamLimit(megabytes) => spec.max_ram_mb = Some(megabytes),
            Self::Resource(name, amount) => {
                if amount.milli > 0 {
                    spec.resources.insert(name.into(), amount);
                }
            }
        }
    }

    /// Returns the dotted path and the value in a patch.
    pub fn into_field(self) -> (String, Value) {
        let (path, value) = match self {
            Self::Cores(cores) => ("needs.cores", json!(cores)),
            Self::Ram(megabytes) => ("needs.ram_mb", megabytes.into()),
            Self::Disk(megabytes) => ("needs.disk_mb", megabytes.into()),
            Self::Time(time) => ("needs.time_s", time.whole_seconds().into()),
            Self::TimeLimit(limit) => ("timeout_s", seconds(limit).into()),
            Self::RamLimit(megabytes) => ("max_ram_mb", megabytes.into()),
            Self::Resource(name, amount) => {
                return (format!("resources.{name}"), json!((amount.milli > 0).then_some(amount)));
            }
        };
        (path.to_owned(), value)
    }
}

fn parse_time_limit(text: &str) -> Result<Request, String> {
    units::parse_duration(text).map(Request::TimeLimit)
}

fn parse_ram_limit(text: &str) -> Result<Request, String> {
    units::parse_megabytes(text).map(Request::RamLimit)
}

fn parse_gpus(text: &str) -> Result<Request, String> {
    Ok(Request::Resource(GPU.to_owned(), text.parse()?))
}

fn parse_resource(text: &str) -> Result<Request, String> {
    resources::parse_request(text).map(|(name, amount)| Request::Resource(name, amount))
}

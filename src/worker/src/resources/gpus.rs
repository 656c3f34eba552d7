//! Resolves a worker's GPUs once, and restricts each command to some of them through its environment.
//!
//! A device has an *ID*, which selects it in a command's device list and names it in the cluster, and an *identity*,
//! which is the same for every worker on the machine. The ID stays as the user wrote it, because some programs accept
//! only indexes.

use std::{collections::BTreeSet, str::FromStr};

use raftq_types::limits::DEVICES_MAX;

use super::gpu_hardware::{self, Card, Hardware};

const CUDA_LIST: &str = "CUDA_VISIBLE_DEVICES";
const HIP_LIST: &str = "HIP_VISIBLE_DEVICES";
const ROCR_LIST: &str = "ROCR_VISIBLE_DEVICES";
/// The variables that select GPUs. On AMD hardware, ROCm applies its list first, and the other lists select among the
/// devices that remain.
pub const DEVICE_LISTS: [&str; 4] = [CUDA_LIST, HIP_LIST, ROCR_LIST, "GPU_DEVICE_ORDINAL"];
/// By default, CUDA numbers the fastest device first, while `nvidia-smi` follows the PCI bus.
pub const DEVICE_ORDER: &str = "CUDA_DEVICE_ORDER";
/// Batch systems number the devices of each allocation from 0.
const ALLOCATION_IDS: [&str; 3] = ["SLURM_JOB_ID", "LSB_JOBID", "LSB_JOBINDEX"];

/// The value of `--gpus` or `pool.gpus`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GpuSelection {
    Auto,
    /// Indexes or UUIDs.
    Ids(Vec<String>),
}

/// The GPUs that a worker assigns to jobs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Gpus {
    pub ids: Vec<String>,
    /// One for each ID.
    pub(super) identities: Vec<DeviceIdentity>,
    /// The variable in which the IDs are valid.
    list: &'static str,
    /// The other variables that determine what the IDs mean.
    context: Vec<(&'static str, String)>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum DeviceIdentity {
    /// The complete UUID, according to the driver.
    Uuid(String),
    /// A device file or an unverified ID, together with the batch allocation.
    Local(String),
}

/// Why the listed devices cannot be used.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GpuError {
    #[error("cannot use GPU {id}: it is not in the inherited list {list}={value}; select auto, or unset the variable")]
    NotInherited { id: String, list: &'static str, value: String },
    #[error(
        "cannot use GPU {0}: the driver does not list it; select auto, or device IDs such as 0-3 instead of a count"
    )]
    NotListed(String),
    #[error("cannot use GPU {0}: it matches several devices; specify more of the UUID")]
    Ambiguous(String),
    #[error("cannot use GPU {0}: the list already contains that device under another ID")]
    Repeated(String),
}

/// The facts from which the devices are resolved.
struct Machine<'a> {
    is_amd: bool,
    hardware: Hardware,
    variable: &'a dyn Fn(&str) -> Option<String>,
}

/// The cards that the IDs of one device list refer to.
struct DeviceTable {
    cards: Vec<Card>,
    /// Whether a device that is not among the cards certainly does not exist.
    is_complete: bool,
    allocation: String,
}

type Device = (String, DeviceIdentity);

impl FromStr for GpuSelection {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "auto" {
            return Ok(Self::Auto);
        }

        let mut ids: Vec<String> = Vec::new();
        for entry in text.split(',') {
            let listed = parse_id(entry).map(|id| vec![id]).or_else(|| parse_range(entry));
            for id in listed.ok_or("expected auto, or device indexes or UUIDs such as 0,1 or 0-3")? {
                if ids.contains(&id) {
                    return Err(format!("expected each device once, but {id} is listed twice"));
                }
                ids.push(id);
            }
            if ids.len() > DEVICES_MAX {
                return Err(format!("expected at most {DEVICES_MAX} devices"));
            }
        }
        Ok(Self::Ids(ids))
    }
}

impl Gpus {
    /// Resolves a selection, and adds any problems that do not prevent the start to `warnings`.
    pub(super) async fn detect(selection: &GpuSelection, warnings: &mut Vec<String>) -> Result<Self, GpuError> {
        let is_amd = gpu_hardware::is_amd();
        let hardware = if is_amd { gpu_hardware::query_amd() } else { gpu_hardware::query_nvidia().await };
        Machine { is_amd, hardware, variable: &|name| std::env::var(name).ok() }.resolve(selection, warnings)
    }

    /// Returns the IDs of all GPUs that this process may use.
    pub(crate) async fn visible_ids() -> Vec<String> {
        Self::detect(&GpuSelection::Auto, &mut Vec::new()).await.map_or_default(|gpus| gpus.ids)
    }

    /// Hides all devices from commands.
    pub(super) fn none() -> Self {
        Self { ids: Vec::new(), identities: Vec::new(), list: CUDA_LIST, context: Vec::new() }
    }

    /// Returns the UUIDs that the driver has confirmed.
    pub(crate) fn uuids(&self) -> Vec<String> {
        let uuid = |identity: &DeviceIdentity| match identity {
            DeviceIdentity::Uuid(uuid) => Some(uuid.clone()),
            DeviceIdentity::Local(_) => None,
        };
        self.identities.iter().filter_map(uuid).collect()
    }

    /// Returns the variables that restrict a command to the devices at these positions in [`Self::ids`]. `None` removes
    /// a variable, because a job's own list or order would select other devices.
    pub fn restrict_to(&self, positions: &[usize]) -> Vec<(&'static str, Option<String>)> {
        if positions.is_empty() {
            return [CUDA_LIST, HIP_LIST, ROCR_LIST].map(|list| (list, Some(String::new()))).into();
        }
        let ids: Vec<&str> =
            positions.iter().filter_map(|position| self.ids.get(*position)).map(String::as_str).collect();
        let value = |name: &str| match name {
            _ if name == self.list => Some(ids.join(",")),
            // Ray reads only HIP's list, whose indexes are relative to ROCm's.
            HIP_LIST if self.list == ROCR_LIST => {
                Some((0..ids.len()).map(|index| index.to_string()).collect::<Vec<_>>().join(","))
            }
            _ => self.context.iter().find(|(known, _)| *known == name).map(|(_, value)| value.clone()),
        };
        DEVICE_LISTS.into_iter().chain([DEVICE_ORDER]).map(|name| (name, value(name))).collect()
    }
}

impl Machine<'_> {
    /// An inherited list bounds the selection, because a batch system might have granted only some of the devices.
    fn resolve(&self, selection: &GpuSelection, warnings: &mut Vec<String>) -> Result<Gpus, GpuError> {
        let lists = if self.is_amd { [HIP_LIST, ROCR_LIST, CUDA_LIST] } else { [CUDA_LIST, HIP_LIST, ROCR_LIST] };
        let own = lists.into_iter().find_map(|list| Some((list, (self.variable)(list)?)));
        let list = own.as_ref().map_or(if self.is_amd { ROCR_LIST } else { CUDA_LIST }, |(list, _)| *list);
        // HIP's indexes are relative to this process's ROCm list.
        let outer_list = (self.variable)(ROCR_LIST).filter(|_| list == HIP_LIST);
        // An inherited list was written for the order that this process has.
        let order =
            (self.variable)(DEVICE_ORDER).or_else(|| (own.is_none() && !self.is_amd).then(|| "PCI_BUS_ID".into()));

        let table = self.device_table(outer_list.as_deref());
        if let Hardware::Broken(error) = &self.hardware {
            warnings.push(format!("cannot query the GPUs: {error}"));
        }
        let mut devices = match selection {
            GpuSelection::Auto if matches!(self.hardware, Hardware::Broken(_)) => Vec::new(),
            GpuSelection::Auto => own.map_or_else(|| table.all(), |(_, text)| table.inherited(&text)),
            GpuSelection::Ids(ids) => table.selected(ids, own.as_ref())?,
        };
        devices.truncate(DEVICES_MAX);

        let (ids, identities): (Vec<String>, _) = devices.into_iter().unzip();
        if ids.iter().filter(|id| id.starts_with("MIG-")).count() > 1 {
            warnings
                .push("each MIG instance counts as one GPU, but a CUDA process can use only one instance".to_owned());
        }

        let context = [(ROCR_LIST, outer_list), (DEVICE_ORDER, order)];
        let context = context.into_iter().filter_map(|(name, value)| Some((name, value?))).collect();
        Ok(Gpus { ids, identities, list, context })
    }

    fn device_table(&self, outer_list: Option<&str>) -> DeviceTable {
        let (mut cards, is_complete) = match &self.hardware {
            Hardware::Listed(cards) => (cards.clone(), true),
            Hardware::Unlisted(cards) => (cards.clone(), false),
            Hardware::Broken(_) => (Vec::new(), false),
        };
        if let Some(outer_list) = outer_list {
            let named = |id: String| cards.iter().find(|card| refers_to(&id, card)).cloned();
            let remaining = outer_list.split(',').map_while(parse_id).map_while(named);
            cards = remaining.enumerate().map(|(index, card)| Card { index, ..card }).collect();
        }
        let allocation = ALLOCATION_IDS.map(|name| (self.variable)(name).unwrap_or_default()).join(" ");
        DeviceTable { cards, is_complete, allocation: allocation + outer_list.filter(|_| !is_complete).unwrap_or("") }
    }
}

impl DeviceTable {
    /// CUDA's indexes differ from those of `nvidia-smi` if a card is missing or has MIG instances.
    fn all(&self) -> Vec<Device> {
        let has_usable_indexes =
            self.cards.iter().enumerate().all(|(at, card)| card.index == at && card.instances.is_empty());
        let id =
            |card: &Card| card.uuid.clone().filter(|_| !has_usable_indexes).unwrap_or_else(|| card.index.to_string());
        self.cards.iter().flat_map(|card| self.devices_of(&id(card), card)).collect()
    }

    /// Reads a device list as CUDA does: the first invalid entry, such as `-1` or Slurm's `NoDevFiles`, ends the list.
    fn inherited(&self, text: &str) -> Vec<Device> {
        let mut seen = BTreeSet::new();
        let devices = text.split(',').map_while(parse_id).map_while(|id| self.find(&id).ok().flatten()).flatten();
        devices.filter(|(_, identity)| seen.insert(identity.clone())).collect()
    }

    fn selected(&self, ids: &[String], own: Option<&(&'static str, String)>) -> Result<Vec<Device>, GpuError> {
        let mut selected: Vec<Device> = Vec::new();
        for id in ids {
            let devices = self.find(id)?.ok_or_else(|| GpuError::NotListed(id.clone()))?;

            if let Some((list, value)) = own
                && !value.split(',').map_while(parse_id).any(|listed| listed == *id)
                && !devices.iter().all(|device| self.inherited(value).iter().any(|allowed| allowed.1 == device.1))
            {
                return Err(GpuError::NotInherited { id: id.clone(), list, value: value.clone() });
            }
            if devices.iter().any(|device| selected.iter().any(|other| other.1 == device.1)) {
                return Err(GpuError::Repeated(id.clone()));
            }
            selected.extend(devices);
        }
        Ok(selected)
    }

    /// Returns the devices that an ID stands for, or `None` if there is certainly no such device.
    fn find(&self, id: &str) -> Result<Option<Vec<Device>>, GpuError> {
        let cards = self.cards.iter().filter(|card| refers_to(id, card)).map(|card| self.devices_of(id, card));
        let instances = self.cards.iter().flat_map(|card| &card.instances).filter(|uuid| uuid.starts_with(id));
        let instances = instances.map(|uuid| vec![(id.to_owned(), DeviceIdentity::Uuid(uuid.clone()))]);
        let mut matches = cards.chain(instances);
        match (matches.next(), matches.next()) {
            (Some(_), Some(_)) => Err(GpuError::Ambiguous(id.to_owned())),
            (Some(devices), None) => Ok(Some(devices)),
            // Newer drivers accept the old form of MIG IDs, but do not list it.
            (None, _) => Ok((!self.is_complete || id.starts_with("MIG-GPU-")).then(|| vec![self.unverified(id)])),
        }
    }

    /// A card with MIG instances stands for those instances.
    fn devices_of(&self, id: &str, card: &Card) -> Vec<Device> {
        if !card.instances.is_empty() {
            return card.instances.iter().map(|uuid| (uuid.clone(), DeviceIdentity::Uuid(uuid.clone()))).collect();
        }
        let local = || self.unverified(card.file.as_deref().unwrap_or(id)).1;
        vec![(id.to_owned(), card.uuid.clone().map_or_else(local, DeviceIdentity::Uuid))]
    }

    fn unverified(&self, id: &str) -> Device {
        (id.to_owned(), DeviceIdentity::Local(format!("{} {id}", self.allocation)))
    }
}

/// Whether the ID is the card's index, or the beginning of its UUID.
fn refers_to(id: &str, card: &Card) -> bool {
    id.parse::<usize>() == Ok(card.index) || card.uuid.as_ref().is_some_and(|uuid| uuid.starts_with(id))
}

/// Parses an index, or a UUID such as `GPU-8932f937` or `MIG-GPU-8932f937/1/0`.
fn parse_id(text: &str) -> Option<String> {
    let text = text.trim();
    if let Ok(index) = text.parse::<u32>() {
        return Some(index.to_string());
    }
    let uuid = text.strip_prefix("GPU-").or_else(|| text.strip_prefix("MIG-"))?;
    let is_valid = !uuid.is_empty() && uuid.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '/'));
    is_valid.then(|| text.to_owned())
}

/// Parses `0-3`. Returns at most one index more than a worker can have.
fn parse_range(text: &str) -> Option<Vec<String>> {
    let (first, last) = text.split_once('-')?;
    let first: u32 = first.trim().parse().ok()?;
    let last: u32 = last.trim().parse().ok()?;
    (first <= last).then(|| (first..=last).take(DEVICES_MAX + 1).map(|index| index.to_string()).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Cards with the UUIDs `GPU-a0`, `GPU-a1` and so on.
    fn cards(count: usize) -> Vec<Card> {
        (0..count).map(|index| Card { index, uuid: Some(format!("GPU-a{index}")), ..Card::default() }).collect()
    }

    fn resolve(is_amd: bool, hardware: Hardware, own: &[(&str, &str)], flag: &str) -> (Result<Gpus, GpuError>, String) {
        let variable = |name: &str| own.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).to_owned());
        let mut warnings = Vec::new();
        let gpus = Machine { is_amd, hardware, variable: &variable }.resolve(&flag.parse().unwrap(), &mut warnings);
        (gpus, warnings.join("; "))
    }

    /// Expands the abbreviations in a cell such as `` `CUDA=0 ORDER=PCI_BUS_ID` ``.
    fn variables(cell: &str) -> Vec<(&'static str, &str)> {
        let names = [("CUDA", CUDA_LIST), ("HIP", HIP_LIST), ("ROCR", ROCR_LIST), ("ORDER", DEVICE_ORDER)];
        let full_name = |short| names.iter().find(|(known, _)| *known == short).expect("a known abbreviation").1;
        let pairs = cell.split_whitespace().map(|pair| pair.split_once('=').expect("NAME=VALUE"));
        pairs.map(|(short, value)| (full_name(short), value)).collect()
    }

    fn hardware(machine: &str) -> Hardware {
        let mut cards = cards(4);
        match machine {
            "Broken" => return Hardware::Broken("mismatch".into()),
            "MIG" => cards[0].instances = ["MIG-x", "MIG-y"].map(str::to_owned).to_vec(),
            _ => {}
        }
        Hardware::Listed(cards)
    }

    #[test]
    fn resolve_follows_the_table_in_the_reference() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/gpu-devices.md");
        let page = std::fs::read_to_string(path).expect("the page exists").replace('`', "");
        let table = page.lines().skip_while(|line| !line.starts_with("| Machine |")).skip(2);
        let rows: Vec<&str> = table.take_while(|line| line.starts_with('|')).collect();
        assert!(rows.len() > 20, "{rows:?}");

        for row in rows {
            let cells: Vec<&str> = row.split('|').map(str::trim).collect();
            let ["", machine, inherited, flag, devices, expected, ""] = cells[..] else { panic!("{row}") };
            let (gpus, warnings) = resolve(machine == "AMD", hardware(machine), &variables(inherited), flag);
            if devices == "Error" {
                assert!(gpus.expect_err(row).to_string().contains(expected), "{row}");
                continue;
            }

            let gpus = gpus.expect(row);
            assert_eq!(gpus.ids.join(" "), devices.replace("None", ""), "{row}");
            if let Some(warning) = expected.strip_prefix("Warning: ") {
                assert!(warnings.contains(warning), "{row}: {warnings}");
            } else if !gpus.ids.is_empty() {
                let assigned = gpus.restrict_to(&[0]);
                let set = assigned.iter().filter_map(|(name, value)| Some((*name, value.as_deref()?)));
                assert_eq!(set.collect::<Vec<_>>(), variables(expected), "{row}");
            }
        }
    }

    #[test]
    fn parse_selection_with_invalid_or_repeated_id_fails() {
        assert_eq!("auto".parse(), Ok(GpuSelection::Auto));
        assert_eq!("1-2, GPU-89".parse(), Ok(GpuSelection::Ids(vec!["1".into(), "2".into(), "GPU-89".into()])));
        for invalid in ["", "0,", "0,00", "-1", "0.5", "3-0", "0-2,2", "0-4000000000", "all", "auto,1", "GPU-"] {
            assert!(invalid.parse::<GpuSelection>().is_err(), "{invalid}");
        }
    }

    #[test]
    fn unverified_index_differs_between_allocations() {
        let identities = |job| {
            let (gpus, warning) = resolve(false, Hardware::Unlisted(Vec::new()), &[("SLURM_JOB_ID", job)], "0");
            assert_eq!(warning, "");
            gpus.unwrap().identities
        };
        assert_eq!(identities("1"), identities("1"));
        assert_ne!(identities("1"), identities("2"));
    }

    #[test]
    fn identities_follow_the_ids_through_both_lists() {
        let uuids = |is_amd, own, flag| resolve(is_amd, Hardware::Listed(cards(4)), own, flag).0.unwrap().uuids();
        assert_eq!(uuids(false, &[(CUDA_LIST, "2,3")][..], "3,GPU-a2"), ["GPU-a3", "GPU-a2"]);
        assert_eq!(uuids(true, &[(ROCR_LIST, "2,3"), (HIP_LIST, "1")], "auto"), ["GPU-a3"]);
    }
}

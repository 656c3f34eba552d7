//! Finds a machine's GPUs, and restricts a command to some of them through its environment.

use std::{collections::BTreeSet, fs, path::Path, process::Stdio, str::FromStr, time::Duration};

const CUDA_LIST: &str = "CUDA_VISIBLE_DEVICES";
const HIP_LIST: &str = "HIP_VISIBLE_DEVICES";
const ROCR_LIST: &str = "ROCR_VISIBLE_DEVICES";
/// The variables that select GPUs. On AMD hardware, ROCm applies its list first, and the other lists select among the
/// devices that remain.
pub const DEVICE_LISTS: [&str; 4] = [CUDA_LIST, HIP_LIST, ROCR_LIST, "GPU_DEVICE_ORDINAL"];

const AMD_TOPOLOGY: &str = "/sys/class/kfd/kfd/topology/nodes";
/// `nvidia-smi` can hang if a device has failed.
const QUERY_TIMEOUT: Duration = Duration::from_secs(15);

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
    /// The variable in which the IDs are valid.
    list: &'static str,
}

impl FromStr for GpuSelection {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text == "auto" {
            return Ok(Self::Auto);
        }
        let mut ids: Vec<String> = Vec::new();
        for id in text.split(',') {
            let id = parse_id(id).ok_or("expected auto, or comma-separated device indexes or UUIDs such as 0,1")?;
            if ids.contains(&id) {
                return Err(format!("expected each device once, but {id} is listed twice"));
            }
            ids.push(id);
        }
        Ok(Self::Ids(ids))
    }
}

impl Gpus {
    /// Resolves a selection. `auto` uses this process's own device list, because a batch system might have granted only
    /// some of the machine's devices. Without a list, `auto` selects all devices.
    pub async fn detect(selection: &GpuSelection) -> Self {
        let is_amd = Path::new("/dev/kfd").exists() && !Path::new("/dev/nvidiactl").exists();
        let preferred = if is_amd { [HIP_LIST, ROCR_LIST, CUDA_LIST] } else { [CUDA_LIST, HIP_LIST, ROCR_LIST] };
        let own = preferred.into_iter().find_map(|list| Some((list, std::env::var(list).ok()?)));
        let list = own.as_ref().map_or(if is_amd { ROCR_LIST } else { CUDA_LIST }, |(list, _)| *list);
        let ids = match (selection, own) {
            (GpuSelection::Ids(ids), _) => ids.clone(),
            (GpuSelection::Auto, Some((_, text))) => parse_device_list(&text),
            (GpuSelection::Auto, None) if is_amd => indexes(count_amd_devices()),
            (GpuSelection::Auto, None) => query_nvidia_smi().await.unwrap_or_else(|| indexes(count_nvidia_files())),
        };
        Self { ids, list }
    }

    /// Returns the variables that restrict a command to the devices at these positions in [`Self::ids`]. `None` removes
    /// a variable.
    pub fn restrict_to(&self, positions: &[usize]) -> Vec<(&'static str, Option<String>)> {
        if positions.is_empty() {
            return [CUDA_LIST, HIP_LIST, ROCR_LIST].map(|list| (list, Some(String::new()))).into();
        }
        let ids: Vec<&str> =
            positions.iter().filter_map(|position| self.ids.get(*position)).map(String::as_str).collect();
        let value = |list: &str| match list {
            _ if list == self.list => Some(ids.join(",")),
            // HIP's indexes are relative to this process's ROCm list.
            ROCR_LIST if self.list == HIP_LIST => std::env::var(ROCR_LIST).ok(),
            // A second list would filter the assigned devices again.
            _ => None,
        };
        DEVICE_LISTS.map(|list| (list, value(list))).into()
    }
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

/// Parses a device list as CUDA does: the first invalid entry, such as `-1` or Slurm's `NoDevFiles`, ends the list.
fn parse_device_list(text: &str) -> Vec<String> {
    let mut seen = BTreeSet::new();
    text.split(',').map_while(parse_id).filter(|id| seen.insert(id.clone())).collect()
}

fn indexes(count: usize) -> Vec<String> {
    (0..count).map(|index| index.to_string()).collect()
}

async fn query_nvidia_smi() -> Option<Vec<String>> {
    let mut command = tokio::process::Command::new("nvidia-smi");
    command.args(["--query-gpu=index", "--format=csv,noheader"]).stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(QUERY_TIMEOUT, command.output()).await.ok()?.ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).lines().filter_map(parse_id).collect())
}

/// Counts the files `/dev/nvidiaN`. CUDA numbers the accessible devices from 0, whatever their file names are.
fn count_nvidia_files() -> usize {
    let names =
        fs::read_dir("/dev").into_iter().flatten().flatten().filter_map(|file| file.file_name().into_string().ok());
    names.filter(|name| name.strip_prefix("nvidia").is_some_and(|index| index.parse::<u32>().is_ok())).count()
}

/// Counts the GPUs in the kernel's topology, in which CPUs have the GPU ID 0.
fn count_amd_devices() -> usize {
    let nodes = fs::read_dir(AMD_TOPOLOGY).into_iter().flatten().flatten();
    nodes.filter(|node| fs::read_to_string(node.path().join("gpu_id")).is_ok_and(|id| id.trim() != "0")).count()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parse_selection_with_invalid_or_repeated_id_fails() {
        assert_eq!("auto".parse(), Ok(GpuSelection::Auto));
        assert_eq!("3, GPU-8932f937".parse(), Ok(GpuSelection::Ids(vec!["3".into(), "GPU-8932f937".into()])));
        for invalid in ["", "0,", "0,00", "-1", "0.5", "0-3", "all", "auto,1", "GPU-"] {
            assert!(invalid.parse::<GpuSelection>().is_err(), "{invalid}");
        }
    }

    #[test]
    fn parse_device_list_stops_at_first_invalid_entry() {
        for (text, expected) in [("2,3,2", "2 3"), ("", ""), ("NoDevFiles", ""), ("1,-1,0", "1")] {
            assert_eq!(parse_device_list(text).join(" "), expected, "{text}");
        }
    }

    #[test]
    fn restrict_amd_devices_sets_only_one_list() {
        let gpus = Gpus { ids: vec!["4".into(), "6".into()], list: ROCR_LIST };
        let set: Vec<_> = gpus.restrict_to(&[1]).into_iter().filter(|(_, value)| value.is_some()).collect();
        assert_eq!(set, [(ROCR_LIST, Some("6".to_owned()))]);
        assert!(gpus.restrict_to(&[]).iter().all(|(_, value)| value.as_deref() == Some("")));
    }
}

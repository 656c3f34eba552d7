//! Asks the NVIDIA or AMD driver which GPUs this process can access.

use std::{fs, io, path::Path, process::Stdio, time::Duration};

const AMD_TOPOLOGY: &str = "/sys/class/kfd/kfd/topology/nodes";
/// `nvidia-smi` can hang if a device has failed.
const QUERY_TIMEOUT: Duration = Duration::from_secs(15);
/// The maximum number of characters that an error quotes from `nvidia-smi`.
const ERROR_CHARS_MAX: usize = 400;

/// One physical GPU.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Card {
    /// The position in PCI bus order for NVIDIA, and in the kernel's order for AMD.
    pub index: usize,
    pub uuid: Option<String>,
    /// The name of the device file, which is the same inside and outside a container.
    pub file: Option<String>,
    /// The UUIDs of the card's MIG instances.
    pub instances: Vec<String>,
}

/// What the machine reports about its GPUs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hardware {
    /// The driver's complete list.
    Listed(Vec<Card>),
    /// There is no vendor tool. The cards are a guess from the device files.
    Unlisted(Vec<Card>),
    /// The driver reported this error.
    Broken(String),
}

pub fn is_amd() -> bool {
    Path::new("/dev/kfd").exists() && !Path::new("/dev/nvidiactl").exists()
}

pub async fn query_nvidia() -> Hardware {
    let mut command = tokio::process::Command::new("nvidia-smi");
    command.arg("-L").stdin(Stdio::null()).kill_on_drop(true);
    let output = match tokio::time::timeout(QUERY_TIMEOUT, command.output()).await {
        Ok(Ok(output)) => output,
        Ok(Err(error)) if error.kind() == io::ErrorKind::NotFound => return Hardware::Unlisted(nvidia_device_files()),
        Ok(Err(error)) => return Hardware::Broken(format!("cannot run nvidia-smi: {error}")),
        Err(_) => return Hardware::Broken(format!("nvidia-smi did not respond within {} s", QUERY_TIMEOUT.as_secs())),
    };

    if !output.status.success() {
        // The tool prints most errors to standard output, between the devices that work.
        let text = String::from_utf8_lossy(&[output.stdout, b"\n".to_vec(), output.stderr].concat()).into_owned();
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && parse_uuid(line).is_none());
        let error: String = lines.collect::<Vec<_>>().join(" ").chars().take(ERROR_CHARS_MAX).collect();
        return Hardware::Broken(format!("nvidia-smi failed with {}: {error}", output.status));
    }

    let cards = parse_nvidia_list(&String::from_utf8_lossy(&output.stdout));
    if cards.is_empty() { Hardware::Unlisted(cards) } else { Hardware::Listed(cards) }
}

pub fn query_amd() -> Hardware {
    if Path::new(AMD_TOPOLOGY).exists() {
        Hardware::Listed(read_amd_topology(Path::new(AMD_TOPOLOGY), Path::new("/dev/dri")))
    } else {
        Hardware::Unlisted(Vec::new())
    }
}

/// Parses lines such as `GPU 0: A100 (UUID: GPU-5d5b)`, each followed by lines such as
/// `MIG 1g.5gb Device 0: (UUID: MIG-c6d4)`.
fn parse_nvidia_list(text: &str) -> Vec<Card> {
    let mut cards: Vec<Card> = Vec::new();
    for line in text.lines().map(str::trim) {
        let Some(uuid) = parse_uuid(line) else { continue };
        let index = line.strip_prefix("GPU ").and_then(|rest| rest.split_once(':')?.0.parse().ok());
        if let Some(index) = index {
            cards.push(Card { index, uuid: Some(uuid), ..Card::default() });
        } else if let Some(card) = cards.last_mut().filter(|_| line.starts_with("MIG ")) {
            card.instances.push(uuid);
        }
    }
    cards
}

fn parse_uuid(line: &str) -> Option<String> {
    Some(line.rsplit_once("(UUID: ")?.1.strip_suffix(')')?.to_owned())
}

/// Lists the files `/dev/nvidiaN`. CUDA numbers the accessible devices from 0, whatever their file names are.
fn nvidia_device_files() -> Vec<Card> {
    let card = |(index, number)| Card { index, file: Some(format!("nvidia{number}")), ..Card::default() };
    numbered_files(Path::new("/dev"), "nvidia").into_iter().enumerate().map(card).collect()
}

/// ROCm skips CPUs, and the GPUs whose properties or render device a container or a cgroup hides.
fn read_amd_topology(topology: &Path, render_devices: &Path) -> Vec<Card> {
    let nodes = numbered_files(topology, "").into_iter();
    let mut cards: Vec<Card> = nodes.filter_map(|node| read_amd_card(topology, node, render_devices)).collect();

    // The partitions of one card can report the same ID, which then identifies none of them.
    let uuids: Vec<Option<String>> = cards.iter().map(|card| card.uuid.clone()).collect();
    for (index, card) in cards.iter_mut().enumerate() {
        card.index = index;
        if uuids.iter().filter(|uuid| **uuid == card.uuid).count() > 1 {
            card.uuid = None;
        }
    }
    cards
}

fn read_amd_card(topology: &Path, node: u32, render_devices: &Path) -> Option<Card> {
    let properties = fs::read_to_string(topology.join(format!("{node}/properties"))).ok()?;
    let positive = |name: &str| {
        let value = properties.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?;
        value.trim().parse::<u64>().ok().filter(|value| *value > 0)
    };

    // A node without SIMD units is a CPU.
    positive("simd_count")?;
    let file = format!("renderD{}", positive("drm_render_minor")?);
    let uuid = positive("unique_id").map(|id| format!("GPU-{id:016x}"));
    render_devices.join(&file).exists().then(|| Card { uuid, file: Some(file), ..Card::default() })
}

/// Returns the numbers of the files named `PREFIXn`, in ascending order.
fn numbered_files(directory: &Path, prefix: &str) -> Vec<u32> {
    let files = fs::read_dir(directory).into_iter().flatten().flatten();
    let mut numbers: Vec<u32> =
        files.filter_map(|file| file.file_name().to_str()?.strip_prefix(prefix)?.parse().ok()).collect();
    numbers.sort_unstable();
    numbers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nvidia_list_assigns_instances_to_their_card() {
        let text = "GPU 0: NVIDIA A100-SXM4-40GB (UUID: GPU-5d5b)\n  MIG 3g.20gb     Device  0: (UUID: MIG-c6d4)\n  \
                    MIG 1g.5gb Device 1: (UUID: MIG-GPU-5d5b/7/0)\nWARNING: infoROM is corrupted\n\
                    GPU 1: T4 (UUID: GPU-77)\n";
        let cards = parse_nvidia_list(text);
        assert_eq!(cards[0].instances, ["MIG-c6d4", "MIG-GPU-5d5b/7/0"]);
        assert_eq!(cards[1..], [Card { index: 1, uuid: Some("GPU-77".into()), ..Card::default() }]);
    }

    #[test]
    fn amd_topology_skips_cpus_and_inaccessible_gpus() {
        let directory = tempfile::tempdir().unwrap();
        let root = directory.path();
        for (node, simds, minor, id) in [(0, 0, 0, 0), (2, 440, 128, 1), (3, 440, 129, 255), (10, 440, 130, 0)] {
            fs::create_dir(root.join(node.to_string())).unwrap();
            let properties = format!("simd_count {simds}\ndrm_render_minor {minor}\nunique_id {id}\n");
            fs::write(root.join(format!("{node}/properties")), properties).unwrap();
        }
        ["renderD129", "renderD130"].iter().for_each(|file| fs::write(root.join(file), "").unwrap());

        let cards = read_amd_topology(root, root);

        let found: Vec<_> = cards.iter().map(|card| (card.index, card.uuid.as_deref(), card.file.as_deref())).collect();
        assert_eq!(found, [(0, Some("GPU-00000000000000ff"), Some("renderD129")), (1, None, Some("renderD130"))]);
    }
}

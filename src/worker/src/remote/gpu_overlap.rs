//! Warns about a worker in another container that offers the same GPUs. Device locks do not cross network namespaces,
//! so only the registry can reveal such a worker.

use std::fs;

use raftq_api::{WorkerListResponse, endpoints::ListWorkers};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::WorkerContext;

/// The key in a registration's metadata.
pub const METADATA_KEY: &str = "gpu_hardware";

/// A worker's physical GPUs, and the scope of its locks on them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct GpuHardware {
    uuids: Vec<String>,
    network_namespace: String,
}

impl GpuHardware {
    /// Returns `None` if there are no UUIDs to compare.
    pub fn of_this_process(uuids: Vec<String>) -> Option<Self> {
        let network_namespace = fs::read_link("/proc/self/ns/net").unwrap_or_default().display().to_string();
        (!uuids.is_empty()).then_some(Self { uuids, network_namespace })
    }

    /// Call this after registering, so that at least one of two simultaneous workers sees the other. A token that
    /// cannot list workers skips the check.
    pub async fn warn_about_overlap(&self, context: WorkerContext<'_>) {
        let Ok(response) = context.client.endpoint(ListWorkers).send_raw().await else { return };
        let Ok(list) = response.json::<WorkerListResponse<Value>>() else { return };
        for worker in list.workers {
            let Ok(other) = Self::deserialize(&worker["metadata"][METADATA_KEY]) else { continue };
            let shared: Vec<&str> =
                self.uuids.iter().filter(|uuid| other.uuids.contains(uuid)).map(String::as_str).collect();
            if !shared.is_empty() && other.network_namespace != self.network_namespace {
                let name = worker["id"].as_str().unwrap_or_default();
                let shared = shared.join(", ");
                context.observer.note(&format!(
                    "worker {name} in another container also offers {shared}, so two jobs can receive the same GPU; \
                     give each container its own devices"
                ));
            }
        }
    }
}

//! Keeps two processes on one machine from running jobs on the same GPU.
//!
//! A process locks a GPU only while one of its jobs uses the device, and does not offer the GPUs that others have
//! locked. A worker's replacement therefore takes over each device as soon as the draining worker releases it.
//!
//! A lock is a name in the abstract socket namespace, which the kernel frees when the process exits. Rejected
//! alternative: lock files. No directory is writable for all users and visible through `PrivateTmp` and Slurm's job
//! containers. The names are private to a network namespace, so `remote::gpu_overlap` checks for other containers.

use std::{
    collections::BTreeSet,
    io,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixDatagram},
    },
    time::Duration,
};

use raftq_common::future::or_pending;
use tokio::time::Instant;

use super::gpus::{DeviceIdentity, Gpus};

/// How often to check whether another process has released a GPU.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub struct GpuLocks {
    /// In the order of the worker's GPUs.
    devices: Vec<DeviceLock>,
    cluster_id: String,
    next_check_at: Option<Instant>,
    warning: Option<String>,
}

#[derive(Debug)]
struct DeviceLock {
    id: String,
    identity: DeviceIdentity,
    state: LockState,
    has_warned: bool,
}

#[derive(Debug)]
enum LockState {
    Free,
    Own { _socket: UnixDatagram },
    Foreign,
}

impl GpuLocks {
    pub fn new(gpus: &Gpus) -> Self {
        let lock = |(id, identity): (&String, &DeviceIdentity)| DeviceLock {
            id: id.clone(),
            identity: identity.clone(),
            state: LockState::Free,
            has_warned: false,
        };
        Self { devices: gpus.ids.iter().zip(&gpus.identities).map(lock).collect(), ..Self::default() }
    }

    /// A device without a UUID might not exist, so its lock applies only within one cluster.
    pub fn set_cluster_id(&mut self, id: &str) {
        id.clone_into(&mut self.cluster_id);
    }

    /// Whether another process had locked the GPU at the last check.
    pub fn is_foreign(&self, position: usize) -> bool {
        self.devices.get(position).is_some_and(|device| matches!(device.state, LockState::Foreign))
    }

    /// Checks which GPUs other processes have locked. Returns whether one has been released since the last check.
    pub fn refresh(&mut self) -> bool {
        let mut has_released = false;
        for position in 0..self.devices.len() {
            if matches!(self.devices[position].state, LockState::Own { .. }) {
                continue;
            }
            // Unlike binding, connecting cannot make another process's attempt to lock fail.
            let probe = self.address(position).and_then(|address| UnixDatagram::unbound()?.connect_addr(&address));
            if probe.is_ok() {
                self.mark_foreign(position);
            } else {
                has_released |= self.is_foreign(position);
                self.devices[position].state = LockState::Free;
            }
        }

        let is_waiting = (0..self.devices.len()).any(|position| self.is_foreign(position));
        self.next_check_at = is_waiting.then(|| Instant::now() + CHECK_INTERVAL);
        has_released
    }

    /// Locks a GPU. Returns false if another process has locked it. If locks are unavailable, the job still runs.
    pub fn acquire(&mut self, position: usize) -> bool {
        if self.devices.get(position).is_none_or(|device| matches!(device.state, LockState::Own { .. })) {
            return true;
        }
        match self.address(position).and_then(|address| UnixDatagram::bind_addr(&address)) {
            Ok(socket) => self.devices[position].state = LockState::Own { _socket: socket },
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
                self.mark_foreign(position);
                self.next_check_at = Some(Instant::now() + CHECK_INTERVAL);
                return false;
            }
            Err(error) => {
                self.warn_once(position, &format!("cannot be locked, so other workers can use it too: {error}"));
            }
        }
        true
    }

    /// Unlocks all GPUs except those at these positions.
    pub fn release_except(&mut self, used: &BTreeSet<usize>) {
        for (position, device) in self.devices.iter_mut().enumerate() {
            if matches!(device.state, LockState::Own { .. }) && !used.contains(&position) {
                device.state = LockState::Free;
            }
        }
    }

    /// Waits until there is a warning, or it is time to call [`Self::refresh`]. This method is cancel safe.
    pub async fn check_due(&self) {
        if self.warning.is_none() {
            or_pending(self.next_check_at.map(tokio::time::sleep_until)).await;
        }
    }

    pub fn take_warning(&mut self) -> Option<String> {
        self.warning.take()
    }

    fn mark_foreign(&mut self, position: usize) {
        self.devices[position].state = LockState::Foreign;
        self.warn_once(position, "is in use by another worker on this machine, so the workers take turns with it");
    }

    fn warn_once(&mut self, position: usize, problem: &str) {
        let device = &mut self.devices[position];
        if !device.has_warned {
            device.has_warned = true;
            let earlier = self.warning.take().map_or_default(|text| text + "; ");
            self.warning = Some(format!("{earlier}GPU {} {problem}", device.id));
        }
    }

    fn address(&self, position: usize) -> io::Result<SocketAddr> {
        let name = match &self.devices[position].identity {
            DeviceIdentity::Uuid(uuid) => uuid.clone(),
            DeviceIdentity::Local(name) => {
                format!("{:016x}", xxhash_rust::xxh3::xxh3_64(format!("{} {name}", self.cluster_id).as_bytes()))
            }
        };
        SocketAddr::from_abstract_name(format!("raftq-gpu-{name}"))
    }
}

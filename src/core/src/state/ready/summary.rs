//! What a search needs to know about a set of job classes in order to skip it.

use raftq_types::{
    command::Free,
    ids::{JobId, Priority},
    job::{JobShape, Needs, needs_override},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    pub cores_milli: u64,
    pub ram_mb: u64,
    disk_mb: u64,
    pub time_s: u64,
    /// The amount of the first named resource, which all classes below one root lot have in common.
    pub named_milli: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    /// The smallest request in each dimension.
    pub min: Size,
    pub max: Size,
    /// The oldest job of the highest priority.
    pub oldest: (Priority, JobId),
}

impl Size {
    pub fn of_needs(needs: &Needs, named_milli: u64) -> Self {
        let Needs { cores_milli, ram_mb, disk_mb, time_s } = *needs;
        Self { cores_milli: cores_milli.into(), ram_mb, disk_mb, time_s, named_milli }
    }

    pub fn of_free(free: &Free, named_milli: u64) -> Self {
        let [cores_milli, ram_mb, disk_mb, time_s] =
            [free.cores_milli, free.ram_mb, free.disk_mb, free.time_s].map(|free| free.unwrap_or(u64::MAX));
        Self { cores_milli, ram_mb, disk_mb, time_s, named_milli }
    }

    pub fn fits_in(&self, free: &Self) -> bool {
        self.combine(free, u64::min) == *self
    }

    fn combine(&self, other: &Self, pick: fn(u64, u64) -> u64) -> Self {
        Self {
            cores_milli: pick(self.cores_milli, other.cores_milli),
            ram_mb: pick(self.ram_mb, other.ram_mb),
            disk_mb: pick(self.disk_mb, other.disk_mb),
            time_s: pick(self.time_s, other.time_s),
            named_milli: pick(self.named_milli, other.named_milli),
        }
    }
}

impl Summary {
    /// Returns bounds that hold regardless of what the shape's resource group learns and which workers exist.
    pub fn of_class(shape: &JobShape, head: (Priority, JobId)) -> Self {
        let requested = Size::of_needs(&shape.needs, shape.resources.values().next().copied().unwrap_or(0));
        let floors = Size { ram_mb: shape.ram_floor_mb, time_s: shape.time_floor_s, ..requested };
        let mut summary = Self { min: requested, max: requested.combine(&floors, u64::max), oldest: head };

        // Learned values change without the class being parked again, so the bounds must allow for any value.
        if shape.resource_group.is_some() {
            summary.max = Size { ram_mb: u64::MAX, time_s: u64::MAX, ..requested };
            if shape.needs_override == needs_override::LEARNED {
                summary.min = Size { ram_mb: 0, time_s: 0, ..requested };
            }
        }
        summary
    }

    pub fn union(&self, other: &Self) -> Self {
        Self {
            min: self.min.combine(&other.min, u64::min),
            max: self.max.combine(&other.max, u64::max),
            oldest: self.oldest.min(other.oldest),
        }
    }
}

//! Bounds on the resource requests of job classes.

use raftq_types::{
    command::Free,
    job::{JobShape, Needs, needs_override},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Size {
    pub cores_milli: u64,
    pub ram_mb: u64,
    disk_mb: u64,
    time_s: u64,
    /// The sum of all named resources. The classes of one lane request the same names.
    named_milli: u64,
}

/// The smallest and largest request in each dimension.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SizeRange {
    pub min: Size,
    pub max: Size,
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

impl SizeRange {
    /// Returns bounds that hold regardless of what the shape's resource group learns and which workers exist.
    pub fn of_shape(shape: &JobShape) -> Self {
        let own = Size::of_needs(&shape.needs, shape.resources.values().sum());
        let floors = Size { ram_mb: shape.ram_floor_mb, time_s: shape.time_floor_s, ..own };
        let mut range = Self { min: own, max: own.combine(&floors, u64::max) };
        if shape.resource_group.is_some() {
            range.max = Size { ram_mb: u64::MAX, time_s: u64::MAX, ..own };
            if shape.needs_override == needs_override::LEARNED {
                range.min = Size { ram_mb: 0, time_s: 0, ..own };
            }
        }
        range
    }

    pub fn union(&self, other: &Self) -> Self {
        Self { min: self.min.combine(&other.min, u64::min), max: self.max.combine(&other.max, u64::max) }
    }
}

//! Tracks whether a claim might find work.

/// Compares two log indexes. An entry carries many requests, so if the indexes are equal, the job might have arrived
/// after the claim.
#[derive(Debug, Default)]
pub struct WorkAvailability {
    /// The newest entry that made a job claimable.
    came: u64,
    /// The last entry in which a claim received fewer jobs than requested.
    fell_short: u64,
}

impl WorkAvailability {
    pub fn record_work(&mut self, index: u64) {
        self.came = index;
    }

    pub fn record_short_claim(&mut self, index: u64) {
        self.fell_short = index;
    }

    /// Records that capacity was freed. The last claim might have fallen short only because capacity was insufficient.
    pub fn record_freed_capacity(&mut self) {
        self.fell_short = 0;
    }

    pub fn should_claim(&self) -> bool {
        self.came >= self.fell_short
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claiming_stops_on_short_grant_and_resumes_on_work_or_capacity() {
        let mut supply = WorkAvailability::default();
        assert!(supply.should_claim(), "at the beginning nobody knows what waits");
        supply.record_short_claim(7);
        assert!(!supply.should_claim());
        supply.record_work(7);
        assert!(supply.should_claim(), "the job may have come after the claim, in the same entry");
        supply.record_short_claim(8);
        supply.record_freed_capacity();
        assert!(supply.should_claim());
    }
}

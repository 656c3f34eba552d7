//! Tracks whether a claim might find work.

/// Compares two log indexes. An entry carries many requests, so if the indexes are equal, the job might have arrived
/// after the claim.
#[derive(Debug, Default)]
pub struct WorkAvailability {
    /// The newest entry that made a job claimable.
    work_index: u64,
    /// The last entry in which a claim received fewer jobs than requested.
    short_claim_index: u64,
}

impl WorkAvailability {
    pub fn record_work(&mut self, index: u64) {
        self.work_index = index;
    }

    pub fn record_short_claim(&mut self, index: u64) {
        self.short_claim_index = index;
    }

    /// Records that capacity was freed. The last claim might have fallen short only because capacity was insufficient.
    pub fn record_freed_capacity(&mut self) {
        self.short_claim_index = 0;
    }

    pub fn should_claim(&self) -> bool {
        self.work_index >= self.short_claim_index
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claiming_stops_on_short_grant_and_resumes_on_work_or_capacity() {
        let mut availability = WorkAvailability::default();
        assert!(availability.should_claim(), "at the beginning nobody knows what waits");

        availability.record_short_claim(7);
        assert!(!availability.should_claim());

        availability.record_work(7);
        assert!(availability.should_claim(), "the job may have come after the claim, in the same entry");

        availability.record_short_claim(8);
        availability.record_freed_capacity();
        assert!(availability.should_claim());
    }
}

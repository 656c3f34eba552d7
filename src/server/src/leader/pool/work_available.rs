//! Tracks whether a claim might find work.

/// Compares two log indexes. An entry carries many requests, so if the indexes are equal, the job might have arrived
/// after the claim.
#[derive(Debug, Default)]
pub struct Supply {
    /// The newest entry that made a job claimable.
    came: u64,
    /// The last entry in which a claim received fewer jobs than requested.
    fell_short: u64,
}

impl Supply {
    pub fn came(&mut self, index: u64) {
        self.came = index;
    }

    pub fn fell_short(&mut self, index: u64) {
        self.fell_short = index;
    }

    /// Records that capacity was freed. The last claim might have fallen short only because capacity was insufficient.
    pub fn has_more_room(&mut self) {
        self.fell_short = 0;
    }

    pub fn is_worth_a_claim(&self) -> bool {
        self.came >= self.fell_short
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn claims_until_too_little_is_granted_and_again_once_work_or_room_comes() {
        let mut supply = Supply::default();
        assert!(supply.is_worth_a_claim(), "at the beginning nobody knows what waits");
        supply.fell_short(7);
        assert!(!supply.is_worth_a_claim());
        supply.came(7);
        assert!(supply.is_worth_a_claim(), "the job may have come after the claim, in the same entry");
        supply.fell_short(8);
        supply.has_more_room();
        assert!(supply.is_worth_a_claim());
    }
}

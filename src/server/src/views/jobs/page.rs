//! The size limits of pages whose entries contain users' values.

pub const PAGE_ENTRIES_MAX: usize = 1_000;
/// Twice the largest value, so that any entry fits into an empty page.
const PAGE_BYTES_MAX: u64 = 4 << 20;

/// What a page can still hold.
pub struct PageBudget {
    pub entries: usize,
    pub bytes: u64,
}

impl PageBudget {
    pub fn new(entries: usize) -> Self {
        Self { entries, bytes: PAGE_BYTES_MAX }
    }

    /// Counts one entry against the budget. Returns false, and counts nothing, if the entry does not fit.
    pub fn try_add(&mut self, bytes: u64) -> bool {
        if self.entries == 0 || bytes > self.bytes {
            return false;
        }
        self.entries -= 1;
        self.bytes -= bytes;
        true
    }
}

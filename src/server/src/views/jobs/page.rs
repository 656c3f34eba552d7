//! The size limits of pages whose entries contain users' values.

pub const PAGE_ENTRIES_MAX: usize = 1_000;
/// Twice the largest value, so that any entry fits into an empty page.
const PAGE_BYTES_MAX: u64 = 4 << 20;

/// What a page can still hold.
pub struct PageRoom {
    pub entries: usize,
    pub bytes: u64,
}

impl PageRoom {
    pub fn new(entries: usize) -> Self {
        Self { entries, bytes: PAGE_BYTES_MAX }
    }

    /// Takes the room for one entry, if the entry fits.
    pub fn take(&mut self, bytes: u64) -> bool {
        let fits = self.entries > 0 && bytes <= self.bytes;
        if fits {
            (self.entries, self.bytes) = (self.entries - 1, self.bytes - bytes);
        }
        fits
    }
}

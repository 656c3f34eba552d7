//! Measures the spec that is being read, before it is complete enough to parse.
//!
//! A limit on lines would not work, because one line can hold a list of a million valid specs.

/// Specs are nested at most this deep, in `{"jobs": [...]}`.
const SPEC_DEPTH_MAX: u64 = 2;

#[derive(Default)]
pub struct SpecSizeScanner {
    /// The number of bytes since the last place where a spec could have ended.
    bytes: u64,
    depth: u64,
    state: ScanState,
}

#[derive(Clone, Copy, Default)]
enum ScanState {
    #[default]
    Structure,
    String,
    Escape,
}

impl SpecSizeScanner {
    /// Scans the next bytes of the input, and returns the size of the unfinished spec.
    pub fn add(&mut self, text: &[u8]) -> u64 {
        for byte in text {
            self.bytes += 1;
            match (self.state, *byte) {
                (ScanState::Structure, b'"') | (ScanState::Escape, _) => self.state = ScanState::String,
                (ScanState::String, b'"') => self.state = ScanState::Structure,
                (ScanState::String, b'\\') => self.state = ScanState::Escape,
                (ScanState::Structure, b'{' | b'[') => self.depth += 1,
                (ScanState::Structure, b'}' | b']') if self.depth > 0 => {
                    self.depth -= 1;
                    if self.depth <= SPEC_DEPTH_MAX {
                        self.bytes = 0;
                    }
                }
                (ScanState::Structure, b'\n') if self.depth == 0 => self.bytes = 0,
                _ => {}
            }
        }
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn add_counts_only_the_unfinished_spec() {
        for (finished, unfinished) in
            [("{\"a\":1}\n", "{\"b\":\n"), (r#"[{"a":1}"#, r#",{"b":"}\"}"#), (r#"{"jobs":[{"a":"\\"}"#, r#",{"b":{}"#)]
        {
            let mut size = SpecSizeScanner::default();
            assert_eq!(size.add(finished.as_bytes()), 0, "{finished}");
            assert_eq!(size.add(unfinished.as_bytes()), unfinished.len() as u64, "{unfinished}");
        }
    }
}

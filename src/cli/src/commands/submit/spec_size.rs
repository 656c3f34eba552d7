//! Measures the spec that is being read, before it is complete enough to parse.
//!
//! A limit on lines would not work, because one line can hold a list of a million valid specs.

/// Specs are nested at most this deep, in `{"jobs": [...]}`.
const SPEC_DEPTH_MAX: u64 = 2;

#[derive(Default)]
pub struct SpecSize {
    /// The number of bytes since the last place where a spec could have ended.
    bytes: u64,
    depth: u64,
    state: State,
}

#[derive(Clone, Copy, Default)]
enum State {
    #[default]
    Structure,
    String,
    Escape,
}

impl SpecSize {
    /// Scans the next bytes of the input, and returns the size of the unfinished spec.
    pub fn add(&mut self, text: &[u8]) -> u64 {
        for byte in text {
            self.bytes += 1;
            match (self.state, *byte) {
                (State::Structure, b'"') | (State::Escape, _) => self.state = State::String,
                (State::String, b'"') => self.state = State::Structure,
                (State::String, b'\\') => self.state = State::Escape,
                (State::Structure, b'{' | b'[') => self.depth += 1,
                (State::Structure, b'}' | b']') if self.depth > 0 => {
                    self.depth -= 1;
                    if self.depth <= SPEC_DEPTH_MAX {
                        self.bytes = 0;
                    }
                }
                (State::Structure, b'\n') if self.depth == 0 => self.bytes = 0,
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
            let mut size = SpecSize::default();
            assert_eq!(size.add(finished.as_bytes()), 0, "{finished}");
            assert_eq!(size.add(unfinished.as_bytes()), unfinished.len() as u64, "{unfinished}");
        }
    }
}

//! Decodes JSON requests (`decode`) and validates user-supplied JSON: args, meta, results, checkpoints and progress.
//!
//! The queue stores this text and embeds it in responses without parsing it. serde_json does not fully validate the
//! values that it skips, so a row could otherwise contain an out-of-range number or an unpaired surrogate. One bad
//! value would prevent a client from parsing an entire list response, or a worker from parsing its claim. This module
//! therefore parses the text once, on arrival.

pub mod big_numbers;
pub mod decode;
mod diagnostics;
pub mod lenient_integers;
pub(crate) mod lossy_text;
pub mod number;
pub mod object;
pub mod raw;
#[doc(hidden)]
pub mod size;
pub mod suggest;
pub(crate) mod unknown_fields;

use std::fmt;

use serde::{
    Deserialize, Deserializer,
    de::{self, DeserializeSeed},
};

pub use diagnostics::{Mistake, explain};

/// The maximum nesting depth. Responses wrap the value in a few more levels, and parsers such as serde_json stop at
/// 128.
pub const NESTING_MAX: usize = 100;

/// Checks that any JSON parser can read `text`. The error describes the problem.
pub fn check(text: &str) -> Result<(), String> {
    serde_json::from_str::<ValidJson>(text).map(drop).map_err(|error| error.to_string())
}

struct ValidJson;

impl<'de> Deserialize<'de> for ValidJson {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        DepthLimit { levels_left: NESTING_MAX }.deserialize(deserializer).map(|()| ValidJson)
    }
}

/// A value that may nest this many levels deep.
#[derive(Clone, Copy)]
struct DepthLimit {
    levels_left: usize,
}

impl DepthLimit {
    fn descend<E: de::Error>(self) -> Result<Self, E> {
        match self.levels_left.checked_sub(1) {
            Some(levels_left) => Ok(Self { levels_left }),
            None => Err(E::custom(format!("lists and objects can be nested at most {NESTING_MAX} deep"))),
        }
    }
}

impl<'de> DeserializeSeed<'de> for DepthLimit {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> de::Visitor<'de> for DepthLimit {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_str<E>(self, _: &str) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: de::SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        let inner = self.descend()?;
        while list.next_element_seed(inner)?.is_some() {}
        Ok(())
    }

    fn visit_map<A: de::MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        let inner = self.descend()?;
        // A key is a string, which does not nest.
        while map.next_key_seed(inner)?.is_some() {
            map.next_value_seed(inner)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nested(levels: usize) -> String {
        format!("{}1{}", r#"{"a":["#.repeat(levels / 2), "]}".repeat(levels / 2))
    }

    #[test]
    fn check_accepts_portable_json() {
        for text in ["null", "-1.5e3", r#"{"a":[true,"\ud83d\ude00",{}],"a":""}"#, "123456789012345678901234567890"] {
            assert_eq!(check(text), Ok(()), "{text}");
        }
        assert_eq!(check(&nested(NESTING_MAX)), Ok(()));
    }

    #[test]
    fn check_rejects_malformed_json() {
        for (text, because) in [
            ("1e400", "number out of range"),
            (r#"{"a":[1e400]}"#, "number out of range"),
            (r#""\ud800""#, "unexpected end of hex escape"),
            (r#"{"\udc00":1}"#, "lone leading surrogate"),
            ("", "EOF"),
            ("1 2", "trailing characters"),
        ] {
            let error = check(text).unwrap_err();
            assert!(error.contains(because), "{text}: {error}");
        }
        assert!(check(&nested(NESTING_MAX + 2)).unwrap_err().contains("at most 100 deep"));
        assert!(check(&"[".repeat(100_000)).is_err());
    }
}

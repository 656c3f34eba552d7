//! A typed response together with the JSON that the node sent.
//!
//! Commands make decisions with the typed value, but `--json` prints the original. Serializing the typed value instead
//! would drop the fields that a newer node added.

use std::ops::Deref;

use serde::{
    Deserialize, Deserializer, Serialize, Serializer,
    de::{self, DeserializeOwned},
};
use serde_json::Value;

/// Dereferences to the typed value and serializes as the original JSON. The default serializes as null.
#[derive(Clone, Debug, Default)]
pub struct Decoded<T> {
    pub raw: Value,
    pub typed: T,
}

impl<T: DeserializeOwned> Decoded<T> {
    pub fn new(raw: Value) -> Result<Self, serde_json::Error> {
        Ok(Self { typed: T::deserialize(&raw)?, raw })
    }
}

impl<T> Deref for Decoded<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.typed
    }
}

impl<'de, T: DeserializeOwned> Deserialize<'de> for Decoded<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Self::new(Value::deserialize(deserializer)?).map_err(de::Error::custom)
    }
}

impl<T> Serialize for Decoded<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.raw.serialize(serializer)
    }
}

/// Decodes a test's sample response.
#[cfg(test)]
pub fn sample<T: DeserializeOwned>(response: Value) -> Decoded<T> {
    Decoded::new(response).expect("the sample matches its type")
}

#[cfg(test)]
mod tests {
    use raftq_api::JobRecord;
    use serde_json::json;

    use super::*;

    #[test]
    fn serialize_with_unknown_field_keeps_field() {
        let response = json!({ "id": 7, "added_later": [1] });
        let job: Decoded<JobRecord> = serde_json::from_value(response.clone()).unwrap();
        assert_eq!(job.id(), 7);
        assert_eq!(json!(job), response);
    }
}

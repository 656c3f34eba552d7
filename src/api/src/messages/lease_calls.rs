//! Decodes a lease request, and rejects each malformed item individually.

use std::collections::BTreeMap;

use raftq_types::{command, refusal::Refusal};
use serde::{Deserialize, de::IgnoredAny};
use serde_json::value::{RawValue, to_raw_value};

use super::{claim::ClaimRequest, lease_conversion::LOG_ENTRIES_MAX, leases::LeaseItem};
use crate::json::{decode::decode, object};

/// A decoded call.
#[derive(Debug)]
pub struct LeaseCalls {
    /// An item that failed to decode is replaced by an empty placeholder.
    pub items: Vec<LeaseItem>,
    pub claim: Option<ClaimRequest>,
    malformed: BTreeMap<usize, Refusal>,
}

impl LeaseCalls {
    #[expect(clippy::vec_box, reason = "the decoder boxes the items")]
    fn new(calls: Vec<Box<LeaseItem>>, claim: Option<ClaimRequest>, malformed: BTreeMap<usize, Refusal>) -> Self {
        Self { items: calls.into_iter().map(|call| *call).collect(), claim, malformed }
    }

    /// Splits the items into valid items for the core and errors by position. Rejects the entire request if no item is
    /// valid, or if the valid items have too many log entries.
    pub fn apart(mut self) -> Result<(Vec<command::LeaseItem>, BTreeMap<usize, Refusal>), Refusal> {
        let mut valid = Vec::with_capacity(self.items.len());
        let mut rejected = self.malformed;
        let mut log_entries = 0;
        for (index, item) in self.items.iter_mut().enumerate() {
            if rejected.contains_key(&index) {
                continue;
            }
            let entries = item.log.len() + item.log_with_values.len();
            match item.take_call() {
                Ok(item) => {
                    log_entries += entries;
                    valid.push(item);
                }
                Err(refusal) => drop(rejected.insert(index, refusal)),
            }
        }

        if valid.is_empty()
            && let Some((index, refusal)) = rejected.pop_first()
        {
            return Err(refusal.within(&format!("items[{index}]")));
        }
        if log_entries > LOG_ENTRIES_MAX {
            let message = format!(
                "cannot store {log_entries} log entries at once: the limit is {LOG_ENTRIES_MAX}; send the calls in \
                 several requests"
            );
            return Err(Refusal::TooLarge { message: message.into() });
        }
        Ok((valid, rejected))
    }
}

/// A [`crate::LeasesRequest`] whose items are boxed. Each layer of the decoder would otherwise copy all of their fields.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct LeaseCallsRequest {
    #[serde(default, deserialize_with = "object::short_list_or_absent")]
    #[expect(clippy::vec_box, reason = "an item is large, and moves while it is decoded")]
    items: Vec<Box<LeaseItem>>,
    #[serde(default, deserialize_with = "object::optional")]
    claim: Option<ClaimRequest>,
}

/// A request with unparsed items, so that each item can be rejected individually.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct RawLeasesRequest<'a> {
    #[serde(borrow, deserialize_with = "object::short_list")]
    items: Vec<&'a RawValue>,
    #[serde(default, deserialize_with = "object::optional")]
    claim: Option<ClaimRequest>,
}

/// Decodes a lease request. If there are several items, a malformed item is rejected individually. Any other error
/// applies to the entire request.
pub fn decode_leases(body: &[u8]) -> Result<LeaseCalls, Refusal> {
    let mut calls = match decode::<LeaseCallsRequest>(body) {
        Ok(LeaseCallsRequest { items, claim }) => LeaseCalls::new(items, claim, BTreeMap::new()),
        Err(refusal) => match serde_json::from_slice::<RawLeasesRequest<'_>>(body) {
            Ok(raw) if raw.items.len() > 1 => decode_items(raw),
            _ => return Err(refusal),
        },
    };
    mark_empty_job_lists(&mut calls.items, body);
    Ok(calls)
}

fn decode_items(RawLeasesRequest { items, claim }: RawLeasesRequest<'_>) -> LeaseCalls {
    let mut malformed = BTreeMap::new();
    let decoded = items.into_iter().enumerate().map(|(index, item)| {
        decode(item.get().as_bytes()).unwrap_or_else(|refusal| {
            malformed.insert(index, refusal);
            Box::default()
        })
    });
    let items = decoded.collect();
    LeaseCalls::new(items, claim, malformed)
}

/// Which items have a list of submitted jobs, even an empty one.
#[derive(Deserialize)]
struct JobListsProbe {
    items: Vec<JobListProbe>,
}

#[derive(Deserialize)]
struct JobListProbe {
    #[serde(default)]
    jobs: Option<Vec<IgnoredAny>>,
}

/// Adds an explicitly empty `jobs` list to the result of a successful op. Results list the submitted jobs, and readers
/// rely on the field even if the list is empty.
fn mark_empty_job_lists(items: &mut [LeaseItem], body: &[u8]) {
    // Few requests submit jobs, so avoid parsing the rest twice.
    if !std::str::from_utf8(body).is_ok_and(|text| text.contains("\"jobs\"")) {
        return;
    }
    let Ok(JobListsProbe { items: probes }) = serde_json::from_slice(body) else { return };
    for (item, probe) in items.iter_mut().zip(probes) {
        if item.is_success() && probe.jobs.is_some_and(|jobs| jobs.is_empty()) {
            item.result = Some(with_empty_job_list(item.result.take()));
        }
    }
}

/// Adds an empty `jobs` list to the result. A result that is not an object is first wrapped in a `result` field.
fn with_empty_job_list(result: Option<Box<RawValue>>) -> Box<RawValue> {
    let empty_list = to_raw_value(&[(); 0]).expect("an empty list is JSON");
    let mut fields: BTreeMap<String, Box<RawValue>> = match &result {
        None => BTreeMap::new(),
        Some(text) => serde_json::from_str(text.get()).unwrap_or_else(|_| [("result".to_owned(), text.clone())].into()),
    };
    fields.insert("jobs".to_owned(), empty_list);
    to_raw_value(&fields).expect("JSON texts make an object")
}

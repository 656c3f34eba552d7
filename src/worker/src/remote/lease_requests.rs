//! Translates lease calls into API requests, and API responses into input for the lease holder.

use raftq_api::{ErrorBody, LeaseItem, LeaseResult, StopCause};
use serde_json::value::RawValue;

use super::live_output::LiveOutputCollector;
use crate::leases::{CancelSignal, LeaseCall, LeaseRejection, LeaseState};

/// Converts a call to its API form. Child jobs are sent as the command wrote them. A touch also carries new output.
pub fn to_lease_item(call: LeaseCall, live_output: &mut LiveOutputCollector) -> LeaseItem {
    let output = if call.is_touch() { live_output.take(call.lease) } else { None };
    let LeaseCall { job, lease, action, children } = call;
    let jobs = children.iter().filter_map(|text| child_spec_json(text)).collect();
    LeaseItem { job, lease, output, jobs, ..action.into() }
}

/// Wraps a line that is not JSON in a string. The cluster then rejects the invalid spec, as it does for the pool.
fn child_spec_json(line: &str) -> Option<Box<RawValue>> {
    let string = || serde_json::value::to_raw_value(line).ok();
    RawValue::from_string(line.to_owned()).ok().or_else(string)
}

pub fn to_lease_result(result: &LeaseResult) -> Result<LeaseState, LeaseRejection> {
    match &result.error {
        None => {
            let timed_out = result.stop == Some(StopCause::Timeout);
            let cancel = result.cancel.as_deref().and_then(cancel_signal).filter(|_| !timed_out);
            Ok(LeaseState { cancel, lease_ms: result.lease_ms.unwrap_or(0), timed_out })
        }
        Some(error) => Err(to_rejection(error)),
    }
}

pub fn cancel_signal(name: &str) -> Option<CancelSignal> {
    match name {
        "term" => Some(CancelSignal::Term),
        "kill" => Some(CancelSignal::Kill),
        _ => None,
    }
}

pub fn to_rejection(error: &ErrorBody) -> LeaseRejection {
    let field = error.details.get("field").and_then(|field| field.as_str()).map(Into::into);
    LeaseRejection { code: error.code.as_ref().into(), field, message: error.message.as_str().into() }
}

#[cfg(test)]
mod tests {
    use raftq_api::{JobId, LeaseId};
    use serde_json::json;

    use super::*;
    use crate::{Progress, TaskUpdates, leases::actions};

    #[test]
    fn touch_includes_lines_dropped_count_and_progress() {
        let progress = Some(Progress { fraction: 0.5, text: "half".into() });
        let updates = TaskUpdates { log: vec!["b".into()], dropped: 2, progress, checkpoint: Some(b"c".to_vec()) };
        let action = actions::touch(updates, 7);
        let call = LeaseCall { job: JobId(1), lease: LeaseId(2), action, children: Vec::new() };
        assert_eq!(
            serde_json::to_value(to_lease_item(call, &mut LiveOutputCollector::default())).expect("items encode"),
            json!({ "job": 1, "lease": 2, "do": "touch", "log_seq": 7, "progress": { "fraction": 0.5, "text": "half" },
                    "checkpoint": "c",
                    "log": [{ "type": "message", "text": "... 2 lines dropped ..." }, { "type": "message", "text": "b" }] })
        );
    }

    #[test]
    fn rejection_identifies_faulty_field() {
        let error = ErrorBody::new("invalid", "because").with("field", "items[1].log");
        let result = LeaseResult { error: Some(error), ..LeaseResult::default() };
        assert_eq!(to_lease_result(&result).map_err(|rejection| rejection.item_index()), Err(Some(1)));
    }
}

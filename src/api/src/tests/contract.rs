//! Compares the schemas of requests in the served document with the types that read them.

use std::collections::BTreeSet;

use serde::de::DeserializeOwned;
use serde_json::Value;

use crate::{
    AddMember, ArchiveRequest, Backoff, BulkRequest, BuryRequest, CODES, CancelRequest, ClaimRequest, DrainRequest,
    EditLimitRequest, FreeSpec, InitCluster, LeaseItem, LeasesRequest, LogEntry, NeedsSpec, Nothing, OpSpec,
    PauseRequest, PolicyRequest, PoolRequest, PriorityRequest, ScheduleRequest, Spec, SubmitRequest, Transfer,
    WorkerRef, WorkerRequest,
};

fn schema(name: &str) -> Value {
    let document: Value = serde_json::from_str(include_str!("../../openapi.json")).expect("JSON");
    document["components"]["schemas"][name].clone()
}

fn described(name: &str) -> BTreeSet<String> {
    schema(name)["properties"].as_object().expect(name).keys().cloned().collect()
}

/// Returns the fields that a request accepts, as listed in serde's error for an unknown field.
fn read<T: DeserializeOwned>() -> BTreeSet<String> {
    let refused = serde_json::from_str::<T>(r#"{"no such field": 1}"#).err().expect("it refuses unknown fields");
    let message = refused.to_string();
    let names = message.split('`').skip(1).step_by(2);
    names.skip(1).map(str::to_owned).collect()
}

#[test]
fn request_fields_match_openapi() {
    for (name, known) in [
        ("Spec", read::<Spec>()),
        ("Op", read::<OpSpec>()),
        ("Needs", read::<NeedsSpec>()),
        ("Backoff", read::<Backoff>()),
        ("Batch", read::<crate::messages::submit::DecodedBatch<Spec>>()),
        ("Cancel", read::<CancelRequest>()),
        ("Bury", read::<BuryRequest>()),
        ("Rerun", read::<crate::RerunRequest>()),
        ("RerunJobs", read::<crate::RerunJobsRequest>()),
        ("Evict", read::<crate::EvictRequest>()),
        ("DelayLimit", read::<crate::DelayLimit>()),
        ("SetPriority", read::<PriorityRequest>()),
        ("Nothing", read::<Nothing>()),
        ("Archive", read::<ArchiveRequest>()),
        ("Claim", read::<ClaimRequest>()),
        ("Claimer", read::<WorkerRef>()),
        ("Free", read::<FreeSpec>()),
        ("Leases", read::<LeasesRequest>()),
        ("LeaseItem", read::<LeaseItem>()),
        ("LogEntry", read::<LogEntry>()),
        ("WorkerEntry", read::<WorkerRequest>()),
        ("SetDrain", read::<DrainRequest>()),
        ("SetPool", read::<PoolRequest>()),
        ("SetQueue", read::<PauseRequest>()),
        ("SetLimit", read::<EditLimitRequest>()),
        ("Policy", read::<PolicyRequest>()),
        ("ScheduleEntry", read::<ScheduleRequest>()),
        ("Init", read::<InitCluster>()),
        ("NewMember", read::<AddMember>()),
        ("Transfer", read::<Transfer>()),
    ] {
        assert_eq!(described(name), known, "{name}");
    }
    // Adding a field would break programs that list all fields of this type.
    let only_in_json = &described("Batch") ^ &read::<SubmitRequest>();
    assert_eq!(Vec::from_iter(only_in_json), ["earlier", "on_conflict"]);
}

/// An action's fields can appear at the top level of a bulk request.
#[test]
fn bulk_request_has_the_fields_of_its_actions() {
    let verbs = [read::<CancelRequest>(), read::<BuryRequest>(), read::<PriorityRequest>()].into_iter().flatten();
    let verbs: BTreeSet<String> = verbs.collect();
    assert_eq!(described("Bulk"), read::<BulkRequest>().union(&verbs).cloned().collect());
    assert_eq!(described("Verb"), verbs.into_iter().chain(["verb".to_owned()]).collect());
}

#[test]
fn edit_request_has_spec_fields() {
    let of_submission = ["as", "environment", "on_conflict", "unique_until"];
    let kept = described("Spec").into_iter().filter(|field| !of_submission.contains(&field.as_str()));
    assert_eq!(described("Edit"), kept.chain(["version".to_owned()]).collect());
    assert_eq!((described("EditNeeds"), described("EditBackoff")), (described("Needs"), described("Backoff")));
}

#[test]
fn error_codes_are_documented() {
    let known: BTreeSet<&str> = CODES.iter().map(|(code, _)| *code).collect();
    let body = schema("ErrorBody");
    let codes = body["properties"]["code"]["x-extensible-enum"].as_array().expect("a list");
    assert_eq!(codes.iter().filter_map(Value::as_str).collect::<BTreeSet<_>>(), known);
}

#[test]
fn openapi_lists_exactly_the_endpoints() {
    let document: Value = serde_json::from_str(crate::endpoints::OPENAPI).expect("JSON");
    let mut documented = BTreeSet::new();
    for (path, methods) in document["paths"].as_object().expect("paths") {
        documented.extend(methods.as_object().expect("methods").keys().map(|method| (method.to_uppercase(), &**path)));
    }
    let routes = crate::endpoints::ROUTES.iter().map(|route| (route.method.as_str().to_owned(), route.path));
    assert_eq!(documented, routes.collect());
}

#[test]
fn every_job_field_is_documented() {
    let described = described("Job");
    for field in crate::Field::ALL {
        assert!(described.contains(field.name()), "{}", field.name());
    }
}

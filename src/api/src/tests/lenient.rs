//! Tests the decoding of requests that other programs serialize in unusual ways.

use std::sync::Arc;

use raftq_types::{
    command::LeaseAction,
    ids::WallMs,
    job::{self, Payload, StartTime},
    refusal::Refusal,
};
use serde_json::Value;

use crate::{decode_leases, decode_submission};

fn spec(text: &str) -> job::Spec {
    let submission = decode_submission(text.as_bytes(), "me").unwrap_or_else(|refusal| panic!("{text}: {refusal}"));
    let spec = submission.jobs.into_iter().next().unwrap().unwrap_or_else(|refusal| panic!("{text}: {refusal}"));
    Arc::unwrap_or_clone(spec)
}

fn refused(text: &str) -> String {
    let submission = decode_submission(text.as_bytes(), "me");
    let refusal = submission.and_then(|submission| submission.jobs.into_iter().next().unwrap());
    refusal.expect_err(text).to_string()
}

#[test]
fn integers_are_accepted_in_any_notation() {
    let written = |two: &str, thousand: &str| {
        format!(
            r#"{{"argv": ["a"], "retries": {two}, "priority": {two}, "lease_ms": {thousand}, "needs": {{"ram_mb": {thousand}, "cores": {two}}},
                "backoff": {{"base_ms": {thousand}}}, "max_ram_mb": {thousand}, "depends": [[{two}, ["success"]]], "meta": {{"a": 2.0}}}}"#
        )
    };
    let plain = spec(&written("2", "1000"));

    for (two, thousand) in [("2.0", "1000.0"), ("2e0", "1e3"), ("0.2e1", "1.0E+3")] {
        assert_eq!(spec(&written(two, thousand)), plain, "{two} {thousand}");
        let batch = format!(r#"{{"jobs": [{}]}}"#, written(two, thousand));
        let batch = decode_submission(batch.as_bytes(), "me").unwrap();
        assert_eq!(batch.jobs[0].as_deref(), Ok(&plain));
    }

    assert!(refused(r#"{"argv": ["a"], "retries": 2.5}"#).starts_with("retries: expected an integer"));
    // The error points to the unknown field, not to the number in unusual notation.
    assert!(refused(r#"{"argv": ["a"], "retries": 2.0, "colour": 1}"#).starts_with("colour: "));
}

/// Workers of the first release accept an integer only if it is written as one.
#[test]
fn args_are_stored_in_portable_notation() {
    let args = |text: &str| match &spec(text).ops[0].payload {
        Payload::Args(args) => args.0.to_string(),
        other => panic!("{other:?}"),
    };
    assert_eq!(
        args(r#"{"kind": "exec", "args": {"argv": ["a"], "max_ram_mb": 1e3, "cwd": null}}"#),
        r#"{"argv":["a"],"max_ram_mb":1000}"#
    );
    assert_eq!(args(r#"{"kind": "exec", "args": {"argv":  ["a"]}}"#), r#"{"argv":  ["a"]}"#);
    assert_eq!(args(r#"{"kind": "x", "args": {"max_ram_mb": 1e3}}"#), r#"{"max_ram_mb": 1e3}"#);
}

/// Returns the field names of a schema in the OpenAPI specification.
fn fields(schema: &str) -> Vec<String> {
    let document: Value = serde_json::from_str(crate::endpoints::OPENAPI).unwrap();
    let properties = document["components"]["schemas"][schema]["properties"].as_object().expect("they are described");
    properties.keys().cloned().collect()
}

#[test]
fn null_in_submission_is_treated_as_absent() {
    let plain = spec(r#"{"argv": ["a"]}"#);
    for field in fields("Spec").iter().filter(|field| *field != "argv") {
        assert_eq!(spec(&format!(r#"{{"argv": ["a"], "{field}": null}}"#)), plain, "{field}");
    }
    let plain = spec(r#"{"ops": [{"kind": "x"}]}"#);
    for field in fields("Op").iter().filter(|field| *field != "kind") {
        assert_eq!(spec(&format!(r#"{{"ops": [{{"kind": "x", "{field}": null}}]}}"#)), plain, "{field}");
    }
    let plain = spec(r#"{"sleep": 1, "needs": {}}"#);
    for field in fields("Needs") {
        assert_eq!(spec(&format!(r#"{{"sleep": 1, "needs": {{"{field}": null}}}}"#)), plain, "{field}");
    }
}

#[test]
fn ten_digit_timestamp_is_parsed_as_seconds() {
    let when = |at: &str| spec(&format!(r#"{{"sleep": 1, "run_at_ms": {at}}}"#)).when;
    for at in ["1795284000", "1795284000000", "1795284000.0"] {
        assert_eq!(when(at), StartTime::RunAt(WallMs(1_795_284_000_000)), "{at}");
    }
    assert_eq!(when("0"), StartTime::RunAt(WallMs(0)));
    assert_eq!(when("7"), StartTime::RunAt(WallMs(7)));
    assert!(refused(r#"{"sleep": 1, "delay_ms": 1795284000000}"#).contains("use run_at_ms"));
    // The delay is three weeks, not a point in time.
    assert_eq!(spec(r#"{"sleep": 1, "delay_ms": 1795284000}"#).when, StartTime::Delay(1_795_284_000));
}

#[test]
fn limit_errors_use_field_units() {
    assert_eq!(refused(r#"{"sleep": 1, "needs": {"cores": 9999}}"#), "needs.cores: must be from 0 to 4096");
}

#[test]
fn misspelled_name_gets_a_suggestion() {
    for (text, expected) in [
        (r#"{"argv": ["a"], "run_at": 5}"#, "run_at: there is no such field; did you mean `run_at_ms`?"),
        (r#"{"command": "ls"}"#, "command: there is no such field; did you mean `argv` or `shell`?"),
        (r#"{"cmd": "ls"}"#, "cmd: there is no such field; did you mean `argv` or `shell`?"),
        (r#"{"shell": "ls", "timeout": 5}"#, "timeout: there is no such field; did you mean `timeout_s`?"),
        (r#"{"sleep": 1, "needs": {"ram": 5}}"#, "needs.ram: there is no such field; did you mean `ram_mb`?"),
        (r#"{"sleep": 1, "colour": 5}"#, "colour: there is no such field; /v1/openapi.json lists the valid fields"),
    ] {
        assert_eq!(refused(text), expected);
    }
}

/// Returns the valid actions and the positions of the rejected items.
fn actions(items: &str) -> Result<(Vec<LeaseAction>, Vec<usize>), Refusal> {
    let (right, wrong) = decode_leases(format!(r#"{{"items": [{items}]}}"#).as_bytes())?.apart()?;
    Ok((right.into_iter().map(|item| item.action).collect(), wrong.into_keys().collect()))
}

#[test]
fn success_with_empty_job_list_records_it_in_result() {
    for (fields, expected) in [
        (r#""jobs": []"#, Some(r#"{"jobs":[]}"#)),
        (r#""jobs": [], "result": {"a": 1.0}"#, Some(r#"{"a":1.0,"jobs":[]}"#)),
        (r#""jobs": [], "result": 7"#, Some(r#"{"jobs":[],"result":7}"#)),
        (r#""jobs": [], "result": null"#, Some(r#"{"jobs":[]}"#)),
        (r#""jobs": null"#, None),
        (r#""result": {"jobs": 5}"#, Some(r#"{"jobs": 5}"#)),
        (r#""jobs": [{"sleep": 1}]"#, None),
    ] {
        let finish = format!(r#"{{"job": 1, "lease": 2, "do": "finish", "outcome": "success", {fields}}}"#);
        match &actions(&finish).expect(fields).0[..] {
            [LeaseAction::Success { result, .. }] => {
                assert_eq!(result.as_ref().map(|result| &*result.0), expected, "{fields}");
            }
            other => panic!("{fields}: {other:?}"),
        }
    }
}

#[test]
fn failure_with_only_exit_code_is_accepted() {
    let finish = |code: i32| {
        actions(&format!(r#"{{"job": 1, "lease": 2, "do": "finish", "outcome": "failure", "exit_code": {code}}}"#))
    };
    let (failed, _) = finish(3).expect("a code that is not 0 says enough");
    assert!(matches!(&failed[..], [LeaseAction::Failure { fail_reason, .. }] if &**fail_reason == "exit_nonzero"));
    assert!(finish(0).is_err());
}

#[test]
fn invalid_item_is_rejected_individually() {
    let right = r#"{"job": 1, "lease": 2, "do": "start"}"#;
    for wrong in [r#"{"job": 1, "lease": 2, "do": "leap"}"#, r#"{"job": "x", "lease": 2, "do": "start"}"#, "7"] {
        let (taken, refused) = actions(&format!("{right}, {wrong}, {right}")).expect("two are right");
        assert_eq!(taken.len(), 2, "{wrong}");
        assert_eq!(refused, vec![1], "{wrong}");
        assert!(actions(&format!("{wrong}, {wrong}")).is_err(), "{wrong}");
    }
    let refusal = actions(r#"{"job": 1, "lease": 2, "do": "start", "colour": 1}"#).expect_err("the only one");
    assert!(refusal.to_string().starts_with("items[0].colour: "), "{refusal}");
}

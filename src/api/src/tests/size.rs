//! Tests that a request's log entry is never much larger than the request.

use proptest::prelude::*;
use raftq_types::{codec, limits};

use crate::{decode_leases, decode_submission};

const USER: &str = "somebody-with-a-long-name@a-long-domain-of-some-large-institute.example.org";

/// A body has at most 16 MiB and 10,000 jobs, so this bound stays within 48 MiB, the limit for a log entry.
fn most(body: usize, jobs: usize) -> usize {
    body / 2 * 5 + jobs * 800
}

fn encoded(body: &str) -> usize {
    let submission = decode_submission(body.as_bytes(), USER).expect("it is accepted");
    codec::encode_part(&submission.into_command()).len()
}

/// Short inputs that expand when stored, and invalid inputs, whose errors are stored.
const OPS: [&str; 9] = [
    r#"{"sleep":0}"#,
    r#"{"sleep":1e9}"#,
    r#"{"kind":"x"}"#,
    r#"{"body":""}"#,
    r#"{"argv":["a"]}"#,
    r#"{"argv":["a"],"depends":[[-1]]}"#,
    r#"{"kind":"x","args":"\u0001\u0001\u0001"}"#,
    r#"{"kind":"exec","args":{"argv":["a"],"max_ram_mb":1.0}}"#,
    "0",
];

fn job() -> impl Strategy<Value = String> {
    let op = || prop::sample::select(&OPS[..]);
    prop_oneof![
        op().prop_map(str::to_owned),
        (op(), 1..=limits::OPS_MAX).prop_map(|(op, ops)| format!(r#"{{"ops":[{}]}}"#, vec![op; ops].join(","))),
        "[\"\\\\\u{7f}a\u{e9}]{1,9}".prop_map(|text| format!(r#"{{"sleep":0,"retries":{text:?}}}"#)),
        (0..4_000_usize).prop_map(|long| format!(r#"{{"sleep":0,"retries":"{}"}}"#, "\u{7f}".repeat(long))),
        (0..4_000_usize).prop_map(|long| format!(r#"{{"sleep":0,"{}":1}}"#, "\u{7f}".repeat(long))),
        (0..4_000_usize).prop_map(|long| format!(r#"{{"sleep":0,"limits":["a:{}"]}}"#, "b".repeat(long))),
    ]
}

proptest! {
    #[test]
    fn submission_stays_small_in_the_log(job in job(), jobs in 1..50_usize) {
        let body = format!(r#"{{"jobs":[{}]}}"#, vec![job; jobs].join(","));
        if let Ok(submission) = decode_submission(body.as_bytes(), USER) {
            let encoded = codec::encode_part(&submission.into_command()).len();
            prop_assert!(encoded <= most(body.len(), jobs), "{encoded} bytes of {}", body.len());
        }
    }
}

fn list(member: &str, count: usize) -> String {
    vec![member; count].join(",")
}

#[test]
fn oversized_list_is_rejected_during_decoding() {
    const MOST: usize = limits::JOBS_PER_REQUEST_MAX;
    for job in ["0", "{}", r#"{"sleep":0}"#] {
        for around in [("{\"jobs\":[", "]}"), ("{\"atomic\":true,\"jobs\":[", "]}")] {
            let body = |jobs| format!("{}{}{}", around.0, list(job, jobs), around.1);
            let refusal = decode_submission(body(MOST + 1).as_bytes(), "me").expect_err("too many");
            assert_eq!(refusal.to_string(), "jobs: at most 10000 are allowed");
            assert_eq!(decode_submission(body(MOST).as_bytes(), "me").unwrap().jobs.len(), MOST);
        }
    }

    let finish = |jobs| {
        let jobs = list("{}", jobs);
        format!(r#"{{"items":[{{"job":1,"lease":1,"do":"finish","outcome":"success","jobs":[{jobs}]}}]}}"#)
    };
    let refusal = decode_leases(finish(MOST + 1).as_bytes()).expect_err("too many").to_string();
    assert_eq!(refusal, "items[0].jobs: at most 10000 are allowed");
    assert!(decode_leases(finish(MOST).as_bytes()).is_ok());

    let items = format!(r#"{{"items":[{}]}}"#, list(r#"{"job":1,"lease":1,"do":"touch"}"#, MOST + 1));
    let refusal = decode_leases(items.as_bytes()).expect_err("too many").to_string();
    assert_eq!(refusal, "items: at most 10000 are allowed");
    let wrong = format!(r#"{{"items":[{}]}}"#, list("0", MOST + 1));
    assert!(decode_leases(wrong.as_bytes()).is_err(), "not one refusal for each");
}

#[test]
fn error_message_truncates_long_input() {
    let long = "\u{7f}".repeat(1 << 20);
    for field in [format!(r#""retries":"{long}""#), format!(r#""limits":["{long}:x"]"#), format!(r#""{long}":1"#)] {
        let body = format!(r#"{{"jobs":[{{"sleep":0,{field}}}]}}"#);
        let submission = decode_submission(body.as_bytes(), "me").unwrap();
        let refusal = submission.jobs[0].as_ref().expect_err("it is wrong").to_string();
        assert!(refusal.len() < 3_000, "{} bytes", refusal.len());
    }
}

#[test]
fn cycle_in_request_is_rejected_and_lists_ten_jobs() {
    let mut jobs = vec![r#"{"sleep":0,"depends":[[-1]]}"#; 3_000];
    jobs[0] = r#"{"sleep":0,"depends":[["@last"]]}"#;
    jobs[2_000] = r#"{"sleep":0,"as":"last","depends":[[-1]]}"#;
    let body = |jobs: &[&str]| format!(r#"{{"jobs":[{}]}}"#, jobs.join(","));

    let submission = decode_submission(body(&jobs).as_bytes(), "me").unwrap();
    let error_of = |at: usize| submission.jobs[at].as_ref().expect_err("it can't run").to_string();

    assert!(error_of(7).starts_with("depends: dependency cycle: job 1 of the batch waits for @last waits for"));
    assert!(error_of(7).ends_with("waits for job 1993 of the batch, and so on with 1991 more"), "{}", error_of(7));
    assert_eq!(error_of(2_001), "depends: it depends on job 2001 of the batch, which was rejected");
    assert!(encoded(&body(&jobs)) < 2 << 20);

    jobs[0] = r#"{"sleep":0}"#;
    let submission = decode_submission(body(&jobs).as_bytes(), "me").unwrap();
    assert!(submission.jobs.iter().all(Result::is_ok), "a chain is no circle");
}

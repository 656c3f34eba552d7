//! Tests that JSON, `--set` and numbers are parsed as users intend, and that errors refer to the user's own input.

use std::fs;

use serde_json::{Value, json};

use crate::harness::{Call, Cluster, Process, Session, raftq_ok};

const DIGITS: &str = "123456789012345678901234567890";

fn printed(cluster: &Cluster, arguments: &[&str]) -> String {
    raftq_ok(cluster, arguments).stdout.trim().to_owned()
}

#[test]
fn user_json_numbers_preserve_all_digits() {
    let cluster = Cluster::builder().nodes(1).pool_size(1).start();
    let meta = format!(r#"{{"build":{DIGITS}}}"#);
    let id = printed(&cluster, &["submit", "-q", "hold", "--kind", "x", "--args", "{}", "--meta", &meta]);
    printed(&cluster, &["edit", &id, "--set", &format!(r#"args={{"b":{DIGITS},"c":0.10}}"#)]);

    // A complete job repeats its arguments in the title.
    let complete = ["show", &id, "--json"];
    let list = ["list", &id, "--json", "-o", "meta,ops"];
    for (arguments, count) in [(&complete[..], 3), (&["show", &id], 2), (&list, 2)] {
        let shown = printed(&cluster, arguments);
        assert_eq!(shown.matches(DIGITS).count(), count, "{arguments:?}: {shown}");
        assert!(shown.contains(r#""c":0.10"#), "{arguments:?}: {shown}");
    }

    let args = format!(r#"{{"b":{DIGITS}}}"#);
    let define = ["schedule", "add", "s", "--every", "1h", "-q", "hold", "--kind", "x", "--args", &args];
    printed(&cluster, &define);
    for arguments in [&["schedule", "show", "s"][..], &["schedule", "show", "s", "--json"]] {
        assert!(printed(&cluster, arguments).contains(&args), "{arguments:?}");
    }
}

#[test]
fn edit_with_set_converts_value_to_field_type() {
    let cluster = Cluster::of_one();
    let id = printed(&cluster, &["submit", "-q", "hold", "--", "true"]);

    let set =
        ["edit", &id, "--set", "name=2026", "--set", "env.PORT=8080", "--set", "groups=night", "--set", "retries=2"];
    printed(&cluster, &set);

    let job = Session::new(&cluster, "q").job(id.parse().unwrap());
    assert_eq!(job["name"], "2026");
    assert_eq!(job["groups"], json!(["night"]));
    assert_eq!(job["retries"], 2);
    assert_eq!(job["ops"][0]["args"]["env"], json!({ "PORT": "8080" }));
}

#[test]
fn run_at_in_seconds_is_converted_to_milliseconds() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let soon = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() + 3600;

    let typed = printed(&cluster, &["submit", "--run-at", &soon.to_string(), "--", "true"]).parse().unwrap();
    let sent = session.submit(&json!({ "queue": "q", "sleep": 1, "run_at_ms": soon }));

    for id in [typed, sent] {
        let job = session.job(id);
        assert_eq!(job["status"], "delayed", "{job}");
        assert_eq!(job["ready_at"], json!(soon * 1000), "{job}");
    }

    assert_eq!(session.status(session.submit(&json!({ "queue": "q", "sleep": 1, "run_at_ms": 0 }))), "queued");
}

#[test]
fn errors_refer_to_flags_and_values_as_typed() {
    let cluster = Cluster::of_one();
    for (arguments, code, expected) in [
        (&["submit", "--cores", "9999", "--", "true"][..], 2, "--cores: must be from 0 to 4096"),
        (&["submit", "--delay", "4000d", "--", "true"], 2, "--delay: must be from 0 to 3660d"),
        (&["submit", "--time-limit", "4000d", "--", "true"], 2, "--time-limit: must be from 1ms to 3660d"),
        (&["submit", "--ram", "99T", "--", "true"], 2, "--ram: must be from 0 to 64T"),
        (&["policy", "--delete-after", "4000d"], 2, "--delete-after: must be from 0 to 3660d"),
        (&["list", "-o", "bogus"], 2, ", error"),
        (&["list", "-o", "prority"], 2, "did you mean `priority`?"),
        (&["list", "1000"], 1, "there is no job 1000"),
    ] {
        let (ended, stderr) = Process::stderr(&cluster, arguments);
        assert_eq!(ended, Some(code), "{arguments:?}: {stderr}");
        assert!(stderr.contains(expected), "{arguments:?}: {stderr}");
    }
    printed(&cluster, &["list", "--similar", "1", "-o", "+similar"]);
}

#[test]
fn invalid_lease_item_does_not_fail_the_batch() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let ids = [session.submit(&session.task(1)), session.submit(&session.task(1))];
    let claim = json!({ "worker": { "id": "w" }, "queues": [session.queue], "max": 2.0, "start": true, "kinds": null });
    let claimed = session.post("/v1/claim", &claim).ok();

    let lease = |at: usize| claimed["jobs"][at]["lease"].clone();
    let finish =
        |at: usize| json!({ "job": ids[at], "lease": lease(at), "do": "finish", "outcome": "success", "jobs": [] });
    let invalid_item = json!({ "job": ids[1], "lease": lease(1), "do": "touch", "colour": 1 });
    let response = session.call(Call::post("/v1/leases", &json!({ "items": [invalid_item, finish(0)] }))).ok();

    assert_eq!(response["results"][0]["error"]["code"], "invalid");
    assert_eq!(response["results"][1]["ok"], true);
    assert_eq!(session.job(ids[0])["ops"][0]["result"], json!({ "jobs": [] }));
    assert_eq!(session.status(ids[1]), "running");
}

#[test]
fn start_with_utf16_config_succeeds() {
    let cluster = Cluster::builder().nodes(1).configure();
    let node = cluster.node(1);
    let text = fs::read_to_string(node.config_path()).unwrap();
    let utf16: Vec<u8> = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    fs::write(node.config_path(), utf16).unwrap();

    cluster.start_all();
    cluster.settle();

    assert!(!matches!(cluster.status(node)["cluster"], Value::Null));
}

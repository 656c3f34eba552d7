//! States as the server selects and counts them, failure groups, titles, graphs and bulk edits.

use std::collections::{BTreeMap, BTreeSet};

use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde_json::{Value, json};

use crate::harness::{Call, Cluster, Grant, HttpResponse, Session, bash_ok, tokens::create_admin_token};

const STATES: [&str; 8] = ["waiting", "scheduled", "retrying", "running", "succeeded", "failed", "on_hold", "canceled"];
const QUEUES: [&str; 2] = ["mail", "reports"];
const DAY_MS: u64 = 86_400_000;

/// The ways into each state: the state, fields of the spec, and the actions that follow the submission.
fn paths() -> Vec<(&'static str, Value, &'static str)> {
    let retried = json!({"retries": 1, "backoff": {"base_ms": DAY_MS, "cap_ms": DAY_MS}});
    vec![
        ("waiting", json!({}), ""),
        ("waiting", json!({"depends": [[1, ["success"]]]}), ""),
        ("waiting", retried.clone(), "start fail retry"),
        ("scheduled", json!({"delay_ms": DAY_MS}), ""),
        ("scheduled", json!({}), "start snooze"),
        ("retrying", retried.clone(), "start fail"),
        ("running", json!({}), "reserve"),
        ("running", json!({}), "start"),
        ("running", json!({}), "start kill"),
        ("succeeded", json!({}), "start succeed"),
        ("succeeded", json!({}), "start succeed archive"),
        ("failed", json!({}), "start fail"),
        ("failed", json!({"on_failure": "error"}), "start fail"),
        ("failed", json!({"on_failure": "error"}), "start fail archive"),
        ("on_hold", json!({"delay_ms": DAY_MS}), "hold"),
        ("on_hold", json!({}), "start fail hold"),
        ("on_hold", retried, "start fail hold"),
        ("canceled", json!({}), "cancel"),
        ("canceled", json!({}), "cancel archive"),
    ]
}

/// A client of a cluster, with or without a token.
struct User<'a> {
    session: &'a Session<'a>,
    token: Option<String>,
}

impl User<'_> {
    fn call(&self, call: Call) -> HttpResponse {
        match &self.token {
            Some(token) => self.session.call(call.header("authorization", format!("Bearer {token}"))),
            None => self.session.call(call),
        }
    }

    fn get(&self, path: &str) -> Value {
        self.call(Call::get(path)).ok()
    }

    fn post(&self, path: &str, body: &Value) -> Value {
        self.call(Call::post(path, body)).ok()
    }

    /// Lists the IDs of a selection in small pages.
    fn list(&self, select: &Value) -> Vec<u64> {
        let mut ids = Vec::new();
        let mut after = String::new();
        loop {
            let page = self.get(&format!("/v1/jobs?limit=3&fields=id&{}{after}", query(select)));
            ids.extend(numbers(&page["jobs"], "id"));
            let Some(next) = page["next"].as_str() else { return ids };
            after = format!("&after={next}");
        }
    }

    /// Submits a job and takes it through these actions.
    fn create(&self, base: Value, more: &Value, actions: &str) -> u64 {
        let spec = extended(extended(json!({"kind": "task", "lease_ms": DAY_MS}), &base), more);
        let id = self.post("/v1/jobs", &spec)["results"][0]["id"].as_u64().expect("an ID");

        let mut grant = None;
        for action in actions.split_whitespace() {
            let (verb, fields) = match action {
                "reserve" | "start" => {
                    let claim = json!({"worker": {"id": "tester"}, "ids": [id], "start": action == "start"});
                    grant = Some(Grant::read(&self.post("/v1/claim", &claim)["jobs"][0]));
                    continue;
                }
                "succeed" => ("finish", json!({"outcome": "success"})),
                "fail" => {
                    let stdout = format!("starting\n{}\n", spec["comment"].as_str().unwrap_or("503 from mail"));
                    ("finish", json!({"outcome": "failure", "fail_reason": "exit_nonzero", "stdout": stdout}))
                }
                "snooze" => ("release", json!({"delay_ms": DAY_MS})),
                "kill" => ("cancel", json!({"kill": true})),
                verb => (verb, json!({})),
            };

            if let "finish" | "release" = verb {
                let item = grant.take().expect("a lease").item(verb, fields);
                assert_eq!(self.post("/v1/leases", &json!({"items": [item]}))["results"][0]["ok"], true, "{item}");
            } else {
                self.post(&format!("/v1/jobs/{id}/{verb}"), &fields);
            }
        }
        id
    }
}

fn extended(mut base: Value, more: &Value) -> Value {
    base.as_object_mut().expect("an object").extend(more.as_object().expect("an object").clone());
    base
}

fn query(select: &Value) -> String {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    let encode = |text: String| text.bytes().map(|byte| format!("%{byte:02X}")).collect::<Vec<_>>().concat();
    let fields = select.as_object().expect("an object").iter();
    fields.map(|(name, value)| format!("{name}={}", encode(text(value)))).collect::<Vec<_>>().join("&")
}

fn numbers(list: &Value, field: &str) -> Vec<u64> {
    list.as_array().expect("a list").iter().map(|item| item[field].as_u64().expect("a number")).collect()
}

/// Starts a cluster that requires tokens, and returns an administrator's token and one that is limited to `mail`.
fn start_with_tokens() -> (Cluster, [String; 2]) {
    let cluster = Cluster::of_one();
    create_admin_token(&cluster, cluster.node(1));
    let run = |line: &str| bash_ok(&cluster, line).trim().to_owned();
    run("raftq --token-file ops auth require --same-user");
    let tokens = [run("cat ops"), run("raftq --token-file ops token create mailer --role operate --queue mail")];
    (cluster, tokens)
}

#[test]
fn count_list_and_dry_run_of_each_state_select_the_same_jobs() {
    let (cluster, tokens) = start_with_tokens();
    let session = Session::new(&cluster, "unused");
    let [admin, mailer] = tokens.map(|token| User { session: &session, token: Some(token) });
    let seed = rand::random();
    println!("seed {seed}");
    let mut random = StdRng::seed_from_u64(seed);
    let paths = paths();

    let mut jobs = BTreeMap::new();
    for index in 0..paths.len() * 3 {
        // Each path occurs in both queues, and further paths are random.
        let (state, spec, actions) =
            &paths[if index < paths.len() * 2 { index / 2 } else { random.random_range(0..paths.len()) }];
        let queue = QUEUES[index % 2];
        let tenant = ["acme", "zeta"][random.random_range(0..2)];
        let base = json!({"queue": queue, "tenant": tenant, "groups": ["all"], "name": "job"});
        jobs.insert(admin.create(base, spec, actions), (*state, queue, tenant, actions.ends_with("archive")));
    }

    for (user, queues) in [(&admin, &QUEUES[..]), (&mailer, &QUEUES[..1])] {
        let stats = user.get("/v1/stats");
        let listed = user.get("/v1/queues");
        let group = user.get("/v1/groups/all");
        for state in STATES {
            let check = |more: Value| {
                let select = extended(json!({"state": state}), &more);
                let allows = |field: &str, value: &str| select.get(field).is_none_or(|wanted| wanted == value);
                let selected = jobs.iter().filter(|(_, (job_state, queue, tenant, is_archived))| {
                    let is_listed = queues.contains(queue) && (!is_archived || select["archived"] == true);
                    *job_state == state && is_listed && allows("queue", queue) && allows("tenant", tenant)
                });
                let expected: Vec<u64> = selected.map(|(id, _)| *id).collect();

                assert_eq!(user.list(&select), expected, "{select}");
                let dry_run = user.post("/v1/jobs/bulk", &json!({"do": "cancel", "select": select, "dry_run": true}));
                assert_eq!(dry_run["matched"], json!(expected.len()), "{select}");
                assert_eq!(dry_run["next"], Value::Null, "{select}");
                expected
            };

            let all = check(json!({}));
            assert_eq!(stats["states"][state], all.len(), "{state} in {stats}");
            assert_eq!(user.list(&json!({"filter": format!("state = {state}")})), all);
            assert!(user.list(&json!({"state": state, "order": "newest"})).iter().rev().eq(&all), "{state}");
            for queue in QUEUES {
                let view = listed["queues"].as_array().unwrap().iter().find(|view| view["name"] == queue);
                let count = view.map_or(&json!(0), |view| &view["states"][state]).clone();
                assert_eq!(count, check(json!({"queue": queue})).len(), "{state} in {listed}");
            }
            assert_eq!(group["states"][state], check(json!({"group": "all@ops", "archived": true})).len(), "{state}");
            check(json!({"name": "job", "tenant": "acme"}));
            check(json!({"tenant": "zeta", "archived": true}));
        }
    }

    let failed_or_held = admin.list(&json!({"state": "failed,on-hold"}));
    assert_eq!(admin.list(&json!({"status": "failed"})), failed_or_held);
    assert_eq!(admin.list(&json!({"status": "queued", "state": "failed"})), [0; 0]);

    for invalid in ["state=", "state=queued", "status=retrying", "index=5-1"] {
        admin.call(Call::get(&format!("/v1/jobs?{invalid}"))).assert_error(400, "invalid");
    }
}

#[test]
fn failures_group_by_standard_output_and_include_retrying_jobs_on_request() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "unused");
    let user = User { session: &session, token: None };
    let fail = |spec: Value| user.create(json!({"queue": "mail"}), &spec, "start fail");
    let blocker = fail(json!({}));
    user.create(json!({}), &json!({"depends": [[blocker, ["success"]]]}), "");
    let newer = fail(json!({}));
    let elsewhere = fail(json!({"queue": "reports"}));
    let other = fail(json!({"comment": "2 tests failed", "index": 20, "params": {"lr": "1e-3"}}));
    let retrying = fail(json!({"retries": 1, "backoff": {"base_ms": DAY_MS, "cap_ms": DAY_MS}}));

    let superseded = fail(json!({"comment": "fixed since", "groups": ["night"], "index": 7, "params": {"n": 1}}));
    let copy = user.post(&format!("/v1/jobs/{superseded}/rerun"), &json!({"set": {"kind": "fixed", "args": [1]}}));
    let copy = user.get(&format!("/v1/jobs/{}?fields=index,params,title,state", copy["id"]));
    assert_eq!(copy, json!({"index": 7, "params": {"n": 1}, "title": "fixed([1])", "state": "waiting"}));

    let report = |select: Value| {
        let groups = user.get(&format!("/v1/failures?{}", query(&select)))["groups"].as_array().unwrap().clone();
        let summarize = |group: &Value| {
            let ids = user.list(&group["select"]);
            assert_eq!(group["count"], ids.len(), "{group}");
            json!([group["state"], group["error_line"], group["example"], ids])
        };
        groups.iter().map(summarize).collect::<Vec<_>>()
    };
    let outage = |ids: &[u64]| json!(["failed", "503 from mail", blocker, ids]);
    let tests = json!(["failed", "2 tests failed", other, [other]]);
    let again = json!(["retrying", "503 from mail", retrying, [retrying]]);

    assert_eq!(report(json!({})), [outage(&[blocker, newer, elsewhere]), tests.clone()]);
    assert_eq!(report(json!({"retrying": true, "queue": "mail", "words": "503"})), [outage(&[blocker, newer]), again]);
    for select in [json!({"index": "10-50:10"}), json!({"filter": "params.lr < 0.01 or index = 0"})] {
        assert_eq!(report(select), std::slice::from_ref(&tests));
    }
    assert!(session.job(other)["run_ms"].is_u64(), "the worker reported no duration");
}

#[test]
fn graph_connects_finished_jobs_and_groups_within_the_token_scope() {
    let (cluster, tokens) = start_with_tokens();
    let session = Session::new(&cluster, "unused");
    let [admin, mailer] = tokens.map(|token| User { session: &session, token: Some(token) });
    let add = |spec: Value, actions: &str| admin.create(json!({"queue": "mail"}), &spec, actions);
    let root = add(json!({}), "start succeed archive");
    let member = json!({"groups": ["stage"], "depends": [[root, ["success"]]]});
    let left = add(member.clone(), "start succeed");
    let right = add(member, "start fail");
    let callback = add(json!({"depends": [["group:stage", ["success"]]]}), "");
    let hidden = add(json!({"queue": "reports", "depends": [[callback, []]]}), "");
    let beyond = add(json!({"depends": [[hidden, ["error"]]]}), "");
    add(json!({"groups": ["stage"]}), "");

    let graph = |user: &User, id: u64| {
        let graph = user.get(&format!("/v1/jobs/{id}/graph"));
        let edges = numbers(&graph["edges"], "from").into_iter().zip(numbers(&graph["edges"], "to"));
        (numbers(&graph["jobs"], "id"), edges.collect::<BTreeSet<_>>(), graph["truncated"] == true)
    };
    let edges =
        [(root, left), (root, right), (left, callback), (right, callback), (callback, hidden), (hidden, beyond)];
    for id in [root, left, callback, beyond] {
        assert_eq!(graph(&admin, id), (vec![root, left, right, callback, hidden, beyond], edges.into(), false));
    }
    assert_eq!(graph(&mailer, root), (vec![root, left, right, callback], edges[..4].iter().copied().collect(), false));
    mailer.call(Call::get(&format!("/v1/jobs/{hidden}/graph"))).assert_error(404, "not_found");

    admin.post("/v1/jobs", &json!({"jobs": vec![json!({"kind": "task", "groups": ["wide"]}); 200]}));
    let failed = add(json!({"groups": ["wide"]}), "start fail");
    let join = add(json!({"depends": [["group:wide", ["success"]]]}), "");
    let last = add(json!({"depends": [[join, []]]}), "");
    let (ids, edges, is_truncated) = graph(&admin, join);
    assert!(is_truncated, "{ids:?}");
    assert_eq!(ids.len(), 52, "{ids:?}");
    assert_eq!(edges.len(), 51, "{ids:?}");
    assert!(edges.contains(&(failed, join)), "{edges:?}");
    assert!(edges.contains(&(join, last)), "{edges:?}");
}

#[test]
fn bulk_edit_repeated_after_failover_changes_each_job_once() {
    let cluster = Cluster::start();
    let session = Session::new(&cluster, "before");
    let user = User { session: &session, token: None };
    let running = user.create(json!({"queue": "before"}), &json!({}), "start");
    let ids = session.submit_each(&vec![json!({"queue": "before", "kind": "task", "args": {"keep": 1}}); 300]);

    let body = r#"{"do": "edit", "set": {"queue": "after", "args": {"n": 123456789012345678901234567890}},
                   "select": {"queue": "before"}, "limit": 201}"#;
    let call = Call::post("/v1/jobs/bulk", &json!({})).raw(body.into());
    let call = session.client.keyed(call);
    let first = session.call(call.clone()).ok();
    assert_eq!(json!([first["changed"], first["refused"], first["refusals"][0]["id"]]), json!([200, 1, running]));

    cluster.kill_leader();
    assert_eq!(session.call(call).ok(), first);
    let edited = session.get("/v1/jobs?queue=after&limit=1000&fields=id,version,title").ok()["jobs"].clone();
    assert_eq!(numbers(&edited, "id"), ids[..200]);
    assert_eq!(edited[0]["title"], "task(keep=1, n=123456789012345678901234567890)");

    let edit =
        |set: Value, select: Value| session.post("/v1/jobs/bulk", &json!({"do": "edit", "set": set, "select": select}));
    let named = edit(json!({"queue": "after"}), json!({"ids": [ids[0], ids[299], 1_000_000]})).ok();
    let results = named["results"].as_array().unwrap().iter();
    let outcomes: Vec<_> = results.map(|result| json!([result["changed"], result["error"]["code"]])).collect();
    assert_eq!(outcomes, [json!([false, null]), json!([true, null]), json!([null, "not_found"])]);
    for invalid in [json!({"version": 1}), json!({"as": "name"}), json!([]), Value::Null] {
        edit(invalid, json!({})).assert_error(400, "invalid");
    }
}

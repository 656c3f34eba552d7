//! Tests of the workflow routes: paging, failover and permissions.

use serde_json::{Value, json};

use crate::harness::{
    Call, Cluster, Grant, HttpResponse, Session, bash, scenario,
    tokens::create_admin_token,
    workflows::{claim_with_outcomes, suspend_workflow},
};

fn items(page: &Value, list: &str) -> Vec<Value> {
    page[list].as_array().unwrap_or_else(|| panic!("no {list} in {page}")).clone()
}

#[test]
fn replay_with_ten_thousand_children_takes_at_most_twenty_requests() {
    let cluster = Cluster::of_one();
    let parents = Session::new(&cluster, "parents");
    let children = Session::new(&cluster, "children");
    let parent = parents.submit(&parents.task(1));
    let jobs = vec![children.task(1); 10_000];
    suspend_workflow(
        &parents,
        &claim_with_outcomes(&parents),
        &json!([{"name": "all", "type": "children", "jobs": jobs}]),
    );
    let last = parent + 10_000;
    for _ in 0..10 {
        let finish = |grant: &Grant| {
            if grant.job == last {
                grant.item("finish", json!({"outcome": "failure", "fail_reason": "exception"}))
            } else {
                grant.item("finish", json!({"outcome": "success", "result": grant.job}))
            }
        };
        let calls: Vec<Value> = children.claim_with(json!({"start": true, "max": 1000})).iter().map(finish).collect();
        children.post("/v1/leases", &json!({"items": calls})).ok();
    }

    let grant = claim_with_outcomes(&parents);
    let mut pages = vec![grant.raw["job"]["steps"].clone()];
    while let Some(after) = pages.last().and_then(|page| page["next"].as_str()) {
        let path = format!("/v1/jobs/{parent}/replay?lease={}&after={after}", grant.lease);
        pages.push(parents.get(&path).ok());
    }
    assert!((2..=20).contains(&pages.len()), "{} pages", pages.len());
    let results = pages.iter().flat_map(|page| items(page, "children")).map(|child| child["result"].as_u64());
    assert!(results.eq((parent + 1..last).map(Some).chain([None])), "the results are incomplete or out of order");

    let step = &parents.get(&format!("/v1/jobs/{parent}/steps/summary")).ok()["steps"][0];
    assert_eq!(step["counts"]["failed"], 1);
    assert_eq!(step["counts"]["succeeded"], 9999);
    assert_eq!(items(step, "children").len(), 20);
    assert_eq!(step["children"][0]["id"], json!(last));
}

#[test]
fn promise_13_steps_and_waits_survive_a_leader_kill() {
    scenario(|session| {
        let parent = session.submit(&session.task(1));
        let grant = claim_with_outcomes(session);
        let recorded =
            session.lease_ok(grant.item("record", json!({"steps": [{"name": "pay", "type": "run", "result": 1}]})));

        let waits = json!([
            {"name": "pay", "type": "run", "result": 2},
            {"name": "ship", "type": "children", "jobs": [session.task(1)]},
            {"name": "approval", "type": "signal"},
        ]);
        let suspend = grant.item("suspend", json!({"since": recorded["steps"]["version"], "steps": waits}));
        session.lease_ok(suspend.clone());
        // The leader is killed about here.
        session.lease_ok(suspend);
        assert_eq!(session.status(parent), "blocked");

        session.succeed(&session.take(), json!("shipped"));
        assert!(session.claim().is_none(), "the child was submitted once, and this worker cannot replay steps");
        session.post(&format!("/v1/jobs/{parent}/signals"), &json!({"name": "approval", "value": true})).ok();

        let replay = &claim_with_outcomes(session).raw["job"]["steps"];
        let results = [&replay["steps"][0], &replay["children"][0], &replay["steps"][2]].map(|entry| &entry["result"]);
        assert_eq!(results, [&json!(1), &json!("shipped"), &json!(true)], "{replay}");
    });
}

#[test]
fn promise_05_drain_accepts_only_the_children_of_steps() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "q");
    let parent = session.submit(&session.task(1));
    assert_eq!(bash(&cluster, "raftq drain on").code, 0);

    suspend_workflow(
        &session,
        &claim_with_outcomes(&session),
        &json!([{"name": "ship", "type": "children", "jobs": [session.task(1)]}]),
    );
    session.post("/v1/jobs", &session.task(1)).assert_error(503, "drained");

    session.succeed(&session.take(), json!(1));
    assert_eq!(claim_with_outcomes(&session).job, parent);
}

/// A user of a cluster that requires tokens.
struct User<'a> {
    cluster: &'a Cluster,
    secret: String,
}

impl<'a> User<'a> {
    /// Creates a token, and saves it in the file `name`.
    fn create(cluster: &'a Cluster, name: &str, flags: &str) -> Self {
        let created = bash(cluster, &format!("raftq --token-file ops token create {name} {flags} | tee {name}"));
        assert_eq!(created.code, 0, "{}", created.stderr);
        Self { cluster, secret: created.stdout.trim().to_owned() }
    }

    fn call(&self, call: Call) -> HttpResponse {
        self.cluster.client().call(call.header("authorization", format!("Bearer {}", self.secret)))
    }

    #[track_caller]
    fn submit(&self, spec: &Value) -> u64 {
        let response = self.call(Call::post("/v1/jobs", spec)).ok();
        response["results"][0]["id"].as_u64().unwrap_or_else(|| panic!("rejected: {response}"))
    }

    #[track_caller]
    fn take(&self, id: u64) -> Grant {
        let claim = json!({"worker": {"id": "tester"}, "ids": [id], "start": true, "step_outcomes": true});
        Grant::read(&self.call(Call::post("/v1/claim", &claim)).ok()["jobs"][0])
    }

    #[track_caller]
    fn lease(&self, item: &Value) -> Value {
        self.call(Call::post("/v1/leases", &json!({"items": [item]}))).ok()["results"][0].clone()
    }
}

fn start_with_tokens() -> Cluster {
    let cluster = Cluster::of_one();
    create_admin_token(&cluster, cluster.node(1));
    let required = bash(&cluster, "raftq --token-file ops auth require --same-user");
    assert_eq!(required.code, 0, "{}", required.stderr);
    cluster
}

#[test]
fn forced_user_of_a_token_applies_to_all_descendants_of_an_application_job() {
    let cluster = start_with_tokens();
    let submitter = User::create(&cluster, "etl", "--role submit,read --run-as etl");
    let worker = User::create(&cluster, "worker", "--role work");
    let parent = submitter.submit(&json!({"kind": "task"}));
    let step = json!({"name": "plan", "type": "children", "jobs": [{"kind": "task"}, {"shell": "id"}]});
    assert_eq!(worker.lease(&worker.take(parent).item("suspend", json!({"steps": [step]})))["ok"], true);
    let finish = json!({"outcome": "success", "jobs": [{"shell": "id", "run_as": "other"}]});
    assert_eq!(worker.lease(&worker.take(parent + 1).item("finish", finish))["ok"], true);

    for command in [parent + 2, parent + 3] {
        let job = submitter.call(Call::get(&format!("/v1/jobs/{command}"))).ok();
        assert_eq!(job["ops"][0]["args"]["run_as"], "etl", "{job}");
    }
}

#[test]
fn read_by_lease_requires_own_lease_and_shows_only_jobs_of_submitter() {
    let cluster = start_with_tokens();
    let [ann, bob] = ["ann", "bob"].map(|name| User::create(&cluster, name, "--role submit"));
    let [worker, other] = ["worker", "other"].map(|name| User::create(&cluster, name, "--role work"));
    let members = [(&ann, "mine"), (&bob, "secret")].map(|(user, result)| {
        let id = user.submit(&json!({"kind": "task", "groups": ["shared"]}));
        let finish = worker.take(id).item("finish", json!({"outcome": "success", "result": result}));
        assert_eq!(worker.lease(&finish)["ok"], true);
        id
    });
    let id = ann.submit(&json!({"kind": "task", "depends": [["group:shared", []]]}));
    let lease = worker.take(id).lease;

    for route in ["replay", "inputs"] {
        let read = |user: &User, lease: u64| user.call(Call::get(&format!("/v1/jobs/{id}/{route}?lease={lease}")));
        read(&worker, lease).ok();
        read(&worker, lease + 1).assert_error(409, "stale_lease");
        read(&other, lease).assert_error(409, "stale_lease");
        read(&ann, lease).assert_error(403, "forbidden");
    }

    for route in ["steps", "steps/summary", "dependencies"] {
        let read = |user: &User| user.call(Call::get(&format!("/v1/jobs/{id}/{route}")));
        read(&ann).ok();
        read(&bob).assert_error(404, "not_found");
        read(&worker).assert_error(403, "forbidden");
    }

    // A command can use the token of its submitter or of its worker.
    for (token, command) in [("worker", "inputs"), ("ann", "inputs"), ("ann", "results -g shared")] {
        let line = format!("RAFTQ_JOB_ID={id} RAFTQ_LEASE={lease} raftq --token-file {token} {command}");
        let output = bash(&cluster, &line);
        let result: Value =
            serde_json::from_str(&output.stdout).unwrap_or_else(|_| panic!("{line}: {}", output.stdout));
        assert_eq!(output.code, 0, "{line}");
        assert_eq!(result["id"], json!(members[0]), "{line}");
        assert_eq!(result["result"], "mine", "{line}");
    }
}

#[test]
fn workflow_of_another_user_rejects_signals_and_hides_jobs() {
    let cluster = start_with_tokens();
    let [ann, bob] = ["ann", "bob"].map(|name| User::create(&cluster, name, "--role submit"));
    let reader = User::create(&cluster, "reader", "--role read --queue default");
    let worker = User::create(&cluster, "worker", "--role work");
    bob.submit(&json!({"kind": "task", "unique": "taken"}));
    let id = ann.submit(&json!({"kind": "task"}));
    let grant = worker.take(id);
    let wait_for = |job: Value| {
        worker.lease(&grant.item("suspend", json!({"steps": [{"name": "all", "type": "children", "jobs": [job]}]})))
    };
    assert_eq!(wait_for(json!({"kind": "task", "unique": "taken"}))["error"]["code"], "conflict");
    assert_eq!(wait_for(json!({"kind": "task", "queue": "private", "name": "secret"}))["ok"], true);

    let read = |user: &User, route: &str| user.call(Call::get(&format!("/v1/jobs/{id}/{route}"))).ok();
    let child = |user: &User| read(user, "steps/summary")["steps"][0]["children"][0].clone();
    assert_eq!(child(&ann)["name"], "secret");
    assert_eq!(child(&ann)["status"], "queued");
    assert_eq!(child(&reader)["name"], Value::Null);
    assert_eq!(child(&reader)["status"], Value::Null);
    assert_eq!([&ann, &reader].map(|user| items(&read(user, "why"), "root_causes").len()), [1, 0]);

    let signal = |user: &User| user.call(Call::post(&format!("/v1/jobs/{id}/signals"), &json!({"name": "go"})));
    signal(&bob).assert_error(404, "not_found");
    signal(&reader).assert_error(403, "forbidden");
    signal(&worker).assert_error(403, "forbidden");
    assert_eq!(signal(&ann).ok()["changed"], true);
}

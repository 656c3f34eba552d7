//! A mailer with 10,000 tenants in one fair queue, each with its own rate limit, across a failover.

use std::{collections::BTreeMap, time::Duration};

use serde_json::{Value, json};

use crate::harness::{Cluster, Grant, Session, eventually};

const QUEUE: &str = "mail";
const TENANTS: usize = 10_000;
const SUBMIT_BATCH: usize = 500;
const CLAIM_BATCH: usize = 250;
/// Rates use the cluster clock, but jobs record wall time. The two clocks are rounded and adjusted separately.
const CLOCK_TOLERANCE_MS: u64 = 50;

struct Tenant {
    name: String,
    submitted: usize,
    /// The number of messages that the rate allows during the test.
    sent: usize,
    count: usize,
    per_ms: u64,
}

impl Tenant {
    fn new(number: usize) -> Self {
        let (submitted, sent, count, per_ms) = match number {
            // This newsletter is first in the queue. Only fairness keeps it from delaying all other tenants.
            0 => (500, 500, 200, 1_000),
            // This quota is used up in the first round, so a leader that forgets the claims sends a second message.
            _ if number % 100 == 1 => (2, 1, 1, 3_600_000),
            _ if number % 100 == 2 => (6, 6, 2, 1_000),
            _ => (1, 1, 2, 1_000),
        };
        Self { name: format!("tenant-{number}"), submitted, sent, count, per_ms }
    }

    fn specs(&self) -> Vec<Value> {
        let limit = format!("{}:{}/{}s", self.name, self.count, self.per_ms / 1_000);
        let ops = json!([{"kind": "send_mail", "args": {}}]);
        vec![json!({"queue": QUEUE, "tenant": self.name, "limits": [limit], "ops": ops}); self.submitted]
    }
}

#[test]
fn mailer_with_failover_limits_every_tenant_and_starves_none() {
    let cluster = Cluster::builder().pool_size(0).start();
    let session = Session::new(&cluster, QUEUE);
    session.put(&format!("/v1/queues/{QUEUE}"), &json!({"fair": true})).ok();
    let tenants: Vec<Tenant> = (0..TENANTS).map(Tenant::new).collect();
    let specs: Vec<Value> = tenants.iter().flat_map(Tenant::specs).collect();
    for batch in specs.chunks(SUBMIT_BATCH) {
        session.submit_each(batch);
    }

    let mut order = send_mail(&session, TENANTS / 2);
    cluster.kill_leader();
    order.extend(send_mail(&session, tenants.iter().map(|tenant| tenant.sent).sum::<usize>() - order.len()));

    let mut first_round = order[..TENANTS].to_vec();
    first_round.sort();
    first_round.dedup();
    assert_eq!(first_round.len(), TENANTS, "every tenant gets one turn before any tenant gets a second");
    let claim_times = claim_times(&cluster);
    for tenant in &tenants {
        let times = &claim_times[&tenant.name];
        assert_eq!(times.len(), tenant.sent, "messages of {}", tenant.name);
        for window in times.windows(tenant.count + 1) {
            let span_ms = window[tenant.count] - window[0];
            assert!(span_ms + CLOCK_TOLERANCE_MS >= tenant.per_ms, "{} exceeded its rate: {times:?}", tenant.name);
        }
    }
}

/// Claims and finishes this many jobs. Returns their tenants in the order of the grants.
fn send_mail(session: &Session, jobs: usize) -> Vec<String> {
    let mut tenants = Vec::new();
    while tenants.len() < jobs {
        let claim = json!({
            "worker": {"id": "mailer"}, "queues": [QUEUE], "max": CLAIM_BATCH.min(jobs - tenants.len()),
            "start": true, "lease_ms": 600_000, "wait_ms": 2_000,
        });
        let granted: Vec<Grant> = eventually("a rate allows another message", Duration::from_secs(60), || {
            let response = session.post("/v1/claim", &claim).ok();
            let granted = response["jobs"].as_array().expect("a claim returns a list");
            (!granted.is_empty()).then(|| granted.iter().map(Grant::read).collect())
        });
        let items: Vec<Value> =
            granted.iter().map(|grant| grant.item("finish", json!({"outcome": "success"}))).collect();
        session.post("/v1/leases", &json!({"items": items})).ok();
        tenants.extend(granted.iter().map(|grant| tenant_of(&grant.raw["job"])));
    }
    tenants
}

/// Returns when the cluster granted each tenant's successful jobs, in ascending order.
fn claim_times(cluster: &Cluster) -> BTreeMap<String, Vec<u64>> {
    let mut times: BTreeMap<String, Vec<u64>> = BTreeMap::new();
    for job in cluster.client().list("status=success&fields=id,tenant,started_at") {
        times.entry(tenant_of(&job)).or_default().push(job["started_at"].as_u64().expect("the job has started"));
    }
    for times in times.values_mut() {
        times.sort_unstable();
    }
    times
}

fn tenant_of(job: &Value) -> String {
    job["tenant"].as_str().unwrap_or_else(|| panic!("the job has no tenant: {job}")).to_owned()
}

//! Tenants take turns in a fair queue.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use raftq_types::{
    command::Command,
    ids::{JobId, Priority},
    job::{Needs, Spec, Status},
};
use rand::{RngExt, SeedableRng, rngs::StdRng};

use crate::harness::{
    log::{spec, success},
    random::{for_each_seed, pick},
    replica::Replica,
};

/// Checks the order of the grants in one queue.
#[derive(Default)]
struct Turns {
    is_fair: bool,
    waiting: BTreeMap<(Priority, JobId), Arc<str>>,
    /// The priority of the previous grant.
    priority: Priority,
    /// For each tenant, the other tenants that got a job of this priority while the tenant was waiting for its turn,
    /// and whether they can get one more. A tenant that has run out of jobs counts as a newcomer once.
    passed_by: BTreeMap<Arc<str>, BTreeMap<Arc<str>, bool>>,
}

#[test]
fn claim_from_fair_queue_serves_no_tenant_twice_while_another_waits() {
    for_each_seed(12, |seed| {
        let random = &mut StdRng::seed_from_u64(seed);
        let mut replica = Replica::new();
        let mut turns = Turns::default();
        replica.checks_every_entry = false;
        turns.set_fair(&mut replica, true);

        for _ in 0..200 {
            match random.random_range(0..20) {
                0..7 => {
                    let tenant = pick(random, &["acme", "globex", "initech", "umbrella"]);
                    let priority = Priority(pick(random, &[0, 0, 0, 0, -1, 1]));
                    for _ in 0..pick(random, &[1, 1, 1, 8]) {
                        // Jobs of different sizes must not give their tenant additional turns.
                        let needs = Some(Needs { ram_mb: random.random_range(0..3), ..Needs::default() });
                        let id = replica.submit(Spec { priority: Some(priority), needs, ..of_tenant(tenant) });
                        turns.waiting.insert((priority, id), tenant.into());
                    }
                }
                7 => turns.set_fair(&mut replica, random.random_bool(0.7)),
                8 | 9 => replica.reload(),
                _ => {
                    let max = random.random_range(1..4);
                    let expected = turns.waiting.len().min(max as usize);
                    let granted = replica.take(max);
                    assert_eq!(granted.len(), expected);
                    for id in granted {
                        turns.check_grant(id);
                        replica.call(id, success(None));
                    }
                }
            }
        }
    });
}

#[test]
fn submit_first_job_behind_another_tenants_backlog_starts_within_one_round() {
    let mut replica = Replica::new();
    replica.submit_all(vec![of_tenant("acme"); 1_000]);
    replica.accept(Command::Fair { queue: "default".into(), fair: true });
    replica.take(5);
    let first = replica.submit(of_tenant("globex"));
    assert!(replica.take(2).contains(&first));
}

#[test]
fn claim_while_tenant_is_blocked_serves_others_and_then_that_tenant() {
    let mut replica = Replica::new();
    replica.accept(Command::Fair { queue: "default".into(), fair: true });
    let limited = replica.submit_all(vec![Spec { limits: vec![("acme".into(), Some(1))], ..of_tenant("acme") }; 2]);
    replica.submit_all(vec![of_tenant("globex"); 50]);

    assert_eq!(replica.take(10).len(), 10);
    assert_eq!(replica.status(limited[1].id), Status::Queued);

    replica.call(limited[0].id, success(None));
    assert!(replica.take(2).contains(&limited[1].id));
}

#[test]
fn submit_without_tenant_uses_submitting_user() {
    let mut replica = Replica::new();
    let id = replica.submit(Spec { submitted_by: Some("alice".into()), ..spec() });
    assert_eq!(replica.job(id).shape.tenant.as_deref(), Some("alice"));
}

fn of_tenant(tenant: &str) -> Spec {
    Spec { tenant: Some(tenant.into()), ..spec() }
}

impl Turns {
    fn set_fair(&mut self, replica: &mut Replica, fair: bool) {
        replica.accept(Command::Fair { queue: "default".into(), fair });
        if std::mem::replace(&mut self.is_fair, fair) != fair {
            self.passed_by.clear();
        }
    }

    fn check_grant(&mut self, id: JobId) {
        let (&(priority, first), _) = self.waiting.first_key_value().expect("a job is waiting");
        let tenant = self.waiting.remove(&(priority, id)).expect("the job has the highest priority");
        if !self.is_fair {
            return assert_eq!(id, first, "a queue that is not fair ignores tenants");
        }

        if std::mem::replace(&mut self.priority, priority) != priority {
            self.passed_by.clear();
        }
        let overtaken = self.waiting.range(..(priority, id)).find(|(_, other)| **other == tenant);
        assert_eq!(overtaken, None, "job {id} overtook a job of its own tenant");

        self.passed_by.remove(&tenant);
        let is_last_job = !self.waiting.values().any(|other| *other == tenant);
        let rivals: BTreeSet<&Arc<str>> =
            self.waiting.range(..=(priority, JobId(u64::MAX))).map(|(_, other)| other).collect();
        for rival in rivals.into_iter().filter(|rival| **rival != tenant) {
            let passed_by = self.passed_by.entry(rival.clone()).or_default();
            let previous = passed_by.get(&tenant).copied();
            assert_ne!(previous, Some(false), "job {id} is another turn of {tenant} while {rival} waits");
            passed_by.insert(tenant.clone(), previous.is_none() && is_last_job);
        }
    }
}

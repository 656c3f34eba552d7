//! Only the number of live jobs bounds the number of limit groups, tenants and job classes.

use raftq_types::{
    command::{CancelHow, Command},
    ids::JobId,
    job::{Needs, Spec},
    limits::LIMIT_GROUPS_MAX,
    rate::Rate,
};

use crate::harness::{jobs::with_rate, replica::Replica};

const CUSTOMERS: u64 = 20_000;
const BATCH: u64 = 5_000;
const RATE: Rate = Rate { count: 1, per_ms: 1_000 };

#[test]
fn submit_one_limit_group_and_class_per_customer_is_accepted_and_cleaned_up() {
    let mut replica = Replica::new();
    replica.checks_every_entry = false;
    replica.accept(Command::Fair { queue: "default".into(), fair: true });

    let batches = || (0..CUSTOMERS / BATCH).map(|batch| batch * BATCH + 1..=(batch + 1) * BATCH);
    for customers in batches() {
        replica.submit_all(customers.map(of_customer));
    }
    assert_eq!(replica.state.limits().len() as u64, CUSTOMERS);
    assert_eq!(replica.take(1_000).len(), 1_000);

    for ids in batches() {
        replica.accept(Command::Cancel { ids: ids.map(JobId).collect(), how: CancelHow::Kill, reason: None });
    }
    replica.advance(120_000);
    assert_eq!(replica.state.live_count(), 0);

    let id = replica.submit(of_customer(0));
    assert_eq!(replica.take(1), [id]);
    assert!(replica.state.limits().len() <= LIMIT_GROUPS_MAX + 1, "{} groups remain", replica.state.limits().len());

    // A restart rebuilds the indexes from the one live job, so any leftover class or tenant is a difference.
    replica.reload();
}

fn of_customer(number: u64) -> Spec {
    let name = format!("customer{number}");
    let needs = Some(Needs { ram_mb: number, ..Needs::default() });
    Spec { tenant: Some(name.as_str().into()), needs, ..with_rate(&name, RATE) }
}

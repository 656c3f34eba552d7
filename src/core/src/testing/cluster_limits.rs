//! Tests for cluster-wide limits. At each limit, the next name is rejected and existing data is unchanged.

use std::sync::Arc;

use raftq_types::{
    applied::CommandResponse,
    command::{
        CancelHow, Command, CommandRequest, Definition, EntryClocks, FinishReport, IdempotencyKey, LeaseAction,
        LeaseItem, QueueEntry, ScheduleChange, WorkerChange,
    },
    feature_level::FeatureLevel,
    ids::{ClusterMs, Index, JobId, LeaseId},
    job::{Json, Spec},
    limits,
    refusal::Refusal,
    schedule::{Missed, Overlap, Timing},
};

use crate::{
    migrate::replay::cardinality::SHAPES_MAX,
    rows::{KeyNameRecord, Row, RowKey, RowReader},
    state::{State, ready::Label},
    testing::{MemoryRows, TestReplica, apply_completely, script_args},
};

/// A replica that does not reload its state after every entry, because reaching a limit takes many entries.
#[derive(Default)]
struct BulkReplica {
    state: State,
    rows: MemoryRows,
    index: u64,
    cluster_ms: u64,
}

impl BulkReplica {
    fn apply(&mut self, requests: Vec<CommandRequest>) -> Vec<CommandResponse> {
        self.index += 1;
        let replica = TestReplica::default();
        let clocks = EntryClocks { cluster: ClusterMs(self.cluster_ms), ..replica.clocks };
        let entry = QueueEntry { clocks, leader_term: replica.leader_term, requests };
        let answers = self.state.apply(&self.rows, Index(self.index), &entry).answers;
        self.rows.store(self.state.take_changes());
        answers
    }

    fn run(&mut self, command: Command) -> CommandResponse {
        apply_completely(command, |part| self.apply(vec![request(None, part)]).remove(0))
    }

    /// Submits the jobs that `spec` builds, and returns the errors.
    fn submit(&mut self, numbers: std::ops::Range<usize>, spec: impl Fn(usize) -> Spec) -> Vec<Refusal> {
        let jobs = numbers.map(|number| Ok(Arc::new(spec(number)))).collect();
        let CommandResponse::Submitted(results) = self.run(Command::Submit { jobs, atomic: false }) else {
            panic!("a submission is answered for each job")
        };
        results.into_iter().filter_map(Result::err).collect()
    }
}

fn request(key: Option<IdempotencyKey>, command: Command) -> CommandRequest {
    CommandRequest { principal: "tester".into(), key, command }
}

fn spec(text: &str) -> Spec {
    let words: Vec<String> = text.split_whitespace().map(str::to_owned).collect();
    script_args::spec(&words).expect("a spec of the test")
}

#[test]
fn new_queue_at_limit_is_rejected() {
    let mut filled = BulkReplica::default();
    let named = |number: usize| Spec { queue: format!("q{number}").into(), ..spec("") };
    assert_eq!(filled.submit(0..limits::QUEUES_MAX, named), []);

    let refused = filled.submit(limits::QUEUES_MAX..limits::QUEUES_MAX + 1, named);
    assert!(refused[0].to_string().contains("10000 queues"), "{refused:?}");
    assert_eq!(filled.submit(0..1, named), [], "a known queue has room");

    filled.run(Command::Delete { ids: vec![JobId(7)] });
    assert_eq!(filled.submit(limits::QUEUES_MAX..limits::QUEUES_MAX + 1, named), [], "an empty one makes room");
}

#[test]
fn new_shape_at_limit_is_rejected_before_level_11() {
    let mut filled = BulkReplica::default();
    let shaped = |number: usize| spec(&format!("disk={number}"));
    assert_eq!(filled.submit(0..SHAPES_MAX, shaped), []);
    assert_eq!(filled.submit(SHAPES_MAX..SHAPES_MAX + 1, shaped)[0].code(), "busy");
    filled.run(Command::Delete { ids: vec![JobId(7)] });
    assert_eq!(filled.submit(SHAPES_MAX..SHAPES_MAX + 1, shaped), [], "an unused one makes room");
}

/// A new name is counted once, even if many jobs in the batch use it.
#[test]
fn name_repeated_in_batch_counts_once() {
    let mut filled = BulkReplica::default();
    filled.submit(0..1, |_| spec("queue=other disk=1 limits=other:1 resource_group=other"));
    let template = |_| spec("queue=new disk=2 limits=new:1 resource_group=new");
    assert_eq!(filled.submit(0..limits::JOBS_PER_REQUEST_MAX, template), []);
}

#[test]
fn new_resource_group_at_limit_is_rejected() {
    let mut filled = BulkReplica::default();
    let taught = |number: usize| spec(&format!("queue=q resource_group=g{number}"));
    let half = limits::RESOURCE_GROUPS_MAX / 2;

    assert_eq!(filled.submit(0..half, taught), []);
    filled.run(Command::Delete { ids: (1..=half as u64).map(JobId).collect() });

    let refused = filled.submit(half..limits::RESOURCE_GROUPS_MAX + 1, taught);
    assert_eq!(refused.len(), 1, "those without jobs have not forgotten what they learned");
    assert_eq!(refused[0].code(), "busy", "{refused:?}");
    assert!(refused[0].to_string().contains("resource groups"), "{refused:?}");
    assert_eq!(filled.submit(7..8, taught), [], "a known group has room");
    assert_eq!(filled.submit(0..1, |_| spec("")), [], "so has who names none");

    filled.run(Command::Forget { resource_group: "g7".into() });
    assert_eq!(filled.submit(half..half + 1, taught), [], "known");
    assert_eq!(filled.submit(limits::RESOURCE_GROUPS_MAX..limits::RESOURCE_GROUPS_MAX + 1, taught), []);
    assert_eq!(filled.submit(7..8, taught)[0].code(), "busy", "the forgotten one has made room");
}

#[test]
fn least_trained_resource_groups_are_evicted_first() {
    let mut filled = BulkReplica::default();
    filled.state.set_level(FeatureLevel::NEWEST);
    let spec_in_group = |number: usize| spec(&format!("resource_group=g{number}"));
    let more = limits::RESOURCE_GROUPS_MAX..limits::RESOURCE_GROUPS_MAX + 1;
    assert_eq!(filled.submit(0..limits::RESOURCE_GROUPS_MAX, spec_in_group), []);
    assert_eq!(filled.submit(more.clone(), spec_in_group)[0].code(), "busy", "live jobs are in all of them");

    let claim = script_args::claim(&["start=true".to_owned()]).expect("a claim of the test");
    filled.run(Command::Claim(claim));
    let report = Box::new(FinishReport { peak_ram_mb: Some(10), ..FinishReport::default() });
    let action = LeaseAction::Success { result: None, jobs: Vec::new(), atomic_children: false, report };
    let item = LeaseItem { job: JobId(1), lease: LeaseId(1), action };
    filled.run(Command::Leases { items: vec![item], claim: None });
    filled.run(Command::Delete { ids: (2..=limits::RESOURCE_GROUPS_MAX as u64).map(JobId).collect() });

    assert_eq!(filled.submit(more, spec_in_group), []);
    let learned = filled.state.learned();
    assert_eq!(learned.len(), limits::RESOURCE_GROUPS_MAX / 2 + 1);
    assert!(learned.contains_key("g0"), "only the first has learned anything");
    assert!(!learned.contains_key("g1"), "only the first has learned anything");
}

/// The group was known when its job was submitted.
#[test]
fn evicted_resource_group_stops_learning_at_limit() {
    let mut filled = BulkReplica::default();
    let taught = |number: usize| spec(&format!("resource_group=g{number}"));
    filled.submit(0..limits::RESOURCE_GROUPS_MAX, taught);
    let claim = script_args::claim(&["start=true".to_owned()]).expect("a claim of the test");
    filled.run(Command::Claim(claim));

    filled.run(Command::Forget { resource_group: "g0".into() });
    filled.run(Command::Delete { ids: vec![JobId(2)] });
    assert_eq!(filled.submit(limits::RESOURCE_GROUPS_MAX..limits::RESOURCE_GROUPS_MAX + 1, taught), []);

    let report = Box::new(FinishReport { peak_ram_mb: Some(10), ..FinishReport::default() });
    let action = LeaseAction::Success { result: None, jobs: Vec::new(), atomic_children: false, report };
    let item = LeaseItem { job: JobId(1), lease: LeaseId(1), action };
    let answer = filled.run(Command::Leases { items: vec![item], claim: None });

    assert!(matches!(answer, CommandResponse::Leases { results, .. } if results[0].is_ok()));
    assert_eq!(filled.state.learned().len(), limits::RESOURCE_GROUPS_MAX);
}

#[test]
fn new_paused_queue_at_limit_is_rejected() {
    let mut filled = BulkReplica::default();
    let pause = |number: usize, paused| Command::Pause { queue: Some(format!("q{number}").into()), paused };
    filled.apply((0..limits::QUEUES_MAX).map(|number| request(None, pause(number, true))).collect());
    let more = || pause(limits::QUEUES_MAX, true);

    assert!(matches!(filled.run(more()), CommandResponse::Refused(why) if why.code() == "invalid"));
    assert_eq!(filled.run(pause(7, true)), CommandResponse::Done, "it is paused already");
    assert_eq!(
        filled.run(Command::Pause { queue: None, paused: true }),
        CommandResponse::Done,
        "all of them is one word"
    );

    assert_eq!(filled.run(pause(7, false)), CommandResponse::Done);
    assert_eq!(filled.run(Command::Pause { queue: None, paused: false }), CommandResponse::Done);
    assert_eq!(filled.run(more()), CommandResponse::Done, "one that is resumed makes room");
}

#[test]
fn new_limit_group_at_limit_is_rejected() {
    let mut filled = BulkReplica::default();
    let ceiling = |number: usize| Command::Limit { name: number.to_string().into(), max: Some(1) };
    filled.apply((0..limits::LIMIT_GROUPS_MAX).map(|number| request(None, ceiling(number))).collect());

    let refused = filled.run(Command::Limit { name: "more".into(), max: Some(1) });
    assert!(matches!(refused, CommandResponse::Refused(why) if why.code() == "invalid"));
    assert_eq!(filled.submit(0..1, |_| spec("limits=more:1"))[0].code(), "busy");
    assert_eq!(filled.submit(0..1, |_| spec("limits=more,7:5")), [], "a group without a ceiling costs nothing");

    filled.run(Command::Limit { name: "7".into(), max: None });
    let refused = filled.submit(0..3, |number| spec(&format!("limits=new{number}:1")));
    assert_eq!(refused.len(), 2, "one batch has no more room than several: {refused:?}");
}

#[test]
fn full_table_of_limit_groups_evicts_least_recently_used() {
    let mut filled = BulkReplica::default();
    filled.state.set_level(FeatureLevel::NEWEST);
    let max = limits::LIMIT_GROUPS_MAX;
    let cancel = |ids: Vec<JobId>| Command::Cancel { ids, how: CancelHow::Waiting, reason: None };
    assert_eq!(filled.submit(0..max, |number| spec(&format!("limits=c{number}:1"))), []);
    filled.run(cancel((1..=max as u64).map(JobId).collect()));

    // These names sort first, so only their age can protect them.
    for (id, name) in (max as u64 + 1..).zip(["a", "b"]) {
        assert_eq!(filled.submit(0..1, |_| spec(&format!("limits={name}:1"))), []);
        filled.run(cancel(vec![JobId(id)]));
    }

    assert_eq!(filled.state.limits.implicit_count(), max);
    assert_eq!(filled.state.limit("a").max, Some(1));
    assert_eq!(filled.state.limit("b").max, Some(1));
    assert_eq!(filled.state.limit("c0").max, None);
}

#[test]
fn implicit_limit_groups_beyond_the_cap_are_accepted_and_evicted_when_unused_at_level_14() {
    let mut filled = BulkReplica::default();
    filled.state.set_level(FeatureLevel(14));
    let max = limits::LIMIT_GROUPS_MAX;
    let customer = |number: usize| spec(&format!("limits=c{number}:1"));
    assert_eq!(filled.submit(0..max, customer), []);

    assert_eq!(filled.submit(max..max + 5, customer), []);
    assert_eq!(filled.run(Command::Limit { name: "set".into(), max: Some(3) }), CommandResponse::Done);

    filled.run(Command::Cancel { ids: (1..=7).map(JobId).collect(), how: CancelHow::Waiting, reason: None });
    assert_eq!(filled.state.limits.implicit_count(), max, "only the excess is evicted");
    assert_eq!(filled.state.limit("c0").max, None);

    filled.run(Command::Requeue { ids: vec![JobId(1)] });
    assert_eq!(filled.state.limit("c0").max, Some(1), "a retry recreates the group");
}

#[test]
fn filling_a_shared_group_leaves_no_class_for_a_search_to_visit() {
    let mut filled = BulkReplica::default();
    filled.state.set_level(FeatureLevel::NEWEST);
    assert_eq!(filled.submit(0..1_000, |number| spec(&format!("limits=c{number}:1,shared:1"))), []);
    let lots = |filled: &BulkReplica| {
        let lots = &filled.state.ready.lots;
        let shared = Label::Limit("shared".into());
        let root = lots.find(Label::Queue("default".into(), None), None).expect("the queue has ready jobs");
        (lots.starting_at(shared.clone()).take_while(|lot| lot.label == shared).count(), root.listing().is_some())
    };

    assert_eq!(lots(&filled), (1, true));

    filled.run(Command::Claim(script_args::claim(&[]).expect("the default claim is valid")));
    assert_eq!(lots(&filled), (1, false));
}

fn limit_groups(filled: &BulkReplica) -> Vec<&str> {
    filled.state.limits().into_keys().map(|name| &**name).collect()
}

#[test]
fn implicit_limit_groups_are_evicted_at_limit_before_level_11() {
    let mut filled = BulkReplica::default();
    filled.state.set_level(FeatureLevel(10));
    let customer = |number: usize| spec(&format!("limits=c{number}:2"));
    filled.run(Command::Limit { name: "set".into(), max: Some(3) });
    assert_eq!(filled.submit(0..1, |_| spec("limits=night:4")), []);
    assert_eq!(filled.submit(0..1, |_| spec("limits=night")), [], "this one relies on the group");
    assert_eq!(filled.submit(2..limits::LIMIT_GROUPS_MAX, customer), []);
    assert_eq!(filled.submit(0..1, customer)[0].code(), "busy", "live jobs are in all others");

    let ids = (1..=limits::LIMIT_GROUPS_MAX as u64).map(JobId).collect();
    filled.run(Command::Cancel { ids, how: CancelHow::Waiting, reason: None });
    assert_eq!(filled.submit(0..1, customer), []);
    assert_eq!(limit_groups(&filled), ["c0", "night", "set"]);

    let CommandResponse::Jobs(requeued) = filled.run(Command::Requeue { ids: vec![JobId(3)] }) else {
        panic!("it names the job")
    };
    assert!(requeued[0].is_ok(), "{requeued:?}");
    assert_eq!(limit_groups(&filled), ["c0", "c2", "night", "set"], "the job has its limit again");
}

#[test]
fn last_limit_group_that_fits_evicts_nothing_before_level_11() {
    let mut filled = BulkReplica::default();
    filled.state.set_level(FeatureLevel(10));
    let ceiling = |number: usize| Command::Limit { name: number.to_string().into(), max: Some(1) };
    filled.apply((2..limits::LIMIT_GROUPS_MAX).map(|number| request(None, ceiling(number))).collect());
    assert_eq!(filled.submit(0..1, |_| spec("limits=unused:1")), []);
    filled.run(Command::Delete { ids: vec![JobId(1)] });

    assert_eq!(filled.submit(0..1, |_| spec("limits=last:1")), []);

    assert_eq!(limit_groups(&filled).len(), limits::LIMIT_GROUPS_MAX);
}

/// Otherwise thousands of clients that each create a group would stall the state machine.
#[test]
fn eviction_searches_per_entry_are_bounded_before_level_11() {
    let mut filled = BulkReplica::default();
    filled.state.set_level(FeatureLevel(10));
    let customer = |number: usize| spec(&format!("limits=c{number}:2"));
    assert_eq!(filled.submit(0..limits::LIMIT_GROUPS_MAX, customer), []);

    let next = limits::LIMIT_GROUPS_MAX;
    let submission =
        |number| request(None, Command::Submit { jobs: vec![Ok(Arc::new(customer(number)))], atomic: false });
    let mut requests: Vec<CommandRequest> = (next..next + limits::GROUP_SEARCHES_CHUNK).map(submission).collect();
    requests.extend([request(None, Command::Delete { ids: vec![JobId(1)] }), submission(next)]);
    let last = filled.apply(requests).pop();

    assert!(matches!(&last, Some(CommandResponse::Submitted(results)) if results[0].is_err()), "{last:?}");
    assert_eq!(filled.submit(next..next + 1, customer), [], "the next entry has found the group of the deleted job");
}

#[test]
fn new_worker_at_limit_is_rejected() {
    let mut filled = BulkReplica::default();
    let put = |id: String| WorkerChange::Put { id: id.into(), info: Json("{}".into()), ttl_ms: 1, resources: None };
    let register = |number: usize| request(None, Command::Worker(put(number.to_string())));
    let answers = filled.apply((0..limits::WORKERS_MAX).map(register).collect());
    assert!(answers.iter().all(|answer| *answer == CommandResponse::Done));

    let refused = filled.run(Command::Worker(put("more".to_owned())));
    assert!(matches!(refused, CommandResponse::Refused(why) if why.code() == "busy"));
    assert_eq!(filled.run(Command::Worker(put("7".to_owned()))), CommandResponse::Done);

    filled.run(Command::Worker(WorkerChange::Remove { id: "7".into() }));
    assert_eq!(
        filled.run(Command::Worker(put("more".to_owned()))),
        CommandResponse::Done,
        "one that is removed makes room"
    );

    while filled.state.next_deadline().cluster.is_some() {
        filled.cluster_ms = 1;
        filled.run(Command::Tick { hold_wall: false });
    }
    assert_eq!(filled.state.workers().len(), 0, "workers that do not report make room by themselves");
}

#[test]
fn new_schedule_at_limit_is_rejected() {
    let mut filled = BulkReplica::default();
    let put = |name: String| {
        let missed = Missed::Once;
        let overlap = Overlap::Allow;
        let timing = Timing::Every { ms: 1_000 };
        let definition =
            Definition { timing, missed, overlap, whole_run: false, paused: None, spec: Arc::new(spec("")) };
        let definition = Box::new(definition);
        Command::Schedule(ScheduleChange::Put { name: name.into(), definition, if_absent: false })
    };

    let answers = filled.apply((0..limits::SCHEDULES_MAX).map(|n| request(None, put(n.to_string()))).collect());
    assert!(answers.iter().all(|answer| *answer == CommandResponse::Done));
    assert!(matches!(filled.run(put("more".to_owned())), CommandResponse::Refused(why) if why.code() == "busy"));
    assert_eq!(filled.run(put("7".to_owned())), CommandResponse::Done, "one that is there may be defined anew");

    filled.run(Command::Schedule(ScheduleChange::Remove { name: "7".into() }));
    assert_eq!(filled.run(put("more".to_owned())), CommandResponse::Done, "one that is removed makes room");
}

/// A row store that contains the maximum number of idempotency names.
struct FullKeyStore;

impl RowReader for FullKeyStore {
    fn get(&self, _: &RowKey) -> Option<Row> {
        None
    }

    fn scan(&self, from: &RowKey, _: Option<&RowKey>, each: &mut dyn FnMut(RowKey, Row) -> bool) {
        if !matches!(from, RowKey::KeyName(..)) {
            return;
        }
        let principal: Arc<str> = "tester".into();
        for number in 0..limits::KEY_NAMES_MAX {
            let key = RowKey::KeyName(principal.clone(), format!("{number:06x}").into());
            if !each(key, Row::KeyName(KeyNameRecord::default())) {
                return;
            }
        }
    }
}

#[test]
fn new_key_name_at_limit_is_rejected_without_eviction() {
    let mut filled = BulkReplica { state: State::load(&FullKeyStore), ..BulkReplica::default() };
    let key = |number: usize| IdempotencyKey { name: format!("{number:06x}").into(), number: 1, digest: 0 };
    let undrain = |number| request(Some(key(number)), Command::Drain { drained: false, reason: None });

    let refused = filled.apply(vec![undrain(limits::KEY_NAMES_MAX)]).remove(0);
    assert!(matches!(refused, CommandResponse::Refused(why) if why.code() == "busy"));
    assert!(matches!(filled.apply(vec![undrain(0)]).remove(0), CommandResponse::Drain(_)), "a known name has room");
    assert_eq!(filled.state.idempotency_name_count(), limits::KEY_NAMES_MAX);

    filled.state.set_level(FeatureLevel::NEWEST);
    let single = |number| {
        let key = IdempotencyKey { number, ..key(limits::KEY_NAMES_MAX) };
        vec![request(Some(key), Command::Drain { drained: false, reason: None })]
    };
    assert!(matches!(filled.apply(single(0)).remove(0), CommandResponse::Drain(_)), "a name for one request has room");
    assert!(matches!(filled.apply(single(1)).remove(0), CommandResponse::Refused(why) if why.code() == "busy"));
    assert!(matches!(filled.apply(single(0)).remove(0), CommandResponse::Drain(_)), "and so has its repeat");
}

#[test]
fn environments_in_use_leave_room_for_new_ones() {
    let mut filled = BulkReplica::default();
    filled.state.set_level(FeatureLevel::NEWEST);
    let max = limits::ENVIRONMENTS_MAX;
    let environment = |number: usize| Command::Environment { digest: number as u128, value: Json("{}".into()) };
    filled.apply((0..max).map(|number| request(None, environment(number))).collect());
    assert_eq!(filled.submit(0..max, |number| Spec { environment: Some(number as u128), ..spec("") }), []);

    let responses = filled.apply((max..=2 * max).map(|number| request(None, environment(number))).collect());

    assert!(responses.iter().all(|response| *response == CommandResponse::Done));
    assert_eq!(filled.state.environments.count(), 2 * max, "only unused environments are evicted");
}

#[test]
fn new_environment_at_limit_is_rejected_until_one_is_unused_before_level_15() {
    let mut filled = BulkReplica::default();
    let environment = |number: usize| Command::Environment { digest: number as u128, value: Json("{}".into()) };
    for number in 0..limits::ENVIRONMENTS_MAX {
        assert_eq!(filled.run(environment(number)), CommandResponse::Done);
    }

    let named = |number: usize| Spec { environment: Some(number as u128), ..spec("") };
    assert_eq!(filled.submit(0..limits::ENVIRONMENTS_MAX, named), []);
    assert!(matches!(filled.run(environment(5_000)), CommandResponse::Refused(why) if why.code() == "busy"));

    filled.run(Command::Delete { ids: vec![JobId(1)] });
    assert_eq!(filled.run(environment(5_000)), CommandResponse::Done);
    assert_eq!(filled.submit(0..1, named)[0].code(), "invalid", "the unused one has made room");
}

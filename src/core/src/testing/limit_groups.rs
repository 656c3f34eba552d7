//! Tests which value a limit group has, and that no job runs without its limits.

use raftq_types::{
    applied::CommandResponse,
    command::{
        CancelHow, Claim, ClaimTarget, Command, Definition, Deploy, LeaseAction, LeaseItem, LimitChange, ScheduleChange,
    },
    deploy::DeclaredLimit,
    feature_level::FeatureLevel,
    ids::JobId,
    refusal::{FieldCause, Refusal, StateCause},
    schedule::{Missed, Overlap, Timing},
};

use super::{TestReplica, script_args};

fn run(replica: &mut TestReplica, command: Command) -> CommandResponse {
    replica.apply("ann", None, command).answers.remove(0)
}

/// Submits a batch, and returns its rejections.
fn submit(replica: &mut TestReplica, specs: &[&str]) -> Vec<Refusal> {
    let parse = |text: &&str| script_args::spec(&text.split(' ').map(String::from).collect::<Vec<_>>());
    let jobs = specs.iter().map(|text| Ok(parse(text).expect("a valid spec").into())).collect();
    let CommandResponse::Submitted(results) = run(replica, Command::Submit { jobs, atomic: false }) else {
        panic!("a batch has a result for each job")
    };
    results.into_iter().filter_map(Result::err).collect()
}

fn cancel(replica: &mut TestReplica, id: u64) {
    run(replica, Command::Cancel { ids: vec![JobId(id)], how: CancelHow::Waiting, reason: None });
}

fn deploy(replica: &mut TestReplica, name: &str, max: u32) {
    let limits = [(name.into(), DeclaredLimit { max: Some(max), rate: None })].into();
    run(
        replica,
        Command::Deploy(Deploy { application: "shop".into(), limits, prune: true, ..Deploy::default() }.into()),
    );
}

fn unknown(name: &str) -> Refusal {
    FieldCause::UnknownLimit { name: name.into() }.at("limits")
}

#[test]
fn submit_stricter_limit_applies_it_from_level_16() {
    for (level, expected) in [(15, 4), (16, 1)] {
        let mut replica = TestReplica::with_level(FeatureLevel(level));
        assert_eq!(submit(&mut replica, &["limits=api:4", "limits=api", "limits=api:1", "limits=api:9"]), []);
        assert_eq!(replica.state.limit("api").max, Some(expected));
    }
}

#[test]
fn submit_looser_limit_applies_it_once_earlier_jobs_have_finished_or_failed() {
    let mut replica = TestReplica::default();
    submit(&mut replica, &["limits=api:1", "limits=api:9"]);
    cancel(&mut replica, 2);
    let job = JobId(1);
    run(&mut replica, Command::Claim(Claim::of("w", ClaimTarget::Ids(vec![job]))));
    let lease = replica.state.job(job).and_then(|job| job.lease()).expect("it is claimed").id;
    let fails = LeaseItem { job, lease, action: LeaseAction::GiveUp { reason: None } };
    run(&mut replica, Command::Leases { items: vec![fails], claim: None });
    assert_eq!(replica.state.limit("api").max, Some(1));

    submit(&mut replica, &["limits=api:9"]);

    assert_eq!(replica.state.limit("api").max, Some(9));
}

#[test]
fn submit_limit_changes_only_the_values_that_no_operator_has_set() {
    let mut replica = TestReplica::default();
    let rate = Some(Some("5/s".parse().expect("a valid rate")));
    deploy(&mut replica, "deployed", 4);
    for (name, max) in [("open", None), ("unlimited", Some(None))] {
        run(&mut replica, Command::EditLimit { name: name.into(), change: LimitChange { max, rate, delay_ms: None } });
    }

    assert_eq!(submit(&mut replica, &["limits=deployed:1,open:1,unlimited:1"]), []);

    assert_eq!(["deployed", "open", "unlimited"].map(|name| replica.state.limit(name).max), [Some(4), Some(1), None]);
}

#[test]
fn submit_undefined_name_is_rejected_from_level_16() {
    for (level, expected) in [(15, vec![]), (16, vec![unknown("bd")])] {
        let mut replica = TestReplica::with_level(FeatureLevel(level));
        assert_eq!(submit(&mut replica, &["limits=db,db:2", "limits=db", "limits=db,bd"]), expected);
    }
}

#[test]
fn define_schedule_with_undefined_name_is_rejected_from_level_16() {
    let rejected = CommandResponse::Refused(unknown("bd").within("spec"));
    for (level, expected) in [(15, CommandResponse::Done), (16, rejected)] {
        let definition = Box::new(Definition {
            timing: Timing::Every { ms: 60_000 },
            missed: Missed::Once,
            overlap: Overlap::Allow,
            whole_run: false,
            paused: None,
            spec: script_args::spec(&["limits=bd".to_owned()]).expect("a valid spec").into(),
        });
        let put = ScheduleChange::Put { name: "nightly".into(), definition, if_absent: false };
        assert_eq!(run(&mut TestReplica::with_level(FeatureLevel(level)), Command::Schedule(put)), expected);
    }
}

#[test]
fn submit_name_that_only_a_rejected_job_defines_blocks_the_group() {
    let mut replica = TestReplica::default();
    assert_eq!(submit(&mut replica, &["limits=bd", "limits=db:2 depends=0:-1", "limits=db"]).len(), 2);
    assert_eq!(replica.state.limit("db").max, Some(0));
}

#[test]
fn remove_limit_keeps_it_until_its_last_job_finishes_from_level_16() {
    let removals: [fn(&mut TestReplica); 2] = [
        |replica| deploy(replica, "renamed", 2),
        |replica| drop(run(replica, Command::Limit { name: "db".into(), max: None })),
    ];
    for remove in removals {
        for (level, expected) in [(15, None), (16, Some(2))] {
            let mut replica = TestReplica::with_level(FeatureLevel(level));
            deploy(&mut replica, "db", 2);
            submit(&mut replica, &["limits=db", "limits=db queue=other"]);

            remove(&mut replica);
            cancel(&mut replica, 1);
            assert_eq!(replica.state.limit("db").max, expected);

            cancel(&mut replica, 2);
            assert_eq!(replica.state.limit("db").max, None);
        }
    }
}

#[test]
fn set_removed_limit_again_keeps_it() {
    let mut replica = TestReplica::default();
    submit(&mut replica, &["limits=db:2"]);
    for max in [None, Some(8)] {
        run(&mut replica, Command::Limit { name: "db".into(), max });
    }
    cancel(&mut replica, 1);
    assert_eq!(replica.state.limit("db").max, Some(8));
}

#[test]
fn retry_job_of_removed_limit_is_rejected() {
    let mut replica = TestReplica::default();
    deploy(&mut replica, "db", 2);
    submit(&mut replica, &["limits=db"]);
    cancel(&mut replica, 1);
    deploy(&mut replica, "renamed", 2);

    let response = run(&mut replica, Command::Requeue { ids: vec![JobId(1)] });

    assert_eq!(response, CommandResponse::Jobs(vec![Err(unknown("db"))]));
}

#[test]
fn remove_limit_of_zero_is_rejected_while_it_has_jobs() {
    let mut replica = TestReplica::default();
    deploy(&mut replica, "api", 0);
    submit(&mut replica, &["limits=api"]);
    let change = LimitChange { max: Some(None), rate: Some(None), delay_ms: None };
    let deletion = Command::EditLimit { name: "api".into(), change };
    let pruning = Command::Deploy(Deploy { application: "shop".into(), prune: true, ..Deploy::default() }.into());

    for command in [deletion.clone(), pruning] {
        let rejection = StateCause::LimitBlocksJobs { name: "api".into() }.into();
        assert_eq!(run(&mut replica, command), CommandResponse::Refused(rejection));
    }

    cancel(&mut replica, 1);
    assert_eq!(run(&mut replica, deletion), CommandResponse::Done);
}

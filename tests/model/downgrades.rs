//! Checks that a command which is prepared for level 11 contains nothing that a member at that level cannot decode.

use std::collections::BTreeSet;

use raftq_types::{
    command::Command,
    feature_level::FeatureLevel,
    job::{Json, OpSpec, Payload, RunPolicy, Spec},
};

use crate::harness::{agreement::Pair, generate::seeded_log, log::spec, random::for_each_seed};

const LEVEL: FeatureLevel = FeatureLevel(11);
/// How the data of level 12 appears in debug output. Unlike a traversal, a search cannot overlook a nested spec.
const NEWER_DATA: [&str; 4] = ["start_rerunnable: true", "ReleaseWithCause", "grace_ms: Some", "time_limits_ms: {"];

#[test]
fn downgrade_random_commands_leaves_no_newer_data() {
    let mut covered = BTreeSet::new();
    for_each_seed(3, |seed| {
        let mut pair = Pair::new();
        for request in seeded_log(seed, 400).iter().flat_map(|entry| pair.model_only(entry).0) {
            let carrier = carrier(&request.command);
            covered.extend(newer_data(&request.command).map(|data| (carrier, data)));
            if let Some(command) = prepare(request.command) {
                assert_eq!(newer_data(&command).next(), None, "{command:?}");
            }
        }
    });

    let in_specs = ["submit", "edit", "schedule", "leases"].map(|verb| [(verb, NEWER_DATA[2]), (verb, NEWER_DATA[3])]);
    let in_calls = [("claim", NEWER_DATA[0]), ("leases", NEWER_DATA[0]), ("leases", NEWER_DATA[1])];
    assert_eq!(covered, in_specs.into_iter().flatten().chain(in_calls).collect());
}

#[test]
fn downgrade_time_limit_accepts_command_and_rejects_application_job() {
    let limited = |kind| {
        let policy = RunPolicy { time_limits_ms: [(0, 1_000)].into(), ..RunPolicy::for_ops(1) };
        Ok(Spec { policy, ..Spec::of_ops(vec![OpSpec::new(kind, Payload::Args(Json("{}".into())))]) }.into())
    };
    let submit = prepare(Command::Submit { jobs: vec![limited("exec"), limited("mail")], atomic: false });
    let Some(Command::Submit { jobs, .. }) = submit else { panic!("{submit:?}") };
    assert_eq!(jobs[0].as_deref(), Ok(&spec()));
    assert!(jobs[1].is_err());
}

/// Prepares a command as a leader does. Returns `None` if the command stays out of the log.
fn prepare(mut command: Command) -> Option<Command> {
    command.downgrade(LEVEL.rules());
    command.refuse_newer(LEVEL);
    command.check_level(LEVEL).is_ok().then_some(command)
}

fn newer_data(command: &Command) -> impl Iterator<Item = &'static str> + use<> {
    let text = format!("{command:?}").replace("time_limits_ms: {}", "");
    NEWER_DATA.into_iter().filter(move |data| text.contains(data))
}

fn carrier(command: &Command) -> &'static str {
    match command {
        Command::Submit { .. } | Command::SubmitOnce { .. } | Command::SubmitAgain { .. } => "submit",
        Command::Edit { .. } | Command::EditNeeds { .. } => "edit",
        Command::Schedule(_) => "schedule",
        Command::Claim(_) => "claim",
        Command::Leases { .. } => "leases",
        Command::IfVersion { command, .. } => carrier(command),
        _ => "other",
    }
}

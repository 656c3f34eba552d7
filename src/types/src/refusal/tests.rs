use super::*;
use crate::{feature_level::FeatureLevel, job::FinalStatuses};

fn cycle(jobs: &[BatchLabel], omitted: u64) -> Refusal {
    FieldCause::DependencyCycle { cycle: Cycle { jobs: jobs.into(), omitted } }.at("depends")
}

fn name(name: &str) -> BatchLabel {
    BatchLabel::Name(name.into())
}

#[test]
fn for_level_before_12_produces_old_text_that_upgrades_to_the_same_cause() {
    let conflict = |message: &str| Refusal::Conflict { message: message.into() };
    let required = FinalStatuses { success: true, error: false, canceled: true };

    for (typed, old) in [
        (
            FieldCause::OutOfRange { min: Bound::Integer(-5), max: Bound::Integer(5) }.at("priority"),
            Refusal::invalid("priority", "must be from -5 to 5"),
        ),
        (
            FieldCause::AmountOutOfRange { min: Bound::Thousandths(1), max: Bound::Integer(9) }.at("resources.x"),
            Refusal::invalid("resources.x", "expected an amount from 0.001 to 9"),
        ),
        (Constraint::FinishedOpChanged.at("ops[1]"), Refusal::invalid("ops[1]", "this op has ended already")),
        (
            cycle(&[name("a"), BatchLabel::Position(2)], 7),
            Refusal::invalid(
                "depends",
                "these wait for each other: @a waits for job 2 of the batch, and so on with 7 more",
            ),
        ),
        (
            StateCause::DependencyFailed { id: JobId(3), status: Status::Error, required }.into(),
            conflict(
                "job 3 ended as error, required was success or canceled; it would end again: kick both, or submit it \
                 anew",
            ),
        ),
        (
            StateCause::ScheduleExists { name: "a b".into() }.into(),
            conflict("there is a schedule a b already; replace it, or take another name"),
        ),
        (
            StateCause::LimitReached { kind: ClusterLimit::Workers, max: 9 }.into(),
            Refusal::Busy { message: "there are 9 workers already; remove some".into() },
        ),
        (
            StateCause::SpecTooLarge { max: 9 }.into(),
            Refusal::TooLarge { message: "a job's spec must have at most 9 bytes".into() },
        ),
        (
            Refusal::Claim { status: Status::Delayed, cause: ClaimCause::StartTime },
            Refusal::NotClaimable { status: Status::Delayed, why: "its time has not come".into() },
        ),
    ] {
        assert_eq!(typed.clone().for_level(FeatureLevel(11).rules()), old);
        assert_eq!(typed.clone().for_level(FeatureLevel(12).rules()), typed);
        assert_eq!(old.code(), typed.code());
        assert_eq!(old.to_string(), typed.to_string());
        assert_eq!(legacy::upgrade(&old), Some(typed));
    }
}

#[test]
fn display_unknown_text_shows_it_unchanged() {
    for text in ["", "{}", "must be from here to there", "this op has ended already, twice"] {
        assert_eq!(Refusal::invalid("x", text).to_string(), format!("x: {text}"));
    }
}

#[test]
fn display_keeps_phrases_that_released_clients_match() {
    let limit = StateCause::LimitReached { kind: ClusterLimit::ResourceGroups, max: 9 };
    assert!(Refusal::from(limit).to_string().starts_with("there are 9 "));
    for (refusal, phrase) in [
        (StateCause::ScheduleExists { name: "nightly".into() }.into(), "already; replace it,"),
        (StateCause::NeedsUpgrade { feature: "tenant".into() }.into(), "once all members"),
        (Refusal::NotCancelable { status: Status::Running }, "with kill, or after_op"),
        (FieldCause::OutOfRange { min: Bound::Integer(1), max: Bound::Integer(5) }.at("x"), "x: must be from 1 to 5"),
    ] {
        assert!(refusal.to_string().contains(phrase), "{refusal}");
    }
}

#[test]
fn short_cycle_with_long_names_counts_omitted_jobs() {
    let long = name(&"x".repeat(400));
    assert_eq!(cycle(&vec![long.clone(); 5], 0).short(), cycle(&vec![long.clone(); 2], 2));
    assert_eq!(cycle(&vec![long.clone(); 3], 0).short(), cycle(std::slice::from_ref(&long), 1));
    assert_eq!(cycle(&vec![long.clone(); 10], 4).short(), cycle(&vec![long; 2], 12));
}

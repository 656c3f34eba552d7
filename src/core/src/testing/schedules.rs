//! Schedule commands for golden scripts. `schedule NAME every=5000 overlap=skip SPEC...` defines a schedule, and `plan`
//! and `fire` simulate the leader.

use std::{fmt::Write, iter::from_fn, sync::Arc};

use raftq_types::{
    command::{Definition, DueSlot, ScheduleAdvance, ScheduleChange},
    ids::{Index, WallMs},
    schedule::{Missed, NextSlot, Overlap, Schedule, SlotOutcome, Timing},
};

use crate::{
    state::schedules::Schedules,
    testing::script_args::{self, ParseKey, ParseResult, ScriptArgs},
};

/// Parses a schedule command. Returns `None` for any other command.
pub fn parse_change(name: &str, args: &mut ScriptArgs, known: &Schedules) -> ParseResult<Option<ScheduleChange>> {
    let verb = match name {
        "schedule" => put,
        "unschedule" => |name, _: &mut ScriptArgs| Ok(ScheduleChange::Remove { name }),
        "schedule-pause" => |name, _: &mut ScriptArgs| Ok(ScheduleChange::Pause { name, paused: true }),
        "schedule-resume" => |name, _: &mut ScriptArgs| Ok(ScheduleChange::Pause { name, paused: false }),
        "schedule-run" => |name, _: &mut ScriptArgs| Ok(ScheduleChange::Run { name }),
        "plan" | "fire" => return advance(args, known).map(|advance| Some(ScheduleChange::Advance(advance))),
        _ => return Ok(None),
    };
    let name = subject(args)?;
    verb(name, args).map(Some)
}

fn subject(args: &mut ScriptArgs) -> ParseResult<Arc<str>> {
    Ok(args.next_pos().ok_or("which schedule?")?.into())
}

fn put(name: Arc<str>, args: &mut ScriptArgs) -> ParseResult<ScheduleChange> {
    let word = |args: &mut ScriptArgs, key| args.take_key(key).map(str::to_owned);
    let timing = match word(args, "cron") {
        Some(expression) => {
            let time_zone = word(args, "zone").unwrap_or_else(|| "UTC".to_owned());
            Timing::Cron { expression: expression.into(), time_zone: time_zone.into() }
        }
        None => Timing::Every { ms: args.parse_key("every")?.unwrap_or(1_000) },
    };
    let overlap = if word(args, "overlap").as_deref() == Some("skip") { Overlap::Skip } else { Overlap::Allow };
    let missed = if word(args, "missed").as_deref() == Some("skip") { Missed::Skip } else { Missed::Once };
    let paused = args.parse_key("paused")?;
    let if_absent = args.parse_key("if_absent")?.unwrap_or(false);
    let spec: Vec<String> = from_fn(|| args.next_key()).map(|(key, value)| format!("{key}={value}")).collect();
    let definition =
        Definition { timing, missed, overlap, whole_run: false, paused, spec: Arc::new(script_args::spec(&spec)?) };
    Ok(ScheduleChange::Put { name, definition: Box::new(definition), if_absent })
}

/// Parses `plan NAME to=2000` or `fire NAME slot=2000 to=3000`. The transition starts at the schedule's current
/// position, unless `from` or `version` overrides it.
fn advance(args: &mut ScriptArgs, known: &Schedules) -> ParseResult<ScheduleAdvance> {
    let name = subject(args)?;
    let (version, from) =
        known.all().get(&name).map_or((Index(0), NextSlot::Unplanned), |schedule| (schedule.version, schedule.next));
    let next = |ms: Option<u64>| ms.map_or(NextSlot::Never, |ms| NextSlot::Slot(WallMs(ms)));
    let missed = args.parse_key("missed")?.unwrap_or(false);
    let slot = args.parse_key("slot")?.map(|at| DueSlot { at: WallMs(at), text: at.to_string().into(), missed });
    Ok(ScheduleAdvance {
        name,
        version: args.parse_key("version")?.map_or(version, Index),
        from: args.parse_key("from")?.map_or(from, |ms| next(Some(ms))),
        to: next(args.parse_key("to")?),
        slot,
        missed: None,
    })
}

pub fn format_schedules(schedules: &Schedules) -> String {
    schedules.all().iter().map(|(name, schedule)| one(name, schedule)).collect()
}

fn one(name: &str, schedule: &Schedule) -> String {
    let Schedule { timing, missed, overlap, paused, version, next, submitted, skipped, .. } = schedule;
    let mut text = format!("{name}: {timing:?} missed {missed:?} overlap {overlap:?} version {version}, next {next:?}");
    if *paused {
        text += ", paused";
    }
    let _ = write!(text, ", submitted {submitted} skipped {skipped}");
    if let Some(job) = schedule.last_job {
        let _ = write!(text, ", job {job}");
    }
    if let Some(last) = &schedule.last {
        let _ = write!(text, "\n  slot {} at {}: {}", last.slot, last.at, outcome(&last.outcome));
    }
    text + "\n"
}

fn outcome(outcome: &SlotOutcome) -> String {
    match outcome {
        SlotOutcome::Submitted(job) => format!("submitted {job}"),
        SlotOutcome::Existed(job) => format!("existed {job}"),
        SlotOutcome::Overlapped(job) => format!("overlapped {job}"),
        SlotOutcome::Missed => "missed".to_owned(),
        SlotOutcome::Refused(refusal) => format!("{}: {refusal}", refusal.code()),
    }
}

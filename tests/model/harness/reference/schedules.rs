//! Schedules. Each slot is taken once, by the first step that starts from it.

use std::sync::Arc;

use raftq_types::{
    applied::{CommandResponse, ScheduleEvent, SubmitOutcome, Submitted},
    command::{Definition, DueSlot, ScheduleAdvance, ScheduleChange},
    ids::{Index, JobId, WallMs},
    job::{OnConflict, Reason, Spec, StartTime, Status, Suspension},
    notice::FailureNotice,
    refusal::{FieldCause, Refusal},
    schedule::{NextSlot, Overlap, SlotOutcome, Taken, TakenSpan, Timing},
};

use super::{
    Model,
    rejections::{conflict, invalid},
    submit::check,
    validation::TEN_YEARS_MS,
};

const TOO_LONG_MS: u64 = TEN_YEARS_MS + 1;
/// The maximum number of reasons in a spec.
const REASONS_MAX: usize = 100;

#[derive(Clone, Debug)]
pub struct Schedule {
    pub definition: Definition,
    pub paused: bool,
    pub by: Box<str>,
    pub created_at: WallMs,
    pub defined_at: WallMs,
    pub version: Index,
    pub next: NextSlot,
    /// Every slot that was taken, in order.
    pub taken: Vec<Taken>,
    /// Ranges of consecutively taken slots.
    pub spans: Vec<TakenSpan>,
    pub last_job: Option<JobId>,
}

impl Model {
    pub(super) fn schedule(&mut self, change: &ScheduleChange) -> CommandResponse {
        let done = match change {
            ScheduleChange::Put { name, definition, if_absent } => self.define(name, definition, *if_absent),
            ScheduleChange::PutUnlessDeployed { .. } => {
                unreachable!("src/core/src/testing/tokens/deploys.rs has its tests")
            }
            ScheduleChange::Edit { .. } => unreachable!("tests/system/ui has the tests of edits"),
            ScheduleChange::Remove { name } => self.remove_schedule(name),
            ScheduleChange::Pause { name, paused } => self.pause_schedule(name, *paused),
            ScheduleChange::Advance(to) => self.advance(to),
            ScheduleChange::Backfill { .. } => unreachable!("features/batches has the tests of backfills"),
            ScheduleChange::Run { name } => {
                return match self.run_schedule(name) {
                    Ok(submitted) => CommandResponse::Submitted(vec![Ok(submitted)]),
                    Err(refusal) => CommandResponse::Refused(refusal),
                };
            }
        };
        done.map_or_else(CommandResponse::Refused, |()| CommandResponse::Done)
    }

    /// Redefining a schedule preserves its original creator and the slots that were taken. With the same timing, the
    /// next slot is not postponed.
    fn define(&mut self, name: &Arc<str>, definition: &Definition, if_absent: bool) -> Result<(), Refusal> {
        check_definition(definition)?;
        self.check_environment(&definition.spec).map_err(|_| invalid("spec.environment"))?;
        self.check_limits(&definition.spec, &[]).map_err(|_| invalid("spec.limits"))?;
        let old = self.schedules.get(name);
        if old.is_some() && if_absent {
            return Err(conflict());
        }

        let now = self.now.wall;
        let by = (&*self.principal).into();
        let same_timing = old.filter(|old| old.definition.timing == definition.timing);
        let same_slots = same_timing.filter(|old| definition.paused.is_none_or(|paused| paused == old.paused));
        let schedule = Schedule {
            definition: definition.clone(),
            paused: definition.paused.unwrap_or(old.is_some_and(|old| old.paused)),
            by: old.map_or(by, |old| old.by.clone()),
            created_at: old.map_or(now, |old| old.created_at),
            defined_at: same_timing.map_or(now, |old| old.defined_at),
            version: self.index,
            next: same_slots.map_or(NextSlot::Unplanned, |old| old.next),
            taken: old.map_or(Vec::new(), |old| old.taken.clone()),
            spans: old.map_or(Vec::new(), |old| old.spans.clone()),
            last_job: old.and_then(|old| old.last_job),
        };

        self.schedules.insert(name.clone(), schedule);
        self.effects.schedules.push((name.clone(), ScheduleEvent::Defined));
        Ok(())
    }

    /// Removes a schedule but not its jobs.
    fn remove_schedule(&mut self, name: &Arc<str>) -> Result<(), Refusal> {
        self.schedules.remove(name).ok_or_else(|| unknown(name))?;
        self.effects.schedules.push((name.clone(), ScheduleEvent::Removed));
        Ok(())
    }

    fn pause_schedule(&mut self, name: &Arc<str>, paused: bool) -> Result<(), Refusal> {
        let index = self.index;
        let schedule = self.schedules.get_mut(name).ok_or_else(|| unknown(name))?;
        if schedule.paused != paused {
            schedule.paused = paused;
            schedule.version = index;
            schedule.next = NextSlot::Unplanned;
            let news = if paused { ScheduleEvent::Paused } else { ScheduleEvent::Resumed };
            self.effects.schedules.push((name.clone(), news));
        }
        Ok(())
    }

    /// Does nothing if the schedule is paused, or is no longer at the slot from which the step starts. A slot
    /// that would run stays due during a drain.
    fn advance(&mut self, to: &ScheduleAdvance) -> Result<(), Refusal> {
        let schedule = self.schedules.get(&to.name).ok_or_else(|| unknown(&to.name))?.clone();
        if schedule.paused || schedule.version != to.version || schedule.next != to.from {
            return Ok(());
        }
        let taken = match &to.slot {
            None => None,
            Some(slot) if !slot.missed && self.drained().is_some() => return Ok(()),
            Some(slot) if self.may_take(&schedule, slot, to.to) => Some(self.take(&to.name, &schedule, slot)),
            Some(_) => return Err(invalid("slot")),
        };

        let schedule = self.schedules.get_mut(&to.name).expect("the schedule was found above");
        schedule.next = to.to;
        if let Some(taken) = &taken {
            schedule.remember(to.from == NextSlot::Slot(taken.slot), taken.slot);
        }
        if let Some(Taken { outcome: SlotOutcome::Submitted(job), .. }) = taken {
            schedule.last_job = Some(job);
        }
        if let Some(taken) = taken {
            schedule.taken.push(taken.clone());
            self.effects.schedules.push((to.name.clone(), ScheduleEvent::Taken(Box::new(taken))));
        }
        Ok(())
    }

    /// A slot can be taken if it is due, has not been taken, and precedes the next slot.
    fn may_take(&self, schedule: &Schedule, slot: &DueSlot, next: NextSlot) -> bool {
        let come = slot.at <= self.now.wall;
        let new = schedule.spans.iter().all(|span| slot.at < span.from || span.to < slot.at);
        let ahead = match next {
            NextSlot::Slot(next) => slot.at < next,
            NextSlot::Never => true,
            NextSlot::Unplanned => false,
        };
        come && new && ahead
    }

    fn take(&mut self, name: &str, schedule: &Schedule, slot: &DueSlot) -> Taken {
        let busy = |job: &JobId| {
            self.jobs.get(job).is_some_and(|job| match job.status() {
                Status::Suspended => job.is_suspended(Suspension::Unschedulable),
                status => !status.is_final(),
            })
        };

        let outcome = match schedule.last_job.filter(busy) {
            _ if slot.missed => SlotOutcome::Missed,
            Some(job) if schedule.definition.overlap == Overlap::Skip => SlotOutcome::Overlapped(job),
            _ => {
                match self.submit_for(name, schedule, Some(slot.at), &format!("schedule {name}, slot {}", slot.text)) {
                    Ok(Submitted { id, outcome: SubmitOutcome::Created }) => SlotOutcome::Submitted(id),
                    Ok(Submitted { id, .. }) => SlotOutcome::Existed(id),
                    // The schedule stores the rejection, so the model must state its cause.
                    Err(refusal) => SlotOutcome::Refused(match self.undefined_limit(&schedule.definition.spec, &[]) {
                        Some(name) if refusal == invalid("limits") => FieldCause::UnknownLimit { name }.at("limits"),
                        _ => refusal,
                    }),
                }
            }
        };

        let notice = match &outcome {
            SlotOutcome::Missed => {
                let why = format!("slot {} was missed", slot.text).into();
                Some(FailureNotice::Slot { schedule: name.into(), at: slot.at, why })
            }
            SlotOutcome::Refused(refusal) => Some(FailureNotice::RejectedSlot {
                schedule: name.into(),
                at: slot.at,
                slot: (*slot.text).into(),
                refusal: refusal.clone(),
            }),
            SlotOutcome::Submitted(_) | SlotOutcome::Existed(_) | SlotOutcome::Overlapped(_) => None,
        };
        if let Some(notice) = notice {
            self.note(&schedule.definition.spec.policy.on_failure, notice);
        }

        Taken { slot: slot.at, at: self.now.wall, outcome }
    }

    /// Submits a job immediately, even if the schedule is paused or its last job is still running.
    fn run_schedule(&mut self, name: &str) -> Result<Submitted, Refusal> {
        let schedule = self.schedules.get(name).ok_or_else(|| unknown(name))?.clone();
        let why = format!("schedule {name}, asked for by {}", self.principal);
        let submitted = self.submit_for(name, &schedule, None, &why)?;
        self.schedules.get_mut(name).expect("the schedule was found above").last_job = Some(submitted.id);
        Ok(submitted)
    }

    /// Submits a job with a reason that identifies its slot.
    fn submit_for(
        &mut self,
        name: &str,
        schedule: &Schedule,
        slot: Option<WallMs>,
        why: &str,
    ) -> Result<Submitted, Refusal> {
        if let Some(drained) = self.drained() {
            return Err(drained);
        }

        let mut spec = Spec::clone(&schedule.definition.spec);
        spec.name.get_or_insert_with(|| name.into());
        spec.submitted_by = Some(schedule.by.clone());
        spec.comment.get_or_insert_with(|| format!("submitted by schedule {name}").into());
        spec.reasons.truncate(REASONS_MAX - 1);
        spec.reasons.push(Reason { source: "schedule".into(), text: why.into(), at: self.now.wall });
        spec.slot = slot;
        spec.schedule = Some(name.into());
        if schedule.definition.overlap == Overlap::Skip {
            spec.limits.push((format!("schedule.{name}").into(), Some(1)));
        }

        // One failure must not stop a schedule, so by default a failed job does not hold its key.
        let plans = self.plan(&[Ok(Arc::new(spec))], OnConflict::AddIfFailed, &[]);
        self.submit_each(plans, OnConflict::AddIfFailed).remove(0)
    }
}

impl Schedule {
    /// Retains the sixteen newest spans, ordered by their end times.
    fn remember(&mut self, was_planned: bool, slot: WallMs) {
        match self.spans.pop() {
            Some(span) if was_planned && span.to < slot => self.spans.push(TakenSpan { from: span.from, to: slot }),
            other => self.spans.extend(other.into_iter().chain([TakenSpan { from: slot, to: slot }])),
        }
        if self.spans.len() > 16 {
            let newest = self.spans.pop().expect("there are more");
            let first = self.spans.iter().map(|span| span.to).min().expect("there are more");
            let at = self.spans.iter().position(|span| span.to == first).expect("it was found");
            self.spans.remove(at);
            self.spans.push(newest);
        }
    }
}

fn unknown(name: &str) -> Refusal {
    Refusal::NoSchedule { name: name.into() }
}

fn check_definition(definition: &Definition) -> Result<(), Refusal> {
    if let Timing::Every { ms: 0..1000 | TOO_LONG_MS.. } = definition.timing {
        return Err(invalid("every_ms"));
    }
    let spec = &definition.spec;
    check(spec).map_err(|refusal| match refusal {
        Refusal::Invalid { field, .. } => invalid(format!("spec.{field}")),
        other => other,
    })?;
    let invalid_field = None
        .or(matches!(spec.when, StartTime::RunAt(_)).then_some("run_at_ms"))
        .or(spec.ops.iter().any(|op| !op.depends.is_empty()).then_some("depends"))
        .or(spec.batch_name.is_some().then_some("as"));
    invalid_field.map_or(Ok(()), |field| Err(invalid(format!("spec.{field}"))))
}

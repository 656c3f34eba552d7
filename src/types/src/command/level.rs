//! Prepares a command for the log, so that every member can decode the command at the current feature level.

use crate::{
    command::{
        AttemptFacts, BatchItem, Claim, ClaimTarget, Command, Definition, LeaseAction, LeaseActionModifier,
        NewLogEntry, ScheduleChange, WorkerChange, workflow::StepAction,
    },
    feature_level::{FeatureLevel, Rules},
    job::Spec,
    refusal::Refusal,
    resources::Supplies,
    spec::validate::require,
};

impl Command {
    /// Drops the hints that an older member cannot decode. Workers and pools always send the newest form, because no
    /// job can depend on these hints until the level allows them.
    pub fn downgrade(&mut self, rules: &Rules) {
        match self {
            Self::Claim(claim) => claim.downgrade(rules),
            Self::Leases { items, claim } => {
                claim.iter_mut().for_each(|claim| claim.downgrade(rules));
                items.iter_mut().for_each(|item| item.action.downgrade(rules));
                for report in items.iter_mut().filter_map(|item| item.action.report_mut()) {
                    if !rules.attempt_facts {
                        report.facts = AttemptFacts::default();
                    }
                    if !rules.applications {
                        report.summary = None;
                    }
                }
            }
            Self::Worker(WorkerChange::Register(registration)) => {
                *self = Self::Worker(registration.clone().into_change(rules));
            }
            Self::Submit { jobs, .. } | Self::SubmitOnce { jobs, .. } | Self::SubmitAgain { jobs, .. } => {
                jobs.iter_mut().flatten().for_each(|spec| Spec::downgrade(spec, rules));
            }
            Self::Edit { edit, .. } | Self::EditNeeds { edit, .. } => {
                edit.spec.iter_mut().flatten().for_each(|spec| Spec::downgrade(spec, rules));
            }
            Self::Schedule(ScheduleChange::Put { definition, .. }) => Spec::downgrade(&mut definition.spec, rules),
            Self::IfVersion { command, .. } | Self::As(_, command) | Self::Anonymous(command) => {
                command.downgrade(rules);
            }
            _ => {}
        }
    }

    /// Rejects the jobs that an older member cannot decode, because that member would stop. Also converts the
    /// rejections that the command carries to a form that every member can decode.
    pub fn refuse_newer(&mut self, level: FeatureLevel) {
        self.refuse_newer_with(level, &|refusal| refusal);
    }

    /// Like [`Self::refuse_newer`], but passes each rejection through `explain`.
    pub fn refuse_newer_with(&mut self, level: FeatureLevel, explain: &dyn Fn(Refusal) -> Refusal) {
        let refuse = |job: &mut BatchItem| {
            if let Some(refusal) = job.as_ref().ok().and_then(|spec| spec.check_level(level).err()) {
                *job = Err(explain(refusal));
            }
            if let Err(refusal) = job {
                refusal.downgrade(level.rules());
            }
        };

        match self {
            Self::Submit { jobs, .. } | Self::SubmitOnce { jobs, .. } | Self::SubmitAgain { jobs, .. } => {
                jobs.iter_mut().for_each(refuse);
            }
            Self::Leases { items, .. } => items.iter_mut().flat_map(|item| item.action.jobs_mut()).for_each(refuse),
            Self::Edit { edit, .. } | Self::EditNeeds { edit, .. } => {
                if let Ok(Some(spec)) = &edit.spec
                    && let Err(refusal) = spec.check_level(level)
                {
                    edit.spec = Err(explain(refusal));
                }
                if let Err(refusal) = &mut edit.spec {
                    refusal.downgrade(level.rules());
                }
            }
            Self::IfVersion { command, .. } | Self::As(_, command) | Self::Anonymous(command) => {
                command.refuse_newer_with(level, explain);
            }
            _ => {}
        }
    }

    /// Rejects a command that an older member cannot decode, because that member would stop. [`Command::refuse_newer`]
    /// does the same for individual jobs.
    pub fn check_level(&self, level: FeatureLevel) -> Result<(), Refusal> {
        let rules = level.rules();
        if let Some(rule) = self.facts().rule {
            require((rule.is_active)(rules), rule.feature)?;
        }

        match self {
            Self::Claim(claim) => claim.check_level(rules),
            Self::Leases { items, claim } => {
                items.iter().try_for_each(|item| item.action.check_level(rules))?;
                claim.as_ref().map_or(Ok(()), |claim| claim.check_level(rules))
            }
            Self::Schedule(
                ScheduleChange::Put { definition, .. } | ScheduleChange::PutUnlessDeployed { definition, .. },
            ) => definition.check_level(level),
            Self::Deploy(deploy) | Self::DeployWithQueues(deploy, _) => {
                deploy.schedules.values().try_for_each(|definition| definition.check_level(level))
            }
            Self::SignalByKey { job: Some(spec), .. } => spec.check_level(level),
            Self::Chunk { command, .. }
            | Self::IfVersion { command, .. }
            | Self::As(_, command)
            | Self::Anonymous(command) => command.check_level(level),
            _ => Ok(()),
        }
    }
}

impl Definition {
    fn check_level(&self, level: FeatureLevel) -> Result<(), Refusal> {
        require(level.rules().run_outcomes || !self.whole_run, "an overlap policy for whole runs")?;
        self.spec.check_level(level)
    }
}

impl Claim {
    fn downgrade(&mut self, rules: &Rules) {
        self.start_rerunnable &= rules.offers;
        self.steps &= rules.workflows;
        self.step_outcomes &= rules.step_outcomes;
        if !rules.backfilling {
            self.rivals = Vec::new();
        }
        for rival in &mut self.rivals {
            rival.step_outcomes &= rules.step_outcomes;
        }

        if !rules.devices {
            self.gpu_ids = Vec::new();
            self.gpu_jobs_only = false;
        }
        if !rules.instances {
            self.instance = 0;
        }
        if !rules.named_resources {
            self.named_resources = Supplies::default();
            self.largest_first = false;
        }

        if let ClaimTarget::Ahead { queues, slots } = &self.wanted
            && !(self.pool || rules.worker_prefetch)
        {
            // A claim must request at least one job, so a worker without a free slot claims from no queue.
            let queues = if *slots > 0 { queues.clone() } else { Vec::new() };
            self.max = (*slots).max(1);
            self.wanted = ClaimTarget::Queues(queues);
        }
    }

    fn check_level(&self, rules: &Rules) -> Result<(), Refusal> {
        match self.wanted {
            ClaimTarget::AnyState(_) => require(rules.claim_any_state, "any_state"),
            ClaimTarget::Ahead { .. } if self.pool => require(rules.prefetch, "a claim ahead of free slots"),
            ClaimTarget::Queues(_) | ClaimTarget::Ids(_) | ClaimTarget::Ahead { .. } => Ok(()),
        }
    }
}

impl LeaseAction {
    fn downgrade(&mut self, rules: &Rules) {
        match self {
            Self::ReleaseWithCause { delay_ms, reason, .. } if !rules.release_causes => {
                *self = Self::Release { delay_ms: *delay_ms, reason: reason.take() };
            }
            Self::With(action, LeaseActionModifier::Inherit(_)) if !rules.successors_keep_work => {
                action.downgrade(rules);
                *self = std::mem::replace(&mut **action, Self::Bury { reason: None });
            }
            Self::With(action, _) => action.downgrade(rules),
            _ => self.jobs_mut().iter_mut().flatten().for_each(|spec| Spec::downgrade(spec, rules)),
        }
    }

    fn check_level(&self, rules: &Rules) -> Result<(), Refusal> {
        match self {
            Self::With(action, modifier) => {
                match modifier {
                    LeaseActionModifier::Remove => require(rules.lease_modifiers, "remove"),
                    LeaseActionModifier::Priority(_) => require(rules.lease_modifiers, "priority"),
                    LeaseActionModifier::DelayLimit { .. } => require(rules.rate_limits, "delay_limit"),
                    LeaseActionModifier::FailedSteps(_) => require(rules.workflows, "failed_steps"),
                    LeaseActionModifier::Run(_) => require(rules.step_outcomes, "step outcomes"),
                    LeaseActionModifier::RaisedByHandler => require(rules.step_outcomes, "raised_by_handler"),
                    LeaseActionModifier::Log { entries, .. } => {
                        let has_places = entries.iter().any(|entry| matches!(entry, NewLogEntry::PlacedValue { .. }));
                        require(rules.streams, "an emitted value")?;
                        require(rules.values_have_places || !has_places, "log.place")
                    }
                    LeaseActionModifier::Receipt(receipt) => {
                        require(rules.receipts, "receipt")?;
                        require(rules.final_runs_follow_work || receipt.compensations.is_empty(), "compensations")
                    }
                    LeaseActionModifier::Continue | LeaseActionModifier::Inherit(_) => {
                        require(rules.receipts, "continue_as")
                    }
                }?;
                action.check_level(rules)
            }
            Self::Record(new) | Self::Suspend(new) => {
                require(rules.workflows, "steps")?;
                let closes_steps = new.steps.iter().any(|step| matches!(step.action, StepAction::Close(_)));
                require(rules.step_outcomes || !closes_steps, "step outcomes")
            }
            Self::SuccessKeepingJobs { .. } => require(rules.deferred_children, "jobs that are kept"),
            Self::Start { .. }
            | Self::Touch { .. }
            | Self::Success { .. }
            | Self::Failure { .. }
            | Self::Release { .. }
            | Self::ReleaseWithCause { .. }
            | Self::Bury { .. } => Ok(()),
        }
    }
}

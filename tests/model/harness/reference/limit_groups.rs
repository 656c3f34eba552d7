//! Limit groups: concurrency limits, rates and delays (docs/guides/limits-and-fairness.md).

use std::{collections::BTreeSet, sync::Arc};

use raftq_core::rows::{LimitSource, LimitSources};
use raftq_types::{
    applied::CommandResponse,
    command::LimitChange,
    ids::{ClusterMs, JobId},
    job::Spec,
    rate::{Rate, RateWindow},
    refusal::Refusal,
};

use super::{
    Model,
    job::Job,
    rejections::{conflict, invalid},
    validation::{TEN_YEARS_MS, is_valid_rate},
};

#[derive(Clone, Debug, Default)]
pub struct LimitGroup {
    pub max: Option<u32>,
    pub rate: Option<Rate>,
    pub window: RateWindow,
    pub delayed_until: Option<ClusterMs>,
    /// Whether the group can be evicted, because no operator has set it and no job relies on it.
    pub is_implicit: bool,
    pub sources: LimitSources,
}

impl LimitGroup {
    fn is_defined(&self) -> bool {
        self.max.is_some() || self.rate.is_some()
    }

    fn is_removed(&self) -> bool {
        [self.sources.max, self.sources.rate].contains(&LimitSource::Removed)
    }

    fn drop_removed(&mut self) {
        if self.sources.max == LimitSource::Removed {
            (self.max, self.sources.max) = (None, LimitSource::Jobs);
        }
        if self.sources.rate == LimitSource::Removed {
            (self.rate, self.sources.rate, self.window) = (None, LimitSource::Jobs, RateWindow::default());
        }
        if !self.is_defined() {
            (self.is_implicit, self.sources) = (true, LimitSources::default());
        }
    }

    pub(super) fn blocked_until(&self) -> Option<ClusterMs> {
        let exhausted = self.rate.filter(|rate| self.window.remaining(*rate) == 0);
        self.delayed_until.max(exhausted.and_then(|rate| self.window.first_expiry(rate)))
    }

    fn expire(&mut self, now: ClusterMs) {
        self.delayed_until.take_if(|until| *until <= now);
        if let Some(rate) = self.rate {
            self.window.expire(rate, now);
        }
    }
}

impl Job {
    pub(super) fn limit_groups(&self) -> BTreeSet<&Arc<str>> {
        self.spec.limits.iter().map(|(name, _)| name).collect()
    }

    pub(super) fn is_limited_by(&self, group: &str) -> bool {
        self.spec.limits.iter().any(|(name, _)| &**name == group)
    }
}

impl Model {
    pub(super) fn edit_limit(&mut self, name: &Arc<str>, change: &LimitChange) -> Result<CommandResponse, Refusal> {
        if change.rate.flatten().is_some_and(|rate| !is_valid_rate(rate)) {
            return Err(invalid("rate"));
        }
        if change.delay_ms.is_some_and(|ms| ms > TEN_YEARS_MS) {
            return Err(invalid("delay_ms"));
        }

        let now = self.now.cluster;
        let is_named = self.live().any(|job| job.is_limited_by(name));
        let group = self.limits.entry(name.clone()).or_default();
        let visible = |group: &LimitGroup| {
            (group.max, group.rate, group.is_removed(), group.blocked_until().map(|until| until.max(now)))
        };
        let before = visible(group);

        // A change that would leave no limit only marks the values, which stay for the group's live jobs.
        let mut kept = group.clone();
        kept.drop_removed();
        let is_removal = (change.max.unwrap_or(kept.max), change.rate.unwrap_or(kept.rate)) == (None, None);
        if is_removal && is_named && change.max == Some(None) && group.max == Some(0) {
            return Err(conflict());
        }
        let source = |has_value| match (is_removal, has_value) {
            (false, _) => LimitSource::Operator,
            (true, true) => LimitSource::Removed,
            (true, false) => LimitSource::Jobs,
        };
        group.sources.max = change.max.map_or(group.sources.max, |_| source(group.max.is_some()));
        group.sources.rate = change.rate.map_or(group.sources.rate, |_| source(group.rate.is_some()));
        if !is_removal {
            (group.max, group.rate) = (change.max.unwrap_or(group.max), change.rate.unwrap_or(group.rate));
        }
        if group.rate.is_none() {
            group.window = RateWindow::default();
        }
        group.delayed_until = change.delay_ms.map(|ms| now.after(ms)).or(group.delayed_until);
        group.expire(now);
        // A delay does not protect a group from eviction.
        let pins = !is_removal && (change.max.is_some() || change.rate.is_some());
        group.is_implicit = !group.is_defined() || (group.is_implicit && !pins);
        if !is_named {
            group.drop_removed();
        }

        self.effects.settings |= visible(group) != before;
        self.drop_empty_limits();
        Ok(CommandResponse::Done)
    }

    /// Every group of a job needs a limit, which the job itself or an `earlier` job of its batch can declare.
    pub(super) fn check_limits(&self, spec: &Spec, earlier: &[&Spec]) -> Result<(), Refusal> {
        self.undefined_limit(spec, earlier).map_or(Ok(()), |_| Err(invalid("limits")))
    }

    pub(super) fn undefined_limit(&self, spec: &Spec, earlier: &[&Spec]) -> Option<Box<str>> {
        let is_defined = |name: &Arc<str>| {
            self.limits.get(name).is_some_and(LimitGroup::is_defined)
                || earlier.iter().chain([&spec]).any(|other| declares(other, name))
        };
        spec.limits.iter().find(|(name, _)| !is_defined(name)).map(|(name, _)| (&**name).into())
    }

    /// A new job replaces the values of earlier jobs in a group whose live jobs, if any, have all failed.
    pub(super) fn redefine_idle_limits(&mut self, spec: &Spec) {
        for (name, max) in &spec.limits {
            let is_idle = !self.live().any(|job| job.is_limited_by(name) && !job.has_failed());
            let Some(group) = self.limits.get_mut(name).filter(|group| is_idle && group.is_defined()) else { continue };
            if group.sources.max == LimitSource::Jobs {
                group.max = max.or(group.max);
            }
            if group.sources.rate == LimitSource::Jobs {
                group.rate = spec.rates.get(name).copied().or(group.rate);
            }
        }
    }

    /// A job tightens each value that no operator has set.
    pub(super) fn create_limits(&mut self, spec: &Spec) {
        for (name, max) in &spec.limits {
            let group = self.limits.entry(name.clone()).or_default();
            group.is_implicit = !group.is_defined() || (group.is_implicit && declares(spec, name));
            if let Some(max) = max.filter(|_| group.sources.max != LimitSource::Operator) {
                group.max = Some(group.max.map_or(max, |old| old.min(max)));
            }
            if let Some(rate) = spec.rates.get(name).filter(|_| group.sources.rate != LimitSource::Operator) {
                group.rate = Some(group.rate.map_or(*rate, |old| old.within(*rate)));
            }
            if !group.is_defined() && !declares(spec, name) {
                (group.max, group.sources.max) = (Some(0), LimitSource::Removed);
            }
        }
    }

    /// After each request, the removed values of the groups without live jobs disappear.
    pub(super) fn complete_limit_removals(&mut self) {
        let named: BTreeSet<Arc<str>> = self.live().flat_map(Job::limit_groups).cloned().collect();
        for (_, group) in self.limits.iter_mut().filter(|(name, _)| !named.contains(*name)) {
            group.drop_removed();
        }
        self.drop_empty_limits();
    }

    /// Returns the groups that a lease holder delays: the named group of its job, or all of them.
    pub(super) fn groups_to_delay(&self, id: JobId, name: Option<&Arc<str>>) -> Result<Vec<Arc<str>>, Refusal> {
        let job = &self.jobs[&id];
        match name {
            None => Ok(job.limit_groups().into_iter().cloned().collect()),
            Some(name) if job.is_limited_by(name) => Ok(vec![name.clone()]),
            Some(_) => Err(invalid("delay_limit.name")),
        }
    }

    /// The longest delay applies.
    pub(super) fn delay_limits(&mut self, names: Vec<Arc<str>>, delay_ms: u64) {
        let delay_ms = delay_ms.min(self.settings.longest_limit_delay_ms());
        for name in names.into_iter().filter(|_| delay_ms > 0) {
            let group = self.limits.entry(name).or_default();
            group.is_implicit |= !group.is_defined();
            group.delayed_until = group.delayed_until.max(Some(self.now.cluster.after(delay_ms)));
        }
    }

    pub(super) fn count_against_rates(&mut self, id: JobId) {
        for (_, group) in self.limits.iter_mut().filter(|(name, _)| self.jobs[&id].is_limited_by(name)) {
            if let Some(rate) = group.rate {
                group.window.expire(rate, self.now.cluster);
                group.window.record(rate, self.now.cluster);
            }
        }
    }

    /// A tick handles a group when the group reopens, or when all of its claims are one period old.
    pub(super) fn expire_limits(&mut self) {
        for group in self.limits.values_mut() {
            let deadline = group.blocked_until().or_else(|| group.window.last_expiry(group.rate?));
            if deadline.is_some_and(|at| at <= self.now.cluster) {
                group.expire(self.now.cluster);
            }
        }
        self.drop_empty_limits();
    }

    fn drop_empty_limits(&mut self) {
        self.limits.retain(|_, group| group.is_defined() || group.delayed_until.is_some());
    }

    pub(super) fn has_slots(&self, job: &Job) -> bool {
        job.spec.limits.iter().all(|(name, _)| self.has_slot(name, job))
    }

    /// Returns `None` if the group is unlimited.
    pub(super) fn free_slots(&self, name: &str) -> Option<u32> {
        let group = self.limits.get(name)?;
        let by_concurrency = group.max.map(|max| max.saturating_sub(self.holders(name).count() as u32));
        let by_rate = group.rate.map(|rate| group.window.remaining(rate));
        [by_concurrency, by_rate, group.delayed_until.map(|_| 0)].into_iter().flatten().min()
    }

    pub(super) fn holders<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a Job> {
        self.jobs.values().filter(move |job| job.leased_op().is_some() && job.is_limited_by(group))
    }
}

fn declares(spec: &Spec, group: &Arc<str>) -> bool {
    spec.rates.contains_key(group) || spec.limits.iter().any(|(name, max)| name == group && max.is_some())
}

//! Waits until a list of jobs may have a match.

use std::time::Duration;

use raftq_api::{Field, Filter, Source, endpoints::StuckJob};
use raftq_raft::{Consistency, StateView};
use raftq_types::{ids::JobId, job::Status};
use tokio::{sync::watch, time::Instant};

use crate::{
    http::{
        error::ApiError,
        request::{ApiRequest, run_blocking},
    },
    views::jobs::{
        list::{IdsCursor, ListMode, ListRequest},
        select::JobSelector,
        stuck,
    },
    waiters::{KeyedWaiter, ListKey, is_settled},
};

/// The minimum interval between state reads while a request waits for jobs that it does not name.
const REREAD_INTERVAL: Duration = Duration::from_millis(20);
/// How long a request can wait for its jobs before it makes sure that this node is still the leader.
const CONFIRMATION_DELAY: Duration = Duration::from_millis(10);
/// Also the least time that a request for stuck jobs waits, so that a client that ignores them does not spin.
const STUCK_CHECK_INTERVAL: Duration = Duration::from_secs(1);

pub enum WaitEnd {
    Changed,
    /// The time is up, the client has left, or these jobs cannot run.
    Over(Vec<StuckJob>),
}

/// The changes that can give a list a match.
pub enum ListWaiter<'a> {
    /// One of the listed jobs finishes, fails or is put on hold.
    Settling(KeyedWaiter<'a, JobId>),
    /// One of the listed jobs changes.
    Changing(KeyedWaiter<'a, JobId>),
    /// A job changes that has a property of all matches.
    Related(KeyedWaiter<'a, ListKey>),
    /// Any job changes.
    Anything(watch::Receiver<(u64, u32)>),
}

impl<'a> ListWaiter<'a> {
    /// Call this before the first read, so that no change is missed.
    pub fn register(call: &'a ApiRequest, request: &ListRequest) -> Self {
        let waiters = &call.http.waiters;
        let selection = &request.selection;
        match &request.listing {
            ListMode::ExplicitIds { ids, .. } if awaits_settling(request) => {
                Self::Settling(waiters.settled_jobs.register_all(ids.clone()))
            }
            ListMode::ExplicitIds { ids, .. } if follows_own_changes(request) => {
                Self::Changing(waiters.jobs.register_all(ids.clone()))
            }
            // A deleted job is listed as missing, whatever its properties were.
            ListMode::ExplicitIds { .. } => Self::Anything(waiters.events.subscribe()),
            _ if selection.filter.as_ref().is_some_and(reads_other_jobs) => Self::Anything(waiters.events.subscribe()),
            _ => Self::Related(waiters.lists.register(required_keys(selection))),
        }
    }

    /// Opens the view for the first read. A short job ends with a write that confirms the leader, so the request waits
    /// for that write instead of competing with it.
    pub async fn first_view(&self, call: &ApiRequest, until: Instant) -> Result<StateView, ApiError> {
        let Self::Settling(waiter) = self else { return call.view().await };
        let node = &call.http.node;
        let is_linearizable = call.context.consistency == Consistency::Linearizable;
        let Some(read_start) = node.start_read().filter(|_| is_linearizable) else { return call.view().await };

        // The notification is created before the read, so that a job that settles in between ends the wait.
        let woken = waiter.changed().notified();
        let view = call.view_at(Consistency::Local, 0, call.context.deadline).await?;
        let are_unsettled = view.with_state(|reading| {
            waiter.keys().iter().all(|id| reading.state().job(*id).is_some_and(|job| !is_settled(job.status())))
        });
        if are_unsettled {
            let delay = CONFIRMATION_DELAY.min(call.context.timeout / 4);
            call.wait(until.min(Instant::now() + delay), woken).await;
        }

        // Unless a write has confirmed the leader in the meantime, the local view might be stale.
        if !node.is_read_confirmed(read_start) {
            return call.view().await;
        }
        call.view_at(Consistency::Local, 0, until.max(call.context.deadline)).await
    }

    /// Forgets the changes so far. Call this before each read.
    pub fn mark_unchanged(&mut self) {
        match self {
            Self::Settling(waiter) | Self::Changing(waiter) => drop(waiter.take_changed()),
            Self::Related(waiter) => drop(waiter.take_changed()),
            Self::Anything(events) => events.mark_unchanged(),
        }
    }

    /// Waits for a change, and meanwhile checks whether the awaited jobs can still run. That changes none of those jobs,
    /// so nothing would wake the request.
    pub async fn wait(
        &mut self,
        call: &ApiRequest,
        request: &ListRequest,
        until: Instant,
    ) -> Result<WaitEnd, ApiError> {
        let mut may_get_stuck = matches!(self, Self::Settling(_));
        loop {
            let check_at = if may_get_stuck { until.min(Instant::now() + STUCK_CHECK_INTERVAL) } else { until };
            if self.wait_for_change(call, request, check_at).await? {
                return Ok(WaitEnd::Changed);
            }
            if !may_get_stuck || Instant::now() < check_at {
                return Ok(WaitEnd::Over(Vec::new()));
            }

            match find_stuck(call, request, until).await? {
                Some(stuck) if !stuck.is_empty() => return Ok(WaitEnd::Over(stuck)),
                _ if check_at == until => return Ok(WaitEnd::Over(Vec::new())),
                stuck => may_get_stuck = stuck.is_some(),
            }
        }
    }

    /// Returns false if the wait times out or the client stops sending.
    async fn wait_for_change(
        &mut self,
        call: &ApiRequest,
        request: &ListRequest,
        until: Instant,
    ) -> Result<bool, ApiError> {
        match self {
            Self::Settling(waiter) => Ok(!wait_for_keys(call, waiter, until).await.is_empty()),
            Self::Changing(waiter) => wait_for_match(call, request, waiter, until).await,
            Self::Related(waiter) => {
                let next_read_at = Instant::now() + REREAD_INTERVAL;
                let has_changed = !wait_for_keys(call, waiter, until).await.is_empty();
                tokio::time::sleep_until(next_read_at.min(until)).await;
                Ok(has_changed)
            }
            Self::Anything(events) => {
                let next_read_at = Instant::now() + REREAD_INTERVAL;
                let change = call.wait(until, events.changed()).await;
                tokio::time::sleep_until(next_read_at.min(until)).await;
                Ok(matches!(change, Some(Ok(()))))
            }
        }
    }
}

/// Returns `None` unless the request waits for jobs that have pending dependencies.
pub async fn find_stuck(
    call: &ApiRequest,
    request: &ListRequest,
    until: Instant,
) -> Result<Option<Vec<StuckJob>>, ApiError> {
    let ListMode::ExplicitIds { ids, .. } = &request.listing else { return Ok(None) };
    if !awaits_settling(request) {
        return Ok(None);
    }

    let view = call.view_at(Consistency::Local, 0, until.max(call.context.deadline)).await?;
    let redaction = call.redaction();
    let ids = stuck::with_pending_dependencies(&view, ids, &redaction);
    if ids.is_empty() {
        return Ok(None);
    }
    call.run_reader(view, move |view| Ok(Some(stuck::find(view, &ids, &redaction)))).await
}

fn awaits_settling(request: &ListRequest) -> bool {
    follows_own_changes(request)
        && Status::ALL.into_iter().all(|status| is_settled(status) || !request.selection.includes_status(status))
}

/// A filter or a group can begin to match without a change to the job itself.
fn follows_own_changes(request: &ListRequest) -> bool {
    request.selection.filter.is_none() && request.selection.group.is_none()
}

/// Returns whether the filter can begin to match a job because other jobs have changed.
fn reads_other_jobs(filter: &Filter) -> bool {
    filter.fields().iter().any(|field| field.source() == Source::State)
}

/// Returns properties of which every match has one. The more specific a property is, the fewer jobs wake the request.
fn required_keys(selection: &JobSelector) -> Vec<ListKey> {
    let specific = [
        selection.unique.as_deref().map(|key| ListKey::UniqueKey(key.into())),
        selection.group.as_deref().map(|group| ListKey::Group(group.into())),
        selection.name.as_deref().map(|name| ListKey::Name(name.into())),
        selection.queue.as_deref().map(|queue| ListKey::Queue(queue.into())),
        selection.tenant.as_deref().map(|tenant| ListKey::Tenant(tenant.into())),
    ];
    match specific.into_iter().flatten().next() {
        Some(key) => vec![key],
        None => {
            Status::ALL.into_iter().filter(|status| selection.includes_status(*status)).map(ListKey::Status).collect()
        }
    }
}

/// Returns the keys that have changed, or none if the wait is over.
async fn wait_for_keys<K: Clone + Ord>(call: &ApiRequest, waiter: &KeyedWaiter<'_, K>, until: Instant) -> Vec<K> {
    while Instant::now() < until && !call.http.waiters.is_shut_down() {
        let woken = waiter.changed().notified();
        let changed = waiter.take_changed();
        if !changed.is_empty() || call.wait(until, woken).await.is_none() {
            return changed.into_iter().collect();
        }
    }
    Vec::new()
}

/// Waits until one of the request's jobs matches. Only the jobs that have changed are read, so no pause is needed.
async fn wait_for_match(
    call: &ApiRequest,
    request: &ListRequest,
    waiter: &KeyedWaiter<'_, JobId>,
    until: Instant,
) -> Result<bool, ApiError> {
    loop {
        let changed = wait_for_keys(call, waiter, until).await;
        // If all jobs have changed, the probe would be the whole read.
        if changed.is_empty() || changed.len() == waiter.keys().len() {
            return Ok(!changed.is_empty());
        }

        let listing = ListMode::ExplicitIds { ids: changed, start: IdsCursor::default() };
        let probe = ListRequest {
            listing,
            selection: request.selection.clone(),
            fields: [Field::Id].into(),
            limit: request.limit,
            removed_jobs: request.removed_jobs.clone(),
        };
        let view = call.view_at(Consistency::Local, 0, until.max(call.context.deadline)).await?;
        if run_blocking(move || Ok(!probe.execute(&view).value.jobs.is_empty())).await? {
            return Ok(true);
        }
    }
}

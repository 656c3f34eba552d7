//! Watches for the cluster's requests to stop or return jobs, so that they do not wait for the next renewal.

use std::{collections::BTreeMap, time::Duration};

use raftq_api::{
    LeaseId, StopCause, StopListResponse, StopView,
    endpoints::{StopsQuery, WatchStops},
};
use raftq_client::ClientError;
use tokio::time::Instant;

use super::{REPORT_TIMEOUT, RETRY_DELAY, RemoteWorker, lease_requests::cancel_signal};
use crate::leases::CancelSignal;

const POLL_WAIT: Duration = Duration::from_secs(10);

/// The cluster's latest list of stop requests for this worker's name.
#[derive(Default)]
pub(super) struct StopList {
    version: u64,
    /// The requests whose lease is unknown or not yet confirmed. A request can arrive before its grant.
    open: Vec<StopView>,
    handled: BTreeMap<LeaseId, StopView>,
    /// The end of the pause after a failed poll.
    retry_at: Option<Instant>,
}

impl StopList {
    pub fn retry_at(&self) -> Option<Instant> {
        self.retry_at
    }

    fn replace(&mut self, list: StopListResponse) {
        let (handled, open): (Vec<_>, _) =
            list.stops.into_iter().partition(|stop| self.handled.get(&stop.lease) == Some(stop));
        self.handled.clear();
        self.handled.extend(handled.into_iter().map(|stop| (stop.lease, stop)));
        self.open = open;
        self.version = list.version;
    }

    /// Returns each request once, as soon as `is_held` accepts its lease.
    fn take(&mut self, is_held: impl Fn(LeaseId) -> bool) -> Vec<StopView> {
        let due: Vec<_> = self.open.extract_if(.., |stop| is_held(stop.lease)).collect();
        self.handled.extend(due.iter().map(|stop| (stop.lease, stop.clone())));
        due
    }
}

impl RemoteWorker<'_> {
    /// Keeps a poll open while the worker holds jobs.
    pub(super) fn send_stops_poll(&mut self, now: Instant) {
        self.stops.retry_at.take_if(|at| *at <= now);
        if self.holder.table().is_idle() || self.pending_stops.is_some() || self.stops.retry_at.is_some() {
            return;
        }

        let query = StopsQuery { since: Some(self.stops.version), wait_ms: Some(POLL_WAIT.as_millis() as u64) };
        let call = self.context.client.endpoint(WatchStops(self.worker_ref.id.to_string())).query(&query);
        let call = call.waiting(POLL_WAIT).deadline(now + POLL_WAIT + REPORT_TIMEOUT);
        self.pending_stops = Some(Box::pin(async move { call.send().await }));
    }

    /// Errors are not reported, because renewals fail for the same causes, and also deliver stop requests.
    pub(super) fn handle_stops_response(&mut self, response: Result<StopListResponse, ClientError>) {
        self.pending_stops = None;
        match response {
            Ok(list) => self.stops.replace(list),
            Err(_) => self.stops.retry_at = Some(Instant::now() + RETRY_DELAY),
        }
    }

    /// Carries out the new requests. The renewal starts the grace period in the cluster.
    pub(super) fn apply_stop_requests(&mut self) {
        let table = self.holder.table();
        let requests = self.stops.take(|lease| table.holds(lease) && !table.is_reserved(lease));

        for StopView { lease, stop, cancel, .. } in requests {
            match stop {
                StopCause::Canceled => {
                    self.holder.stop(lease, cancel_signal(&cancel).unwrap_or(CancelSignal::Term));
                    self.holder.renew(lease);
                }
                StopCause::Timeout => {
                    self.holder.time_out(lease);
                    self.holder.renew(lease);
                }
                StopCause::Recall => self.holder.recall(lease),
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use raftq_api::JobId;
    use raftq_types::job::StopRequest;

    use super::*;

    #[test]
    fn stop_request_waits_for_its_grant_and_is_handled_once() {
        let stop = |lease, signal| StopView::new(JobId(1), LeaseId(lease), StopRequest::Canceled(signal));
        let [first, second, kill] =
            [stop(1, CancelSignal::Term), stop(2, CancelSignal::Term), stop(1, CancelSignal::Kill)];
        let mut list = StopList::default();

        list.replace(StopListResponse { version: 1, stops: vec![first.clone(), second.clone()] });
        assert_eq!(list.take(|lease| lease.0 == 1), std::slice::from_ref(&first));

        list.replace(StopListResponse { version: 2, stops: vec![first, second.clone()] });
        assert_eq!(list.take(|_| true), std::slice::from_ref(&second));

        list.replace(StopListResponse { version: 3, stops: vec![kill.clone(), second] });
        assert_eq!(list.take(|_| true), [kill]);
    }
}

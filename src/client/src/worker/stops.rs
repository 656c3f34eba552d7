//! Watches for the cluster's stop requests, so that the length of a lease does not delay a cancellation.

use std::{collections::HashMap, time::Duration};

use raftq_api::{
    JobId, LeaseId, StopCause, StopListResponse,
    endpoints::{StopsQuery, WatchStops},
};

use super::{Interrupt, claim::LONG_POLL, session::Session};
use crate::{ClientError, request::millis};

const ERROR_PAUSE_FIRST: Duration = Duration::from_millis(100);
const ERROR_PAUSE_MAX: Duration = Duration::from_secs(1);

/// The latest list. It can include leases whose grants have not arrived, and those of other processes with this name.
pub(super) type StopList = HashMap<(JobId, LeaseId), StopRequest>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopRequest {
    Interrupt {
        reason: Interrupt,
        skips_grace: bool,
    },
    /// A workflow stops at its next step. This worker does not prefetch, so a recall concerns no other job.
    Recall,
}

impl StopRequest {
    /// Interprets the fields `stop` and `cancel`.
    pub fn decode(cause: StopCause, signal: Option<&str>) -> Option<Self> {
        let reason = match cause {
            StopCause::Canceled => Interrupt::Canceled,
            StopCause::Timeout => Interrupt::TimedOut,
            StopCause::Recall => return Some(Self::Recall),
            _ => return None,
        };
        Some(Self::Interrupt { reason, skips_grace: signal == Some("kill") })
    }
}

/// Keeps [`Session::stops`] current while the worker holds jobs.
pub(super) async fn watch(session: &Session) -> ! {
    let mut version = 0;
    let mut pause = ERROR_PAUSE_FIRST;
    loop {
        while session.attempts.is_empty() {
            session.responded.notified().await;
        }

        match poll(session, version).await {
            Ok(list) => {
                if list.version != version {
                    session.stops.send_replace(decode_list(&list));
                }
                version = list.version;
                pause = ERROR_PAUSE_FIRST;
            }
            Err(error) => {
                if pause == ERROR_PAUSE_FIRST {
                    tracing::warn!(%error, "cannot watch for stop requests; retrying");
                }
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(ERROR_PAUSE_MAX);
            }
        }
    }
}

async fn poll(session: &Session, version: u64) -> Result<StopListResponse, ClientError> {
    let query = StopsQuery { since: Some(version), wait_ms: Some(millis(LONG_POLL)) };
    let call = session.client.endpoint(WatchStops(session.worker_id())).query(&query);
    call.waiting(LONG_POLL).deadline(session.client.deadline() + LONG_POLL).fetch().await
}

fn decode_list(list: &StopListResponse) -> StopList {
    let requests = list.stops.iter().filter_map(|view| {
        StopRequest::decode(view.stop, Some(&view.cancel)).map(|request| ((view.job, view.lease), request))
    });
    requests.collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn decode_list_with_unknown_cause_ignores_it() {
        let stops = [(1, "timeout"), (2, "recall"), (3, "future")]
            .map(|(job, stop)| json!({ "job": job, "lease": 7, "stop": stop, "cancel": "term" }));
        let list = serde_json::from_value(json!({ "version": 1, "stops": stops })).unwrap();
        let timeout = StopRequest::Interrupt { reason: Interrupt::TimedOut, skips_grace: false };
        assert_eq!(
            decode_list(&list),
            StopList::from([((JobId(1), LeaseId(7)), timeout), ((JobId(2), LeaseId(7)), StopRequest::Recall)])
        );
    }
}

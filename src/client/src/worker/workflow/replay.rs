//! Reads a job's history from the cluster: before a run, and whenever an open wait ends during the run.

use std::time::Duration;

use raftq_api::endpoints::{ReplayQuery, ReplaySteps};
use tokio::time::sleep;

use super::{
    history::{History, HistoryPage},
    run::{Follow, Run},
};
use crate::{
    ClientError, Task,
    error::unexpected_response,
    jobs::{OUTAGE_PAUSE, is_outage},
    request::millis,
    worker::{claim::LONG_POLL, session::Session},
};

/// Every `record` call also returns the changes, and abandoning a long poll closes its connection. Steps that follow each
/// other more quickly than this therefore cause no poll.
const BACKGROUND_POLL_DELAY: Duration = Duration::from_millis(50);
/// Each long poll needs a connection, so more lenders than this take turns to read their histories.
const LONG_POLLING_LENDERS_MAX: usize = 100;
const POLL_PAUSE_PER_LENDER: Duration = Duration::from_millis(2);

/// Gives the run all of the job's steps, even through an outage.
pub(in crate::worker) async fn load_history(session: &Session, task: &Task) -> Result<(), ClientError> {
    let cached = session.histories().remove(task.id());
    let Some(granted) = task.granted_steps() else { return Ok(()) };
    let mut first_page: HistoryPage = serde_json::from_str(granted.get())
        .map_err(|error| unexpected_response(format!("cannot decode the job's steps: {error}")))?;
    let mut history = History::default();
    if let Some(cached) = cached.filter(|_| first_page.next.is_some()) {
        history = cached;
        first_page = Box::pin(read_page(session, task, &changes_query(task, history.version.as_deref()))).await?;
    }
    let changes = read_remaining_pages(session, task, history.version.as_deref(), first_page).await?;
    history.apply(changes);
    task.workflow().change(|run| run.begin_replay(history));
    Ok(())
}

/// Completes a read of the changes after the version `since`.
pub(in crate::worker) async fn read_remaining_pages(
    session: &Session,
    task: &Task,
    since: Option<&str>,
    mut pages: HistoryPage,
) -> Result<HistoryPage, ClientError> {
    while let Some(after) = pages.next.take() {
        let query = ReplayQuery { after: Some(after), ..changes_query(task, since) };
        pages.append(Box::pin(read_page(session, task, &query)).await?);
    }
    Ok(pages)
}

/// Tells the run about the waits that end while it continues.
pub(in crate::worker) async fn follow_waits(session: &Session, task: &Task) -> ! {
    let workflow = task.workflow();
    loop {
        let Some(follow) = workflow.wait_until(|demand| demand.follow.is_some()).await.follow else { continue };
        tokio::select! {
            biased;
            _ = workflow.wait_until(|demand| demand.follow != Some(follow)) => {}
            result = Box::pin(poll_changes(session, task, follow)) => {
                // The run suspends without these reads, and the next lease call reports a lost lease.
                if let Err(error) = result {
                    tracing::debug!(job = task.id().0, %error, "cannot follow the job's waits; retrying");
                    sleep(OUTAGE_PAUSE).await;
                }
            }
        }
    }
}

async fn poll_changes(session: &Session, task: &Task, follow: Follow) -> Result<(), ClientError> {
    let lenders = session.lenders.len();
    let takes_turns = follow == Follow::InBackground && lenders > LONG_POLLING_LENDERS_MAX;
    if takes_turns {
        sleep(POLL_PAUSE_PER_LENDER * lenders as u32).await;
    } else if follow == Follow::InBackground {
        sleep(BACKGROUND_POLL_DELAY).await;
    }

    let since = task.workflow().inspect(Run::version);
    let should_yield = follow == Follow::Lingering && !session.has_free_slot();
    let query = ReplayQuery {
        wait_ms: (!takes_turns).then(|| millis(LONG_POLL)),
        yield_to: session.claim.queues.as_ref().filter(|_| should_yield).map(|queues| queues.join(",")),
        ..changes_query(task, since.as_deref())
    };

    let call = session.client.endpoint(ReplaySteps(task.id())).query(&query);
    let first_page = call.waiting(LONG_POLL).deadline(session.client.deadline() + LONG_POLL).fetch().await?;
    let changes = read_remaining_pages(session, task, since.as_deref(), first_page).await?;
    task.workflow().change(|run| run.apply_polled_changes(since.as_deref(), changes));
    Ok(())
}

fn changes_query(task: &Task, since: Option<&str>) -> ReplayQuery {
    ReplayQuery { lease: task.lease().0, since: since.map(Into::into), ..ReplayQuery::default() }
}

async fn read_page(session: &Session, task: &Task, query: &ReplayQuery) -> Result<HistoryPage, ClientError> {
    loop {
        match session.client.endpoint(ReplaySteps(task.id())).query(query).fetch().await {
            Err(error) if is_outage(&error) => {
                tracing::warn!(job = task.id().0, %error, "cannot read the job's steps; retrying");
                sleep(OUTAGE_PAUSE).await;
            }
            result => return result,
        }
    }
}

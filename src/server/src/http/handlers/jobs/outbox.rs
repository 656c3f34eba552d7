//! The routes of relays, and of callers that wait for a row of an outbox ([`raftq_types::outbox`]).

use std::sync::Arc;

use raftq_api::{
    Submission,
    endpoints::RowQuery,
    outbox::{RejectedRow, RemovedOutbox, RoundRequest, RoundResponse, RowView, format_row_id, parse_row_id},
};
use raftq_core::rows::{TypedRows, keys};
use raftq_raft::Consistency;
use raftq_types::{
    command::Command,
    error_code::ErrorCode,
    ids::JobId,
    limits,
    outbox::{OutboxChange, Round, RowReceipt},
    refusal::Refusal,
};
use tokio::time::Instant;

use super::submit;
use crate::{
    http::{
        error::ApiError,
        request::{
            ApiRequest,
            params::{NamePath, QueryParams, parse_wait},
            response::{JsonResponse, JsonResult},
        },
    },
    views::jobs::read::query_and_pin,
};

pub async fn relay(NamePath(name): NamePath, call: ApiRequest) -> JsonResult<RoundResponse> {
    let name: Arc<str> = name.into();
    let round = decode_round(&call).await?;

    // Waiting claims share the entry, as with a direct submission.
    let specs = round.rows.iter().flat_map(|row| &row.job);
    let (companions, _unclaimed_job) = call.http.waiters.claims.companions_for(specs, &call.http.node);
    let command = Command::Outbox { name: Arc::clone(&name), change: OutboxChange::Round(round) };
    call.check_level(&command)?;
    let committed = call.propose_with_companions(command, companions).await?;

    // The relay needs the latest round, whichever request has made it.
    let view = call.command_view(Consistency::Local, committed.index, call.context.deadline).await?;
    let latest = query_and_pin(&view, |state| state.outboxes().get(&name).map(|outbox| outbox.version));
    let mut response = RoundResponse { version: latest.value, ..RoundResponse::default() };
    for (id, outcome) in latest.rows.read(keys::UnconfirmedRows(name)).unwrap_or_default() {
        match outcome {
            Ok(_) => response.submitted.push(format_row_id(id)),
            Err(refusal) => response.rejected.push(RejectedRow { id: format_row_id(id), error: refusal.into() }),
        }
    }
    Ok(JsonResponse::json(&response).at_index(latest.index))
}

async fn decode_round(call: &ApiRequest) -> Result<Round, ApiError> {
    let now = call.now();
    let submitter = Arc::clone(&call.context.principal);
    let decode = move |body: &[u8]| {
        let RoundRequest { version, rows, has_more, rejected } = raftq_api::decode(body)?;
        limits::check_count("rows", rows.len(), limits::OUTBOX_ROWS_MAX)?;
        let rows = rows.into_iter().map(|row| row.into_model(&submitter, now)).collect::<Result<_, _>>()?;
        Ok(Round { version, rows, has_more, rejected })
    };
    let mut round: Round = call.decode_with(decode).await?;

    // The placeholders avoid a second reference to each spec, which would make the defaults copy it.
    let jobs: Vec<_> =
        round.rows.iter_mut().map(|row| std::mem::replace(&mut row.job, Err(Refusal::Aborted))).collect();
    let prepared = submit::prepare(call, Submission::from(jobs)).await?;
    round.rows.iter_mut().zip(prepared.jobs).for_each(|(row, job)| row.job = job);
    Ok(round)
}

pub async fn remove(NamePath(name): NamePath, call: ApiRequest) -> JsonResult<RemovedOutbox> {
    let command = Command::Outbox { name: name.as_str().into(), change: OutboxChange::Remove };
    call.check_level(&command)?;
    let committed = call.propose(command).await?;
    Ok(JsonResponse::json(&RemovedOutbox { name }).at_index(committed.index))
}

pub async fn show_row(
    NamePath(id): NamePath,
    QueryParams(query): QueryParams<RowQuery>,
    mut call: ApiRequest,
) -> JsonResult<RowView> {
    let id = parse_row_id(&id)?;
    let until = Instant::now() + parse_wait("wait_ms", query.wait_ms)?;
    call.release_read_buffer();

    let waiter = call.http.waiters.outbox_rows.register(id);
    let mut consistency = call.context.consistency;
    loop {
        // The notification is created before the read, so that no round is missed.
        let relayed = waiter.changed().notified();
        let (index, receipt) = {
            let view = Box::pin(call.view_at(consistency, 0, call.context.deadline.max(until))).await?;
            let pinned = query_and_pin(&view, |_| ());
            (pinned.index, pinned.rows.read(keys::RowReceipt(id)))
        };
        if let Some(receipt) = receipt {
            let outcome = visible_outcome(&call, *receipt)?;
            let row = RowView { job: outcome.as_ref().ok().copied(), error: outcome.err() };
            return Ok(JsonResponse::json(&row).at_index(index));
        }

        if call.http.waiters.is_shut_down() || call.wait(until, relayed).await.is_none() {
            return Ok(JsonResponse::json(&RowView::default()).at_index(index));
        }
        consistency = Consistency::Local;
    }
}

/// A rejection can quote the spec, and a receipt does not name its queue.
fn visible_outcome(call: &ApiRequest, receipt: RowReceipt) -> Result<Result<JobId, raftq_api::ErrorBody>, ApiError> {
    if call.read_scope().is_some_and(|scope| !scope.is_user(&receipt.user)) {
        let message = "cannot show the row: another user's relay has submitted it; give the relay's token and the \
                       application's token the same user";
        return Err(ApiError::new(ErrorCode::Forbidden, message));
    }
    Ok(receipt.outcome.map_err(Into::into))
}

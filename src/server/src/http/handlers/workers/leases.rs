//! POST /v1/leases: a batch of touches, finishes and other actions on leased jobs.

use std::collections::{BTreeMap, BTreeSet};

use axum::http::HeaderMap;
use raftq_api::{ClaimRequest, LeaseItem, LeasesAnswer, OutputTail, decode_leases};
use raftq_types::{
    applied::{CommandResponse, LeaseState},
    command::{self, Claim, Command},
    ids::{JobId, LeaseId},
    job::Needs,
    refusal::Refusal,
};

use super::{
    claim::{record_response, reply_with, rivals_of, to_claim},
    record_results::{self, RecordCall},
};
use crate::http::{
    LiveOutput, LiveText,
    error::ApiError,
    request::{
        ApiRequest,
        headers::{KEEP_JOBS, OUTPUT_BYTES},
        params,
        response::JsonResult,
    },
};
use crate::{unknown_groups, waiters::Offer};

type CallResult = Result<LeaseState, Refusal>;

/// Proposes the lease actions and the optional claim in a single log entry.
pub async fn leases(call: ApiRequest) -> JsonResult<LeasesAnswer> {
    params::reject_any(&call.context.path)?;
    let totals = parse_totals(&call.headers);
    let DecodedLeaseCalls { mut items, rejections, mut claim, outputs, finished, records } =
        call.decode_with(move |body| DecodedLeaseCalls::decode(body, &totals)).await?;
    if call.headers.get(KEEP_JOBS).is_some_and(|value| value == "true") {
        items.iter_mut().for_each(|item| item.keep_jobs());
    }

    let children = unknown_groups::children_to_check(&mut items);
    if !children.is_empty() {
        Box::pin(call.reject_unknown_groups(children)).await?;
    }
    if let Some(claim) = &mut claim {
        claim.credential_key = call.credential_key()?;
    }

    // The holders are looked up before the proposal, which ends their leases.
    let stale_workers = workers_that_free_resources(&call, &items);
    let named_ids = claim.as_ref().map_or_default(|claim| claim.wanted.ids().to_vec());
    let offer = claim.as_mut().and_then(|claim| add_rivals(&call, claim, &items));

    let command = Command::Leases { items, claim };
    call.check_level(&command)?;
    let committed = call.propose(command).await?;

    withdraw_stale_offers(&call, stale_workers);
    let CommandResponse::Leases { results, claimed } = committed.answer else {
        return Err(ApiError::unexpected_result());
    };
    if let Some(offer) = offer {
        record_response(&call, &offer, &claimed);
    }

    let results = in_request_order(results, rejections);
    publish_outputs(&call, outputs, &results, &finished);

    let results = results.into_iter().map(Into::into).collect();
    let results = record_results::complete(&call, committed.index, records, results).await?;
    reply_with(call, committed.index, named_ids, claimed, results.len(), move |jobs| LeasesAnswer { results, jobs })
        .await
}

/// Adds the competing offers to the claim, and returns the claim as it was. Returns `None` if no offer can compete.
fn add_rivals(call: &ApiRequest, claim: &mut Claim, items: &[command::LeaseItem]) -> Option<Claim> {
    if !call.http.waiters.claims.may_have_rivals() {
        return None;
    }

    let offer = claim.clone();
    let ending_jobs: Vec<JobId> =
        items.iter().filter(|item| item.action.ends_lease().is_some()).map(|item| item.job).collect();
    claim.rivals = rivals_of(call, claim, &ending_jobs);
    Some(offer)
}

/// A claim can use any worker name, so only the offers of the request's own user are withdrawn.
fn withdraw_stale_offers(call: &ApiRequest, workers: BTreeSet<Box<str>>) {
    let is_stale = |offer: &Offer| offer.lists_resources() && offer.request.principal == call.context.principal;
    for worker in workers {
        call.http.waiters.claims.withdraw(&worker, is_stale);
    }
}

/// Merges the results from the log with the rejections of the items that were never proposed.
fn in_request_order(applied: Vec<CallResult>, mut rejections: BTreeMap<usize, Refusal>) -> Vec<CallResult> {
    if rejections.is_empty() {
        return applied;
    }

    let count = applied.len() + rejections.len();
    let mut applied = applied.into_iter();
    (0..count).filter_map(|position| rejections.remove(&position).map(Err).or_else(|| applied.next())).collect()
}

/// Output bypasses the log, so only an accepted touch proves that its sender holds the lease.
fn publish_outputs(call: &ApiRequest, outputs: Vec<TouchOutput>, results: &[CallResult], finished: &[JobId]) {
    for TouchOutput { position, job, lease, output } in outputs {
        if results.get(position).is_some_and(Result::is_ok) {
            call.http.live_output.put(job, lease, output);
            // The waiters may not have seen the end of the command yet.
            if finished.contains(&job) {
                call.http.live_output.mark_finished(job);
            }
        }
    }
}

/// Returns the holders of the jobs with resource requests whose leases these calls end. The offers of those workers
/// list less than will be free, and a worker does not have to withdraw an offer.
fn workers_that_free_resources(call: &ApiRequest, items: &[command::LeaseItem]) -> BTreeSet<Box<str>> {
    if call.http.waiters.claims.count() == 0 {
        return BTreeSet::new();
    }

    call.http.node.with_state(|reading| {
        let state = reading.state();
        let ending = items.iter().filter(|item| item.action.ends_lease().is_some());
        let jobs = ending.filter_map(|item| state.job(item.job));
        let with_resources = jobs.filter(|job| state.needs(job) != Needs::default() || !job.shape.resources.is_empty());
        with_resources.filter_map(|job| Some(job.lease()?.holder.worker.clone())).collect()
    })
}

/// The decoded request body.
struct DecodedLeaseCalls {
    items: Vec<command::LeaseItem>,
    /// The rejected items, by position in the request.
    rejections: BTreeMap<usize, Refusal>,
    claim: Option<Claim>,
    outputs: Vec<TouchOutput>,
    finished: Vec<JobId>,
    records: Vec<RecordCall>,
}

impl DecodedLeaseCalls {
    /// Decodes the body. This can be slow, because each item can submit thousands of jobs.
    fn decode(body: &[u8], totals: &OutputTotals) -> Result<Self, ApiError> {
        let mut request = decode_leases(body)?;
        let outputs = take_outputs(&mut request.items, totals);
        let finished = request.items.iter().filter(|item| &*item.verb == "finish").map(|item| item.job).collect();
        let records = record_results::find_calls(&request.items);

        let claim = request.claim.take().map(convert_claim).transpose()?;
        let (items, rejections) = request.apart()?;
        Ok(Self { items, rejections, claim, outputs, finished, records })
    }
}

/// The output that a touch carries.
struct TouchOutput {
    /// The touch's position in the request.
    position: usize,
    job: JobId,
    lease: LeaseId,
    output: LiveOutput,
}

/// How many bytes a command has written in total.
struct OutputBytes {
    stdout: u64,
    stderr: u64,
}

type OutputTotals = BTreeMap<LeaseId, OutputBytes>;

/// Parses the output size header. Invalid values are ignored, because no lease depends on them.
fn parse_totals(headers: &HeaderMap) -> OutputTotals {
    let text = headers.get(OUTPUT_BYTES).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let read = |item: &str| {
        let mut numbers = item.split(':').map(|number| number.parse().ok());
        Some((LeaseId(numbers.next()??), OutputBytes { stdout: numbers.next()??, stderr: numbers.next()?? }))
    };
    text.split(',').filter_map(read).collect()
}

/// Takes the output out of the touches, by item.
fn take_outputs(items: &mut [LeaseItem], totals: &OutputTotals) -> Vec<TouchOutput> {
    let touches = items.iter_mut().enumerate().filter(|(_, item)| &*item.verb == "touch");
    let outputs = touches.filter_map(|(position, item)| {
        let (stdout, stderr) = match item.output.take()? {
            OutputTail::Stdout(stdout) => (stdout, String::new()),
            OutputTail::Both { stdout, stderr } => (stdout, stderr),
        };

        let total = totals.get(&item.lease);
        let stdout = LiveText { text: stdout, total: total.map(|total| total.stdout) };
        let stderr = LiveText { text: stderr, total: total.map(|total| total.stderr) };
        let output = LiveOutput { stdout, stderr, ram_mb: None };
        Some(TouchOutput { position, job: item.job, lease: item.lease, output })
    });
    outputs.collect()
}

/// Converts the claim of a lease call. The claim must not wait, because it shares a log entry with the other actions
/// and would delay their results.
fn convert_claim(request: ClaimRequest) -> Result<Claim, ApiError> {
    match request.wait_ms {
        0 => to_claim(request),
        _ => Err(ApiError::invalid(
            "claim.wait_ms",
            "expected 0, because a claim in a lease call cannot wait; use POST /v1/claim to wait for jobs",
        )),
    }
}

//! POST /v1/leases: touches, finishes and other verbs on held jobs, many in one request.

use std::collections::BTreeMap;

use axum::http::HeaderMap;

use super::claim::reply_with;
use crate::{
    api::{ClaimRequest, LeaseItem, LeasesAnswer, OutputTail, decode_leases},
    http::{
        LiveOutput, LiveText,
        call::Call,
        context::{KEEP_JOBS, OUTPUT_BYTES},
        failure::Failure,
        params,
        reply::Reply,
    },
    queue::{
        applied::Answer,
        command::{self, Claim, Command},
        feature_level::FeatureLevel,
        ids::{JobId, LeaseId},
        refusal::Refusal,
    },
};

/// Proposes the verbs of lease holders, with a claim in the same log entry if there is one.
pub async fn leases(call: Call) -> Result<Reply, Failure> {
    params::refuse_any(&call.context.path)?;
    let totals = totals(&call.headers);
    let Asked { mut items, mut refused, claim, outputs, finished } =
        call.decode_with(move |body| Asked::read(body, &totals)).await?;
    if keeps_jobs(&call) {
        items.iter_mut().for_each(|item| item.keep_jobs());
    }
    let named_ids = claim.as_ref().map(|claim| claim.wanted.ids().to_vec()).unwrap_or_default();
    let command = Command::Leases { items, claim };
    call.check_level(&command)?;
    let committed = call.propose(command).await?;
    let Answer::Leases { results: done, claimed } = committed.answer else { return Err(Failure::odd_answer()) };
    let (count, mut done) = (done.len() + refused.len(), done.into_iter());
    let results: Vec<_> = (0..count).filter_map(|at| refused.remove(&at).map(Err).or_else(|| done.next())).collect();
    for (at, job, lease, output) in outputs {
        if results.get(at).is_some_and(Result::is_ok) {
            call.http.live_output.put(job, lease, output);
            // The waiters may not have seen the end of the command yet.
            if finished.contains(&job) {
                call.http.live_output.ended(job);
            }
        }
    }
    let results = results.into_iter().map(Into::into).collect();
    reply_with(&call, committed.index, named_ids, claimed, |jobs| LeasesAnswer { results, jobs }).await
}

/// What the body asks for.
struct Asked {
    items: Vec<command::LeaseItem>,
    /// The other items, by their places.
    refused: BTreeMap<usize, Refusal>,
    claim: Option<Claim>,
    outputs: Vec<Output>,
    finished: Vec<JobId>,
}

impl Asked {
    /// This may take long: each item may bring thousands of jobs.
    fn read(body: &[u8], totals: &Totals) -> Result<Self, Failure> {
        let mut request = decode_leases(body)?;
        let outputs = take_outputs(&mut request.items, totals);
        let finished = request.items.iter().filter(|item| &*item.verb == "finish").map(|item| item.job).collect();
        let claim = request.claim.take().map(claim).transpose()?;
        let (items, refused) = request.apart()?;
        Ok(Self { items, refused, claim, outputs, finished })
    }
}

/// Whether jobs that a finish submits are kept. Members of an older version could not read such a finish, so this needs
/// its feature level.
fn keeps_jobs(call: &Call) -> bool {
    let is_asked = call.headers.get(KEEP_JOBS).is_some_and(|value| value == "true");
    is_asked && call.http.node.status().feature_level >= FeatureLevel(2)
}

type Output = (usize, JobId, LeaseId, LiveOutput);

/// Bytes written to standard output and standard error.
type Totals = BTreeMap<LeaseId, (u64, u64)>;

/// Reads the header. An unreadable value is ignored: a lease does not depend on it.
fn totals(headers: &HeaderMap) -> Totals {
    let text = headers.get(OUTPUT_BYTES).and_then(|value| value.to_str().ok()).unwrap_or_default();
    let read = |item: &str| {
        let mut numbers = item.split(':').map(|number| number.parse().ok());
        Some((LeaseId(numbers.next()??), (numbers.next()??, numbers.next()??)))
    };
    text.split(',').filter_map(read).collect()
}

/// Takes the output out of the touches, by item.
fn take_outputs(items: &mut [LeaseItem], totals: &Totals) -> Vec<Output> {
    let touches = items.iter_mut().enumerate().filter(|(_, item)| &*item.verb == "touch");
    let outputs = touches.filter_map(|(at, item)| {
        let (stdout, stderr) = match item.output.take()? {
            OutputTail::Stdout(stdout) => (stdout, String::new()),
            OutputTail::Both { stdout, stderr } => (stdout, stderr),
        };
        let total = totals.get(&item.lease);
        let stdout = LiveText { text: stdout, total: total.map(|(stdout, _)| *stdout) };
        let stderr = LiveText { text: stderr, total: total.map(|(_, stderr)| *stderr) };
        Some((at, item.job, item.lease, LiveOutput { stdout, stderr, ram_mb: None }))
    });
    outputs.collect()
}

/// The claim of a lease call. It must not wait: it shares an entry with the other verbs, and their answers would wait
/// with it.
fn claim(request: ClaimRequest) -> Result<Claim, Failure> {
    match request.wait_ms {
        0 => Ok(request.into_queue()?),
        _ => {
            Err(Failure::invalid("claim.wait_ms", "a claim beside lease calls does not wait; claim on its own to wait"))
        }
    }
}

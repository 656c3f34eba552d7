//! Submits single jobs, which are merged automatically, and explicit batches.

use std::{
    collections::HashMap,
    marker::PhantomData,
    sync::{Arc, Mutex, PoisonError, Weak},
};

use bytes::Bytes;
use futures::future::BoxFuture;
use raftq_api::{JobId, SubmitOutcome, SubmitRequest, endpoints::SubmitJobs};
use raftq_types::error_code::ErrorCode;
use serde::Deserialize;
use serde_json::{
    Value,
    value::{RawValue, to_raw_value},
};

use super::{JobHandle, Kind, NewJob, new_job::encoding_error};
use crate::{
    Client, ClientError, EndpointCall,
    batcher::{self, BatchRequest, BatchRoute, Batcher},
    error::{ResponseError, unexpected_response},
    idempotency,
    running_job::{self, admit_submission},
};

pub(crate) type SubmitMiddleware = Arc<dyn Fn(NewJob) -> NewJob + Send + Sync>;

type SubmitBatcher = Batcher<(), SubmitReceipt>;

/// A request can name only one job as its sender, so each running job has its own batcher while it has calls in progress.
#[derive(Default)]
pub(crate) struct SubmitBatchers {
    outside_jobs: Arc<SubmitBatcher>,
    of_jobs: Mutex<HashMap<u64, Weak<SubmitBatcher>>>,
}

/// The merged submissions of one sender.
#[derive(Clone)]
struct SubmitRoute {
    client: Client,
    sender: Option<u64>,
    batcher: Arc<SubmitBatcher>,
}

/// Makes a [`NewJob`] awaitable. `T` is the type of the job's result.
pub struct Submit<T> {
    client: Client,
    output: PhantomData<fn() -> T>,
}

/// Jobs that are submitted in one request of their own.
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct Batch {
    jobs: Vec<NewJob>,
    atomic: bool,
    once: bool,
    key: Option<Arc<str>>,
}

struct SubmitReceipt {
    id: JobId,
    outcome: SubmitOutcome,
}

#[derive(Deserialize)]
struct SubmitResponse {
    results: Vec<ItemResult>,
}

#[derive(Deserialize)]
struct ItemResult {
    id: Option<JobId>,
    existed: Option<bool>,
    /// Decoded separately, because a later version can add outcomes.
    #[serde(default)]
    outcome: Value,
    error: Option<ResponseError>,
}

impl Client {
    /// Prepares a job. Set its options, and then await the job to submit it.
    ///
    /// Concurrent submissions share requests automatically, and each caller gets its own result. If you drop the future
    /// after polling it, the job might still be created.
    pub fn submit<K: Kind>(&self, args: K) -> NewJob<Submit<K::Output>> {
        self.prepare(NewJob::new(&args))
    }

    /// Like [`Client::submit`], for a job without a Rust type.
    pub fn submit_job(&self, job: impl Into<NewJob>) -> NewJob<Submit<Value>> {
        self.prepare(job.into())
    }

    /// Submits a batch, and returns one result for each job, in order.
    ///
    /// # Errors
    /// If an atomic batch is rejected, the call fails with the error of the first job at fault.
    pub async fn submit_batch(&self, batch: Batch) -> Result<Vec<Result<JobHandle, ClientError>>, ClientError> {
        if batch.jobs.iter().any(|job| job.key().is_some()) {
            let message = "cannot submit the batch: a job has its own idempotency key; set the key on the batch";
            return Err(ClientError::Usage(message.into()));
        }
        if batch.jobs.is_empty() {
            return Ok(Vec::new());
        }
        admit_submission()?;

        let jobs = batch.jobs.into_iter().map(|job| match &batch.key {
            Some(key) => job.idempotency_key(key),
            None => job,
        });
        let jobs = jobs.map(|job| self.finalize(job).into_spec()).collect::<Result<_, _>>()?;
        let request = SubmitRequest { jobs, atomic: batch.atomic, once: batch.once, ..SubmitRequest::default() };
        let results = self.submit_separately(&request, batch.key).await?;

        // In an atomic batch, report the error that caused the other jobs to be aborted.
        let errors = results.iter().filter_map(|result| result.as_ref().err());
        if let Some(error) =
            errors.filter(|_| batch.atomic).min_by_key(|error| error.known_code() == Some(ErrorCode::Aborted))
        {
            return Err(error.clone());
        }
        Ok(results.into_iter().map(|result| Ok(result?.into_handle(self.clone()))).collect())
    }

    /// Returns a client that passes every submitted job through `middleware`, after any earlier middleware.
    ///
    /// The middleware runs in the submitting task, so it can read the current span or other task-local values.
    pub fn with_submit_middleware(mut self, middleware: impl Fn(NewJob) -> NewJob + Send + Sync + 'static) -> Self {
        let middleware: SubmitMiddleware = Arc::new(middleware);
        self.submit_middleware = self.submit_middleware.iter().cloned().chain([middleware]).collect();
        self
    }

    /// Encodes a job that a step or a signal submits.
    pub(crate) fn encode_child(&self, job: NewJob) -> Result<Box<RawValue>, ClientError> {
        to_raw_value(&self.finalize(job).into_spec()?).map_err(|error| encoding_error("the job", &error))
    }

    fn prepare<T>(&self, job: NewJob) -> NewJob<Submit<T>> {
        job.replace_target(Submit { client: self.clone(), output: PhantomData }).0
    }

    fn finalize(&self, job: NewJob) -> NewJob {
        let job = self.submit_middleware.iter().fold(job, |job, middleware| middleware(job));
        if job.key().is_some() { job } else { job.with_trace_in_meta() }
    }

    async fn submit_one(&self, job: NewJob) -> Result<SubmitReceipt, ClientError> {
        admit_submission()?;
        if job.can_merge() && self.inline().is_none() {
            let item = serde_json::to_vec(&job.into_spec()?).map_err(|error| encoding_error("the job", &error))?;
            let sender = running_job::submitter()?;
            let route = SubmitRoute { client: self.clone(), sender, batcher: self.shared.submissions.of(sender) };
            return batcher::send(&route, Bytes::from(item), None, self.deadline()).await;
        }
        let key = job.key();
        let request = SubmitRequest { jobs: vec![job.into_spec()?], ..SubmitRequest::default() };
        Box::pin(self.submit_separately(&request, key)).await?.swap_remove(0)
    }

    async fn submit_separately(
        &self,
        request: &SubmitRequest,
        key: Option<Arc<str>>,
    ) -> Result<Vec<Result<SubmitReceipt, ClientError>>, ClientError> {
        if let Some(inline) = self.inline() {
            let receipt = |id| SubmitReceipt { id, outcome: SubmitOutcome::Created };
            return Ok(inline.submit(request, key.as_deref())?.into_iter().map(|id| id.map(receipt)).collect());
        }

        let sender = running_job::submitter()?;
        let mut call = self.endpoint(SubmitJobs).body(request).map_call(|call| call.sent_by_job(sender));
        if let Some(key) = key {
            call = call.with_key(idempotency::plain_name(key));
        }
        let results = self.send_submission(call).await?;
        if results.len() != request.jobs.len() {
            return Err(unexpected_response(format!("{} results for {} jobs", results.len(), request.jobs.len())));
        }
        Ok(results)
    }

    async fn send_submission(
        &self,
        call: EndpointCall<'_, SubmitJobs>,
    ) -> Result<Vec<Result<SubmitReceipt, ClientError>>, ClientError> {
        let response: SubmitResponse = call.fetch().await?;
        Ok(response.results.into_iter().map(ItemResult::into_result).collect())
    }
}

impl SubmitBatchers {
    fn of(&self, sender: Option<u64>) -> Arc<SubmitBatcher> {
        let Some(job) = sender else { return Arc::clone(&self.outside_jobs) };
        let mut batchers = self.of_jobs.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(batcher) = batchers.get(&job).and_then(Weak::upgrade) {
            return batcher;
        }

        let batcher = Arc::default();
        batchers.retain(|_, other| other.strong_count() > 0);
        batchers.insert(job, Arc::downgrade(&batcher));
        batcher
    }
}

impl BatchRoute for SubmitRoute {
    type Attachment = ();
    type Reply = SubmitReceipt;

    fn client(&self) -> &Client {
        &self.client
    }

    fn batcher(&self) -> &SubmitBatcher {
        &self.batcher
    }

    async fn send(&self, request: BatchRequest<()>) -> Result<Vec<Result<SubmitReceipt, ClientError>>, ClientError> {
        let mut body = batcher::begin_object("jobs", &request.items);
        body.push(b'}');
        let call = self.client.endpoint(SubmitJobs).encoded_body(body).deadline(request.deadline);
        let call = call.map_call(|call| call.sent_by_job(self.sender));
        self.client.send_submission(call.with_key(request.key)).await
    }
}

impl<T: 'static> IntoFuture for NewJob<Submit<T>> {
    type Output = Result<JobHandle<T>, ClientError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        let (job, Submit { client, .. }) = self.replace_target(());
        let job = client.finalize(job);
        Box::pin(async move { Ok(client.submit_one(job).await?.into_handle(client)) })
    }
}

impl Batch {
    /// Creates an empty batch whose jobs are accepted or rejected independently.
    pub fn new() -> Self {
        Self::default()
    }

    /// Appends a job.
    pub fn job(mut self, job: impl Into<NewJob>) -> Self {
        self.jobs.push(job.into());
        self
    }

    /// Submits all jobs or none.
    pub fn atomic(self) -> Self {
        Self { atomic: true, ..self }
    }

    /// Also skips a job whose unique key belongs to a job that has succeeded. Every job needs a unique key.
    pub fn once(self) -> Self {
        Self { once: true, ..self }
    }

    /// Sets the idempotency key, so that you can repeat the same batch safely for 15 minutes.
    pub fn idempotency_key(self, key: &str) -> Self {
        Self { key: Some(key.into()), ..self }
    }
}

impl FromIterator<NewJob> for Batch {
    fn from_iter<I: IntoIterator<Item = NewJob>>(jobs: I) -> Self {
        Self { jobs: jobs.into_iter().collect(), ..Self::default() }
    }
}

impl SubmitReceipt {
    fn into_handle<T>(self, client: Client) -> JobHandle<T> {
        JobHandle { client, id: self.id, outcome: self.outcome, recipient_state: None, output: PhantomData }
    }
}

impl ItemResult {
    fn into_result(self) -> Result<SubmitReceipt, ClientError> {
        match (self.error, self.id) {
            (Some(error), _) => Err(error.into()),
            (None, Some(id)) => {
                let fallback = basic_outcome(self.existed.unwrap_or_default());
                Ok(SubmitReceipt { id, outcome: serde_json::from_value(self.outcome).unwrap_or(fallback) })
            }
            (None, None) => Err(unexpected_response("a result without a job ID or an error")),
        }
    }
}

/// Returns the outcome for a response that reports only whether the job existed.
pub(super) fn basic_outcome(existed: bool) -> SubmitOutcome {
    if existed { SubmitOutcome::Existing } else { SubmitOutcome::Created }
}

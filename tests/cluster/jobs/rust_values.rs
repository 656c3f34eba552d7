//! A value that the Rust client sends arrives equal, or fails where it is sent.

use std::fmt::Debug;

use raftq_client::{ClientError, Failure, JobFilter, Kind, NewJob, Task, Worker};
use serde::{Deserialize, Serialize, Serializer};
use serde_json::{Value, json};

use crate::harness::rust_client::{HOUR, failure_of, run_during, start_node};

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Sample {
    floats: Vec<f64>,
    integers: (i64, u128),
    text: String,
    marker: Option<()>,
}

impl Kind for Sample {
    const NAME: &'static str = "sample";
    type Output = [Sample; 3];
}

/// Makes a job or its step return a result that cannot be stored.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Produce {
    defect: Defect,
    in_step: bool,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
enum Defect {
    NotANumber,
    NullInSome,
    Panic,
    Large,
    Huge,
    Deep,
}

#[derive(Serialize, Deserialize)]
enum Product {
    Number(f64),
    Marker(Option<()>),
    #[serde(serialize_with = "panic_in_serializer")]
    Panic(u8),
    Json(Value),
}

impl Kind for Produce {
    const NAME: &'static str = "produce";
    type Output = Product;
}

impl Defect {
    fn product(self) -> Result<Product, Failure> {
        Ok(match self {
            Self::NotANumber => Product::Number(f64::NAN),
            Self::NullInSome => Product::Marker(Some(())),
            Self::Panic => Product::Panic(0),
            Self::Large => Product::Json("x".repeat((2 << 20) - 20).into()),
            Self::Huge => Product::Json("x".repeat(20 << 20).into()),
            Self::Deep => Product::Json((0..110).fold(Value::Null, |inner, _| json!([inner]))),
        })
    }
}

fn panic_in_serializer<S: Serializer>(_: &u8, _: S) -> Result<S::Ok, S::Error> {
    panic!("bug")
}

#[track_caller]
fn assert_not_encoded<T: Debug>(result: Result<T, ClientError>) {
    assert!(matches!(&result, Err(ClientError::Usage(message)) if message.contains("cannot encode")), "{result:?}");
}

#[tokio::test]
async fn send_extreme_values_as_argument_step_signal_and_result_keeps_them() -> anyhow::Result<()> {
    let node = start_node().await;
    let sample = Sample {
        floats: vec![0.1 + 0.2, f64::MAX, f64::MIN_POSITIVE, 5e-324, -1e21],
        integers: (i64::MIN, u128::MAX),
        text: "\0\u{2028}\"é🦀".into(),
        marker: None,
    };
    let worker = Worker::new(node.client()).handle(async |argument: Sample, task: Task| {
        let step = task.step("copy", async || Ok(argument.clone())).await?;
        if task.attempt() == 1 {
            return Err(Failure::snooze(std::time::Duration::ZERO));
        }
        Ok([argument, step, task.wait_for("sample").await?])
    });

    let job = node.client().submit(sample.clone()).await?;
    job.send_signal("sample", &sample).await?;

    assert_eq!(run_during(&worker, job.wait()).await?, [sample.clone(), sample.clone(), sample]);
    Ok(())
}

#[tokio::test]
async fn send_argument_or_signal_that_json_would_change_fails_in_sender() -> anyhow::Result<()> {
    let node = start_node().await;
    let client = node.client();
    let job = client.submit(Sample::default()).unique("key").await?;

    let infinite = Sample { floats: vec![f64::INFINITY], ..Sample::default() };
    for sample in [infinite, Sample { marker: Some(()), ..Sample::default() }] {
        assert_not_encoded(client.submit(sample.clone()).await);
        assert_not_encoded(job.send_signal("sample", &sample).await);
        assert_not_encoded(client.signal("key", "sample", &sample).await);
    }
    assert_not_encoded(client.submit_job(NewJob::of_kind("other", &f64::NAN)).await);
    assert_not_encoded(client.submit(Sample::default()).meta("score", f64::NAN).await);

    assert_eq!(client.count_jobs(JobFilter::new()).await?, 1);
    Ok(())
}

#[tokio::test]
async fn return_result_that_cannot_be_stored_fails_job_without_retry() -> anyhow::Result<()> {
    use Defect::{Deep, Huge, Large, NotANumber, NullInSome, Panic};
    let node = start_node().await;
    let worker = Worker::new(node.client()).handle(async |Produce { defect, in_step }, task: Task| {
        if in_step { Ok(task.step("produce", async || defect.product()).await?) } else { defect.product() }
    });

    for defect in [NotANumber, NullInSome, Panic, Large, Huge, Deep] {
        for in_step in [false, true] {
            // A retry would not be due before the test's deadline.
            let id = node.client().submit(Produce { defect, in_step }).retries(3).backoff(HOUR, HOUR).await?.id();
            let failure = run_during(&worker, failure_of(&node.client().job::<Value>(id))).await;
            assert!(failure.error.as_ref().is_some_and(|error| error.contains("cannot")), "{defect:?}: {failure}");
        }
    }
    Ok(())
}

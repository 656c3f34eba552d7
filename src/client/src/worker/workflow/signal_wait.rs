//! The step that waits for a signal, with its options.

use std::{
    pin::Pin,
    task::{Context, Poll},
    time::Duration,
};

use futures::future::BoxFuture;
use raftq_api::{StepSpec, StepType};
use serde::de::DeserializeOwned;

use super::{
    StepError,
    history::{StepOutput, StepShape},
    steps::Step,
};
use crate::{Task, request::millis};

/// The future of [`Task::wait_for`]. Set its options before you await it.
#[must_use = "a step does nothing until you await it"]
pub struct WaitFor<T> {
    task: Task,
    wait: StepSpec,
    future: Option<BoxFuture<'static, Result<T, StepError>>>,
}

impl Task {
    /// Waits until the job has received a [signal](crate::JobHandle::send_signal), and returns its value.
    /// A value that is not a `T` fails the job permanently.
    pub fn wait_for<T: DeserializeOwned>(&self, name: impl AsRef<str>) -> WaitFor<T> {
        WaitFor {
            task: self.clone(),
            wait: StepSpec { name: name.as_ref().into(), ..StepSpec::default() },
            future: None,
        }
    }
}

impl<T> WaitFor<T> {
    /// Fails the step with a [timeout](StepError::is_timeout) after this duration. By default, the step waits forever.
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.wait.timeout_ms = Some(millis(timeout));
        self
    }

    /// Sets the signal's name, which defaults to the step's name.
    pub fn signal(mut self, name: &str) -> Self {
        self.wait.signal = Some(name.into());
        self
    }
}

impl<T: DeserializeOwned + 'static> Future for WaitFor<T> {
    type Output = Result<T, StepError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { task, wait, future } = self.get_mut();
        future.get_or_insert_with(|| Box::pin(receive(task.clone(), std::mem::take(wait)))).as_mut().poll(context)
    }
}

async fn receive<T: DeserializeOwned>(task: Task, wait: StepSpec) -> Result<T, StepError> {
    let signal = Some(wait.signal.clone().unwrap_or_else(|| wait.name.clone()));
    let shape = StepShape { step_type: StepType::Signal, signal, ..StepShape::default() };
    Step::new(&task, &wait.name).wait(shape, || Ok(wait), StepOutput::value).await
}

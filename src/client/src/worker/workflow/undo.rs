//! Attaches an undo to a step, and runs the undos of a job that was canceled or has failed.

use std::{
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use futures::future::BoxFuture;
use raftq_common::sync::Mutex;

use super::{driver::drive, history::StepOutput, steps::Step};
use crate::{Failure, Task};

pub(in crate::worker) type Undo = Box<dyn FnOnce(Option<StepOutput>) -> BoxFuture<'static, Result<(), Failure>> + Send>;
pub(super) type Decoder<T> = fn(StepOutput) -> serde_json::Result<T>;

pin_project_lite::pin_project! {
    /// The future of a step that runs code or children, and whose undo receives a `T`.
    #[must_use = "a step does nothing until you await it"]
    pub struct StepFuture<T, F> {
        #[pin]
        pub(super) future: F,
        pub(super) decode: Decoder<T>,
        pub(super) undo: Arc<Mutex<Option<Undo>>>,
    }
}

impl<T: 'static, F> StepFuture<T, F> {
    /// Declares how to undo the step. After a cancellation, or if the handler returns a step's error, the undos of all
    /// started steps run in reverse order.
    ///
    /// `code` receives the step's result, or `None` if neither the step nor any of its children has succeeded, in which
    /// case it might still have had its effect. It runs after the handler has ended, so it must own its data. Like a step,
    /// it can run more than once.
    pub fn undo<R>(self, code: impl FnOnce(Option<T>) -> R + Send + 'static) -> Self
    where
        R: Future<Output = Result<(), Failure>> + Send + 'static,
    {
        let decode = self.decode;
        let undo: Undo = Box::new(move |output| {
            let started = output.map(decode).transpose().map(code);
            Box::pin(async move { started.map_err(Failure::permanent)?.await })
        });
        *self.undo.lock() = Some(undo);
        self
    }
}

impl<T, F: Future> Future for StepFuture<T, F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<F::Output> {
        self.project().future.poll(context)
    }
}

/// Runs the undos that the handler has supplied, and returns how the run has ended.
pub(super) async fn run_undos(task: &Task) -> Failure {
    task.drop_held_updates();
    let (due, mut code) = task.workflow().change(|run| (run.begin_undos(), mem::take(&mut run.undos.code)));
    let undos = async move {
        for (name, output) in due {
            let undo = code.remove(&name).expect("each declared undo has code");
            Step::undo(task, &name, || undo(output)).await;
        }
    };
    drive(task, undos).await.err().unwrap_or_else(|| task.workflow().change(|run| run.finish_undos(task.interrupt())))
}

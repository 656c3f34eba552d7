//! Polls a handler, and advances its workflow whenever the handler is idle.

use std::{
    future::poll_fn,
    panic::AssertUnwindSafe,
    pin::{Pin, pin},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
    thread::{self, Thread},
};

use futures::{FutureExt, task::AtomicWaker};
use raftq_api::LeaseId;

use super::{
    run::{Progress, Run},
    undo::run_undos,
};
use crate::{
    Failure, Task,
    running_job::{ADMISSION, Admission},
};

tokio::task_local! {
    static SCOPE: Scope;
}

/// The code that is being polled.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// The handler that holds this lease. Only this scope can use steps, because only its idleness is observable.
    Handler(LeaseId),
    StepCode,
    Other,
}

struct Driver<'a> {
    task: &'a Task,
    wakeup: Arc<Wakeup>,
    /// An attempt has one driver at a time. Any other driver only polls.
    is_in_charge: bool,
}

/// Records that the handler has more to do.
#[derive(Default)]
struct Wakeup {
    is_due: AtomicBool,
    executor: AtomicWaker,
}

struct Unpark(Thread);

/// Runs a handler, and in an undo run also its undos.
pub(in crate::worker) async fn run_handler<T>(
    task: &Task,
    handler: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let own = task.clone();
    let admission: Admission = Box::new(move || own.workflow().change(|run| run.admit_submission(own.interrupt())));
    let caught = AssertUnwindSafe(ADMISSION.scope(Some(admission), handler)).catch_unwind();
    let result = caught.await.unwrap_or_else(|payload| Err(Failure::from_panic(payload)));
    if task.workflow().inspect(|run| run.undos.is_collecting) { Err(Box::pin(run_undos(task)).await) } else { result }
}

/// Runs a future that can use steps. If the workflow ends the run, the future is dropped.
pub(in crate::worker) async fn drive<F: Future>(task: &Task, future: F) -> Result<F::Output, Failure> {
    if let Some(failure) = task.workflow().change(Run::take_failure) {
        return Err(failure);
    }
    let driver = Driver::new(task);
    let mut future = pin!(future);
    poll_fn(|context| driver.poll(future.as_mut(), context)).await
}

/// Runs a future of the library itself, which must not keep a handler that awaits it from suspending.
pub(in crate::worker) async fn ignore_as_pending_work<F: Future>(task: &Task, future: F) -> F::Output {
    let mut future = pin!(future);
    poll_fn(|context| {
        let uncounted = task.workflow().inspect(|run| run.uncounted_waker(context.waker()));
        future.as_mut().poll(&mut Context::from_waker(uncounted.as_ref().unwrap_or(context.waker())))
    })
    .await
}

impl Task {
    /// Runs steps in a [blocking handler](crate::Worker::handle_blocking). The steps' code can block.
    ///
    /// # Errors
    /// If the job is suspended or a step has ended the attempt. Return the error from the handler.
    pub fn block_on<F: Future>(&self, steps: F) -> Result<F::Output, Failure> {
        block_on(drive(self, steps))
    }
}

/// Within tokio's `block_on`, a blocking library that has its own runtime would panic.
pub(in crate::worker) fn block_on<F: Future>(future: F) -> F::Output {
    let waker = Waker::from(Arc::new(Unpark(thread::current())));
    let mut future = pin!(future);
    loop {
        match future.as_mut().poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(output) => return output,
            Poll::Pending => thread::park(),
        }
    }
}

impl Scope {
    pub fn current() -> Self {
        SCOPE.try_with(|scope| *scope).unwrap_or(Self::Other)
    }

    pub fn enter<T>(self, poll: impl FnOnce() -> T) -> T {
        SCOPE.sync_scope(self, poll)
    }
}

impl<'a> Driver<'a> {
    fn new(task: &'a Task) -> Self {
        let wakeup = Arc::<Wakeup>::default();
        let is_in_charge = task.workflow().change(|run| {
            let is_vacant = run.driver.is_none();
            run.driver.get_or_insert_with(|| Arc::clone(&wakeup).into());
            is_vacant
        });
        Self { task, wakeup, is_in_charge }
    }

    fn poll<F: Future>(&self, future: Pin<&mut F>, context: &mut Context<'_>) -> Poll<Result<F::Output, Failure>> {
        if !self.is_in_charge {
            return Scope::Other.enter(|| future.poll(context)).map(Ok);
        }

        let workflow = self.task.workflow();
        let waker = workflow.change(Run::probe_waker).unwrap_or_else(|| Arc::clone(&self.wakeup).into());
        self.wakeup.executor.register(context.waker());
        self.wakeup.is_due.store(false, Ordering::SeqCst);

        let polled = Scope::Handler(self.task.lease()).enter(|| future.poll(&mut Context::from_waker(&waker)));
        // The probe counts the clones of this waker.
        drop(waker);
        if let Poll::Ready(output) = polled {
            return Poll::Ready(workflow.change(Run::take_failure).map_or(Ok(output), Err));
        }

        // When a task has used up its budget, tokio skips ready futures and wakes the task only later.
        let is_idle = !self.wakeup.is_due.load(Ordering::SeqCst) && tokio::task::coop::has_budget_remaining();
        let progress =
            if is_idle { workflow.change(|run| run.advance(self.task.interrupt())) } else { Progress::PollAgain };
        match progress {
            Progress::Stop(failure) => return Poll::Ready(Err(failure)),
            Progress::PollAgain => context.waker().wake_by_ref(),
            Progress::Sleep => {}
        }
        Poll::Pending
    }
}

impl Drop for Driver<'_> {
    fn drop(&mut self) {
        if self.is_in_charge {
            self.task.workflow().change(|run| run.driver = None);
        }
    }
}

impl Wake for Wakeup {
    fn wake(self: Arc<Self>) {
        self.is_due.store(true, Ordering::SeqCst);
        self.executor.wake();
    }
}

impl Wake for Unpark {
    fn wake(self: Arc<Self>) {
        self.0.unpark();
    }
}

//! Polls a future again at once if it has woken itself.
//!
//! hyper passes an HTTP/1 request body through a channel whose two ends belong to the connection's task, so that task
//! wakes itself for every body. tokio treats this as a yield: it requeues the task and wakes another thread, which then
//! finds nothing to do.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, Wake, Waker},
};

use futures::task::AtomicWaker;

/// A future that keeps waking itself yields to other tasks after this many polls.
const POLLS_MAX: usize = 2;

#[derive(Default)]
struct WakeRelay {
    /// Empty while the future is being polled, so that a wakeup is only counted.
    task: AtomicWaker,
    wakeups: AtomicUsize,
}

impl Wake for WakeRelay {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        self.wakeups.fetch_add(1, Ordering::AcqRel);
        self.task.wake();
    }
}

pub fn absorb_self_wakes<F: Future>(mut future: Pin<&mut F>) -> impl Future<Output = F::Output> {
    let relay = Arc::new(WakeRelay::default());
    let waker = Waker::from(Arc::clone(&relay));

    poll_fn(move |context| {
        for _ in 0..POLLS_MAX {
            drop(relay.task.take());
            let wakeups = relay.wakeups.load(Ordering::Acquire);
            if let Poll::Ready(output) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
                return Poll::Ready(output);
            }

            // Registering comes first, so that a wakeup from another thread is either counted here or reaches the task.
            relay.task.register(context.waker());
            if relay.wakeups.load(Ordering::Acquire) == wakeups {
                return Poll::Pending;
            }
        }

        context.waker().wake_by_ref();
        Poll::Pending
    })
}

#[cfg(test)]
mod tests {
    use std::{cell::RefCell, pin::pin};

    use super::*;

    #[test]
    fn every_wakeup_causes_a_poll_or_reaches_the_task() {
        for (self_wakes, polls, task_wakeups) in [(0, 1, 0), (1, 2, 0), (usize::MAX, POLLS_MAX, 1)] {
            let wakers = RefCell::new(Vec::new());
            let inner = pin!(poll_fn(|context| {
                if wakers.borrow().len() < self_wakes {
                    context.waker().wake_by_ref();
                }
                wakers.borrow_mut().push(context.waker().clone());
                Poll::<()>::Pending
            }));
            let task = Arc::new(WakeRelay::default());
            let waker = Waker::from(Arc::clone(&task));

            let outer = pin!(absorb_self_wakes(inner));
            assert!(outer.poll(&mut Context::from_waker(&waker)).is_pending());
            assert_eq!(wakers.borrow().len(), polls);
            assert_eq!(task.wakeups.load(Ordering::Relaxed), task_wakeups);

            wakers.borrow()[polls - 1].wake_by_ref();
            assert_eq!(task.wakeups.load(Ordering::Relaxed), task_wakeups + 1);
        }
    }
}

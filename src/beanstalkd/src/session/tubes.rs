//! The tubes that this process's clients use and watch, in creation order.
//!
//! A tube corresponds to a cluster queue. A tube exists while it has a job or while a client uses or watches it, and
//! `default` always exists. The cluster tracks the jobs, and this module tracks the clients.

use std::{sync::Arc, time::Duration};

use raftq_api::{QueueList, QueueView};
use tokio::time::Instant;

pub const DEFAULT: &str = "default";

pub struct Tubes {
    /// `default` is the first one.
    tubes: Vec<Tube>,
}

#[derive(Clone, Debug, Default)]
pub struct Tube {
    pub name: Arc<str>,
    pub using: u32,
    pub watching: u32,
    pub waiting: u32,
    pub deletes: u64,
    /// Deleted jobs that the cluster's totals do not count.
    pub uncounted_deletes: u64,
    pub pauses: u64,
    pause: Option<TubePause>,
}

#[derive(Clone, Copy, Debug)]
pub struct TubePause {
    pub length: Duration,
    pub ends: Instant,
}

impl Tube {
    pub fn set_pause(&mut self, length: Duration) {
        self.pauses += 1;
        self.pause = Some(TubePause { length, ends: Instant::now() + length });
    }

    /// Returns the active pause, if any.
    pub fn active_pause(&self) -> Option<TubePause> {
        self.pause.filter(|pause| pause.ends > Instant::now())
    }
}

impl Default for Tubes {
    fn default() -> Self {
        Self { tubes: vec![Tube { name: DEFAULT.into(), ..Tube::default() }] }
    }
}

impl Tubes {
    /// Returns the named tube, creating it if necessary.
    pub fn get_or_create(&mut self, name: &str) -> &mut Tube {
        let index = self.tubes.iter().position(|tube| &*tube.name == name).unwrap_or_else(|| {
            self.tubes.push(Tube { name: name.into(), ..Tube::default() });
            self.tubes.len() - 1
        });
        &mut self.tubes[index]
    }

    /// Synchronizes the list with the cluster's queues, and returns the tubes that currently exist.
    pub fn update(&mut self, queues: &QueueList) -> &[Tube] {
        let has_jobs = |name: &str| queues.queues.iter().any(|queue| &*queue.name == name && live_jobs(queue) > 0);
        let mut index = 1;
        while let Some(tube) = self.tubes.get(index) {
            if tube.using + tube.watching == 0 && !has_jobs(&tube.name) {
                // Like beanstalkd, move the last tube into the vacated position.
                self.tubes.swap_remove(index);
            } else {
                index += 1;
            }
        }
        for queue in queues.queues.iter().filter(|queue| live_jobs(queue) > 0) {
            self.get_or_create(&queue.name);
        }
        &self.tubes
    }
}

fn live_jobs(queue: &QueueView) -> u64 {
    queue.counts.values().sum()
}

#[cfg(test)]
mod tests {
    use raftq_api::JobStatus;

    use super::*;

    fn queues(names: &[&str]) -> QueueList {
        let queue = |name: &&str| QueueView {
            name: (*name).into(),
            counts: [(JobStatus::Queued.name().into(), 1)].into(),
            ..QueueView::default()
        };
        QueueList { queues: names.iter().map(queue).collect(), ..QueueList::default() }
    }

    #[test]
    fn tube_exists_while_it_has_clients_or_jobs() {
        let mut tubes = Tubes::default();
        let names = |tubes: &[Tube]| tubes.iter().map(|tube| tube.name.to_string()).collect::<Vec<_>>();

        tubes.get_or_create("w").watching += 1;
        tubes.get_or_create("u").using += 1;
        assert_eq!(names(tubes.update(&queues(&["a", "default"]))), ["default", "w", "u", "a"]);

        tubes.get_or_create("w").watching -= 1;
        assert_eq!(names(tubes.update(&queues(&["a"]))), ["default", "a", "u"]);
        assert_eq!(names(tubes.update(&queues(&[]))), ["default", "u"]);
    }
}

//! Feature levels determine the log entry at which new rules take effect.
//!
//! Members that run different versions must produce the same response to the same entry. If a new version responds or
//! writes differently for an entry that an older version can decode, the new behavior is gated by a level, and
//! `State::apply` uses it only while that level is active. The leader raises the level with a dedicated entry once
//! every member supports the next level.
//!
//! | Level | Change |
//! |---|---|
//! | 1 | The behavior of the first release. |
//! | 2 | Child jobs can be deferred while the queue is not accepting jobs. |
//! | 2 | A job with `run_at` waits for a tick even if it is already due, so a wrong clock cannot release the job. |
//! | 2 | A schedule records processed occurrences and continues after the clock moves backward (`TakenSpan`). |
//! | 2 | A submission that references an evicted environment is rejected entirely and can be retried. |
//! | 2 | A checkpoint's JSON can be as large as the base64 encoding of 256 KiB. |
//! | 3 | Limit checks treat deferred jobs as live, so later submissions cannot run ahead of them. |
//! | 3 | Failure hooks ([`crate::notice`]). |
//! | 4 | Tokens ([`crate::access`]). |
//! | 4 | A finish can delete its job. A release or bury can change the priority. |
//! | 4 | A pause can expire automatically. |
//! | 4 | A claim by ID can take delayed and buried jobs, and jobs in paused queues. |
//! | 4 | A job with `needs_override` 2 retains its resource requests even after running out of memory or time. |
//! | 4 | A submission can skip jobs whose unique key has succeeded. |
//! | 4 | A job can depend on a group. Only members submitted at this level or later are considered. |
//! | 4 | Each job counts its releases, buries and kicks. |
//! | 4 | The pool runs commands that specify a user (`KIND_EXEC_AS`). |
//! | 5 | Requiring tokens also specifies whether pools can run commands as the node's own user (`AuthMode`). |
//! | 5 | Child jobs belong to the parent's submitter and are authorized as that user. |
//! | 5 | Other users' tokens cannot read or change a worker's registration and leases. |
//! | 5 | A gateway token can change the jobs of the user that the request specifies. |
//! | 6 | Archiving a job outside the token's scope does not reveal the job's status. |
//! | 6 | Per-job rejections are short: they list ten jobs of a cycle and three queues of a token. |
//! | 6 | Children inherit 1 KiB of the parent's reasons. The parent stores 500 bytes of each child's rejection. |
//! | 6 | Deferred jobs wait while the queue is not accepting any jobs. |
//! | 6 | Work that panics on all members is skipped ([`crate::command::panic_record`]). |
//! | 6 | Actions that affect all queues require a token with access to all queues. |
//! | 6 | A job that a token cannot see is reported as nonexistent, including by commands and for dependencies. |
//! | 6 | Observe mode records whose token holds a lease or registered a worker. |
//! | 6 | A token's permissions can be edited ([`crate::command::TokenEdit`]). |
//! | 7 | Nodes complete the unique keys that are derived from a command. |
//! | 7 | A job's failure hook is authorized as the job's submitter. |
//! | 7 | A rejected kick, edit or claim by ID does not mention jobs that the token cannot see. |
//! | 7 | Jobs that are kicked together run in dependency order. Archived jobs can be kicked. |
//! | 7 | Manually buried jobs are distinct from failed jobs and run only when kicked explicitly (`Hold`). |
//! | 7 | A job that a machine could not start is offered to other workers. |
//! | 7 | After a failure, a job requests no more memory than a worker has, until the job is edited. |
//! | 7 | Feasibility considers workers per queue, including recently departed workers. Unschedulable jobs recover. |
//! | 7 | Deferred jobs are submitted up to the available capacity. |
//! | 7 | A day-long run resets the loss count. Small runs do not lower the resource requests of large jobs. |
//! | 7 | A timed pause does not shorten a longer pause. A failed job's unique key does not block a schedule. |
//! | 7 | Exit code 128 is retried like any other exit code. |
//! | 7 | Capacity is reserved for a job that lower-priority jobs would starve. |
//! | 7 | A delayed job finishes as soon as it can never run. A priority change also applies to running ops. |
//! | 7 | A job that depends on a failure runs once its dependency is buried. |
//! | 7 | When a job is skipped because its key has succeeded, the successful job joins the skipped job's groups. |
//! | 8 | Editing a job clears its excluded workers. |
//! | 8 | The totals count a failed job as failed even if the job is later canceled. |
//! | 8 | Capacity is also reserved alongside jobs that run for up to 12 hours, instead of only one hour. |
//! | 8 | The pool can prefetch jobs. Losing a prefetched job is not counted. |
//! | 8 | Deferred jobs that form a dependency cycle are rejected. |
//! | 8 | Failures reported with the name of another user's worker are not attributed to that worker. |
//! | 8 | A worker that lists only queues outside its token's scope does not serve any queue. |
//! | 8 | Deferred jobs are authorized as their user at submission. |
//! | 8 | An attempt records whose token held the lease, because its output can arrive later. |
//! | 8 | Limit groups that jobs create implicitly can be evicted, and a kick recreates them. |
//! | 8 | Resource groups without live jobs can be evicted. |
//! | 8 | A token cannot define work that runs as a user with access to more queues than the token. |
//! | 8 | Resubmitting a list does not kick a lost job that must not run twice. |
//! | 8 | Learned usage is not rounded up beyond the largest worker ([`crate::needs`]). |
//! | 8 | A worker can declare that it does not run commands. |
//! | 9 | Single-use idempotency names have a separate limit. |
//! | 9 | Resubmitting a list skips a job that must not run twice, even if the loss finished the job. |
//! | 9 | A finished job that never ran retains its start time when kicked. |
//! | 9 | A failed job can be put on hold. |
//! | 9 | An edit that repeats a job's resource requests resets the increases caused by failures. |
//! | 10 | Resubmitting a list updates, replaces and submits its jobs in one step. |
//! | 10 | A replaced job cannot be kicked. |
//! | 10 | A pool is marked unhealthy even if no worker takes its jobs. |
//! | 10 | A program that never had a process has not run. A full disk can be attributed to the machine. |
//! | 10 | Raised resource requests are ignored if no worker of the queue can satisfy them. |
//! | 10 | A dependency of a deferred job is deleted only after it finishes, and its final status still applies. |
//! | 10 | An edit can declare that it sets the resource requests, regardless of its other changes. |

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    /// The level of a new cluster.
    pub const FIRST: Self = Self(1);
    /// The newest level that this version supports.
    pub const NEWEST: Self = Self(10);
}

impl Default for FeatureLevel {
    fn default() -> Self {
        Self::FIRST
    }
}

impl std::fmt::Display for FeatureLevel {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

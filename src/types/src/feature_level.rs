//! Feature levels: from which entry of the log on new rules apply.
//!
//! Members of two versions must give the same answer to the same entry. If a new version answers or writes something
//! else for an entry that an older version knows, the new behaviour has a level: `raftq_core::State::apply` uses it
//! only while that level is in force. The leader raises the level by an entry of its own once every member knows the
//! next one.
//!
//! | level | what is new |
//! |---|---|
//! | 1 | everything of the first release |
//! | 2 | jobs that a finish submits may be kept while the queue takes none |
//! | 2 | a job with `run_at` waits for a tick even if its time has come, so a wrong clock releases none (`raftq_core::commands::submit`) |
//! | 2 | a schedule remembers which slots were taken, and goes on after a clock was set back ([`crate::schedule::TakenSpan`]) |
//! | 2 | a submission that names an environment which is no longer kept is refused as a whole, and may be repeated |
//! | 2 | a checkpoint's JSON may be as long as 256 KiB of any bytes are in base64 |
//! | 3 | jobs that are kept for later count as live where a limit is checked, so that later submissions don't pass them |
//! | 3 | a command is run when a job fails ([`crate::notice`]) |
//! | 4 | tokens ([`crate::access`]) |
//! | 4 | a finish may delete its job (`raftq_core::commands::removal`); a release or bury may change its priority |
//! | 4 | a pause may end by itself (`raftq_core::commands::admin::pause`) |
//! | 4 | a claim by id may take delayed and buried jobs, and those of paused queues ([`crate::command::Wanted`]) |
//! | 4 | a job with `needs_override` 2 keeps its own needs also after it failed for lack of memory or time |
//! | 4 | a submission may leave out jobs whose unique key has succeeded (`raftq_core::commands::submit`) |
//! | 4 | a job may wait for a group (`raftq_core::state::groups`): for its members that were submitted under this level |
//! | 4 | releases, buries and kicks of a job are counted (`raftq_core::step::counts`) |
//! | 4 | the pool runs commands that name their user ([`crate::spec::KIND_EXEC_AS`]) |
//! | 5 | whether pools may run commands under the nodes' own users is said with the requirement of tokens ([`crate::access::AuthMode`]) |
//! | 5 | jobs that a finish submits belong to the submitter of their parent, and are judged as his (`access/submitter.rs`) |
//! | 5 | a worker's entry and its leases show nothing to other users' tokens, who can't change them (`raftq_core::commands::worker`) |
//! | 5 | a token that speaks for others may change the jobs of the user whom the request names (`raftq_core::step::authorize`) |
//! | 6 | a token that archives a job out of its reach is not told the job's status (`raftq_core::commands::archive`) |
//! | 6 | refusals of each job of a request are short: of a circle ten jobs are named, of a token's queues three |
//! | 6 | a job hands down 1 KiB of its reasons, and keeps 500 bytes of the refusal of each job that it submits (`raftq_core::commands::submit::children`) |
//! | 6 | jobs that are kept for later wait while the queue takes no jobs at all (`raftq_core::commands::submit::deferred_children`) |
//! | 6 | what all members fail on is left out ([`crate::command::panic_record`]) |
//! | 6 | what belongs to all queues asks for a token that reaches all ([`crate::access::permissions`]) |
//! | 6 | a job that a token does not see is answered as if it did not exist, also by verbs and for dependencies (`raftq_core::step::authorize`) |
//! | 6 | while tokens are observed, it is kept whose token holds a lease or has registered a worker |
//! | 6 | the rights of a token can be changed ([`crate::command::TokenEdit`]) |
//! | 7 | nodes complete the unique keys that were made of a command (`api/command_key.rs`) |
//! | 7 | the command that a failed job names is judged as its submitter (`raftq_core::commands::notices`) |
//! | 7 | a refused kick, edit or claim by id names no job that the request's token does not see (`raftq_core::step::authorize`) |
//! | 7 | jobs that are kicked together run in their order, and archived ones can be kicked (`raftq_core::commands::kick`) |
//! | 7 | what somebody has buried is told from what has failed, and runs only if it is named ([`crate::job::Hold`]) |
//! | 7 | a job that a machine could not start is left to other workers (`raftq_core::commands::placement::start_failure`) |
//! | 7 | after a failure a job asks for no more memory than a worker has, until an edit (`raftq_core::commands::placement::learn`) |
//! | 7 | what is impossible counts workers by queue, and for a while after they left; it comes back (`raftq_core::commands::placement::impossible`) |
//! | 7 | of the jobs that are kept for later as many are submitted as there is room for (`raftq_core::commands::submit::deferred_children`) |
//! | 7 | a run of a day makes earlier losses forgotten; small runs make the needs of large jobs no smaller |
//! | 7 | a pause with a time does not end a longer one; a failed job does not keep its unique key from a schedule |
//! | 7 | exit code 128 is tried again as any other (`raftq_core::commands::lease::failure`) |
//! | 7 | room is kept for a job that less urgent ones keep out (`raftq_core::commands::placement::reservation`) |
//! | 7 | a delayed job ends once it can never run (`raftq_core::state::dependencies`); a new priority counts for running ops too |
//! | 7 | what waits for the failure of a job runs once that is buried (`raftq_core::state::dependencies`) |
//! | 7 | the groups of a job that is left out, because its key has succeeded, are added to the one that did so |
//! | 8 | a job that another machine was to try may be tried by all once it is edited (`raftq_core::commands::edit`) |
//! | 8 | a failed job that is canceled stays among the failed ones of the totals ([`crate::totals`]) |
//! | 8 | room is kept also beside jobs that run for up to 12 hours, and not only for one (`raftq_core::commands::placement::reservation`) |
//! | 8 | the pool may hold jobs ahead of its slots, and their loss counts for nothing (`raftq_core::commands::placement::claim`) |
//! | 8 | kept jobs that wait for each other in a circle are refused (`raftq_core::commands::submit::deferred_children`) |
//! | 8 | what fails under the name of another user's worker is not held against that (`raftq_core::commands::placement::start_failure`) |
//! | 8 | a worker that names only queues out of its token's reach counts for none (`raftq_core::commands::worker`) |
//! | 8 | jobs that were kept are judged as their user's when they are submitted (`raftq_core::commands::submit::deferred_children`) |
//! | 8 | whose token held a lease is kept with its attempt, whose output may come later (`raftq_core::step::authorize`) |
//! | 8 | limit groups that jobs bring along make room for others (`raftq_core::commands::admin::limit`), and a kick brings them again |
//! | 8 | resource groups without live jobs make room for others (`raftq_core::commands::placement::learn`) |
//! | 8 | a token does not say what runs as a user who reaches more queues than it does (`raftq_core::step::authorize`) |
//! | 8 | a list that is given again kicks no lost job that must not run twice (`raftq_core::commands::submit`) |
//! | 8 | what was learned is not rounded up beyond the largest worker ([`crate::needs`]) |
//! | 8 | a worker may say that it takes no commands (`raftq_core::state::workers`) |
//! | 9 | idempotency names that were used for one request have a limit of their own (`raftq_core::state::single_keys`) |
//! | 9 | a list that is given again leaves out a job that must not run twice also if its loss ended it (`raftq_core::commands::submit`) |
//! | 9 | an ended job that never ran keeps its time when it is kicked (`raftq_core::commands::kick`) |
//! | 9 | a job that has failed can be put aside (`raftq_core::commands::bury`) |
//! | 9 | an edit that repeats a job's needs takes back what failures have added (`raftq_core::commands::edit`) |
//! | 10 | a list that is given again changes, replaces and submits its jobs in one step (`raftq_core::query::resubmit`) |
//! | 10 | a job that was replaced can't be kicked (`raftq_core::commands::kick`) |
//! | 10 | a pool is in trouble also if no worker takes its jobs; a program that had no process has not run; no space may be the machine (`raftq_core::commands::placement::start_failure`) |
//! | 10 | raised needs that no worker of the queue has don't count ([`crate::needs`]) |
//! | 10 | a job that a kept one waits for is deleted only once it has ended, and how it ended counts (`raftq_core::commands::submit::deferred_children`) |
//! | 10 | an edit may say that it names the needs, whatever else it changes (`raftq_core::commands::edit`) |

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct FeatureLevel(pub u32);

impl FeatureLevel {
    /// The level of a new cluster.
    pub const FIRST: Self = Self(1);
    /// The newest level that this version knows.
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

//! Feature levels: from which entry of the log on new rules apply.
//!
//! Members of two versions must give the same answer to the same entry. If a new version answers or writes something
//! else for an entry that an older version knows, the new behaviour has a level: [`crate::queue::State::apply`] uses it
//! only while that level is in force. The leader raises the level by an entry of its own once every member knows the
//! next one.
//!
//! | level | what is new |
//! |---|---|
//! | 1 | everything of the first release |
//! | 2 | jobs that a finish submits may be kept while the queue takes none |
//! | 2 | a job with `run_at` waits for a tick even if its time has come, so a wrong clock releases none ([`crate::queue::verbs::submit`]) |
//! | 2 | a schedule remembers which slots were taken, and goes on after a clock was set back ([`crate::queue::model::schedule::TakenSpan`]) |
//! | 2 | a submission that names an environment which is no longer kept is refused as a whole, and may be repeated |
//! | 2 | a checkpoint's JSON may be as long as 256 KiB of any bytes are in base64 |
//! | 3 | jobs that are kept for later count as live where a limit is checked, so that later submissions don't pass them |
//! | 3 | a command is run when a job fails ([`crate::queue::model::notice`]) |
//! | 4 | tokens ([`crate::queue::model::access`]) |
//! | 4 | a finish may delete its job ([`crate::queue::verbs::removal`]); a release or bury may change its priority |
//! | 4 | a pause may end by itself ([`crate::queue::verbs::pause`]) |
//! | 4 | a claim by id may take delayed and buried jobs, and those of paused queues ([`crate::queue::model::command::Wanted`]) |
//! | 4 | a job with `needs_override` 2 keeps its own needs also after it failed for lack of memory or time |
//! | 4 | a submission may leave out jobs whose unique key has succeeded ([`crate::queue::verbs::submit`]) |
//! | 4 | a job may wait for a group ([`crate::queue::state::groups`]): for its members that were submitted under this level |
//! | 4 | releases, buries and kicks of a job are counted ([`crate::queue::step::counts`]) |
//! | 4 | the pool runs commands that name their user ([`crate::queue::model::spec::KIND_EXEC_AS`]) |
//! | 5 | whether pools may run commands under the nodes' own users is said with the requirement of tokens ([`crate::queue::model::access::AuthMode`]) |
//! | 5 | jobs that a finish submits belong to the submitter of their parent, and are judged as his (`access/submitter.rs`) |
//! | 5 | a worker's entry and its leases show nothing to other users' tokens, who can't change them ([`crate::queue::verbs::worker`]) |
//! | 5 | a token that speaks for others may change the jobs of the user whom the request names ([`crate::queue::step::judge`]) |
//! | 6 | a token that archives a job out of its reach is not told the job's status ([`crate::queue::verbs::archive`]) |
//! | 6 | refusals of each job of a request are short: of a circle ten jobs are named, of a token's queues three |
//! | 6 | a job hands down 1 KiB of its reasons, and keeps 500 bytes of the refusal of each job that it submits ([`crate::queue::verbs::children`]) |
//! | 6 | jobs that are kept for later wait while the queue takes no jobs at all ([`crate::queue::verbs::kept_jobs`]) |
//! | 6 | what all members fail on is left out ([`crate::queue::model::faults`]) |
//! | 6 | what belongs to all queues asks for a token that reaches all ([`crate::queue::model::access::acts`]) |
//! | 6 | a job that a token does not see is answered as if it did not exist, also by verbs and for dependencies ([`crate::queue::step::judge`]) |
//! | 6 | while tokens are observed, it is kept whose token holds a lease or has registered a worker |
//! | 6 | the rights of a token can be changed ([`crate::queue::model::command::TokenEdit`]) |
//! | 7 | nodes complete the unique keys that were made of a command (`api/command_key.rs`) |
//! | 7 | the command that a failed job names is judged as its submitter ([`crate::queue::verbs::notices`]) |
//! | 7 | a refused kick, edit or claim by id names no job that the request's token does not see ([`crate::queue::step::judge`]) |
//! | 7 | jobs that are kicked together run in their order, and archived ones can be kicked ([`crate::queue::verbs::kick`]) |
//! | 7 | what somebody has buried is told from what has failed, and runs only if it is named ([`crate::queue::model::job::Hold`]) |
//! | 7 | a job that a machine could not start is left to other workers ([`crate::queue::verbs::elsewhere`]) |
//! | 7 | after a failure a job asks for no more memory than a worker has, until an edit ([`crate::queue::verbs::learn`]) |
//! | 7 | what is impossible counts workers by queue, and for a while after they left; it comes back ([`crate::queue::verbs::impossible`]) |
//! | 7 | of the jobs that are kept for later as many are submitted as there is room for ([`crate::queue::verbs::kept_jobs`]) |
//! | 7 | a run of a day makes earlier losses forgotten; small runs make the needs of large jobs no smaller |
//! | 7 | a pause with a time does not end a longer one; a failed job does not keep its unique key from a schedule |
//! | 7 | exit code 128 is tried again as any other ([`crate::queue::verbs::failure`]) |
//! | 7 | room is kept for a job that less urgent ones keep out ([`crate::queue::verbs::room`]) |
//! | 7 | a delayed job ends once it can never run ([`crate::queue::state::dependencies`]); a new priority counts for running ops too |
//! | 7 | what waits for the failure of a job runs once that is buried ([`crate::queue::state::dependencies`]) |
//! | 7 | the groups of a job that is left out, because its key has succeeded, are added to the one that did so |
//! | 8 | a job that another machine was to try may be tried by all once it is edited ([`crate::queue::verbs::edit`]) |
//! | 8 | a failed job that is canceled stays among the failed ones of the totals ([`crate::queue::model::totals`]) |
//! | 8 | room is kept also beside jobs that run for up to 12 hours, and not only for one ([`crate::queue::verbs::room`]) |
//! | 8 | the pool may hold jobs ahead of its slots, and their loss counts for nothing ([`crate::queue::verbs::claim`]) |
//! | 8 | kept jobs that wait for each other in a circle are refused ([`crate::queue::verbs::kept_jobs`]) |
//! | 8 | what fails under the name of another user's worker is not held against that ([`crate::queue::verbs::elsewhere`]) |
//! | 8 | a worker that names only queues out of its token's reach counts for none ([`crate::queue::verbs::worker`]) |
//! | 8 | jobs that were kept are judged as their user's when they are submitted ([`crate::queue::verbs::kept_jobs`]) |
//! | 8 | whose token held a lease is kept with its attempt, whose output may come later ([`crate::queue::step::judge`]) |
//! | 8 | limit groups that jobs bring along make room for others ([`crate::queue::verbs::limit`]), and a kick brings them again |
//! | 8 | resource groups without live jobs make room for others ([`crate::queue::verbs::learn`]) |
//! | 8 | a token does not say what runs as a user who reaches more queues than it does ([`crate::queue::step::judge`]) |
//! | 8 | a list that is given again kicks no lost job that must not run twice ([`crate::queue::verbs::submit`]) |
//! | 8 | what was learned is not rounded up beyond the largest worker ([`crate::queue::model::needs`]) |
//! | 8 | a worker may say that it takes no commands ([`crate::queue::state::workers`]) |
//! | 9 | idempotency names that were used for one request have a limit of their own ([`crate::queue::state::single_keys`]) |
//! | 9 | a list that is given again leaves out a job that must not run twice also if its loss ended it ([`crate::queue::verbs::submit`]) |
//! | 9 | an ended job that never ran keeps its time when it is kicked ([`crate::queue::verbs::kick`]) |
//! | 9 | a job that has failed can be put aside ([`crate::queue::verbs::bury`]) |
//! | 9 | an edit that repeats a job's needs takes back what failures have added ([`crate::queue::verbs::edit`]) |
//! | 10 | a list that is given again changes, replaces and submits its jobs in one step ([`crate::queue::ask::list`]) |
//! | 10 | a job that was replaced can't be kicked ([`crate::queue::verbs::kick`]) |
//! | 10 | a pool is in trouble also if no worker takes its jobs; a program that had no process has not run; no space may be the machine ([`crate::queue::verbs::elsewhere`]) |
//! | 10 | raised needs that no worker of the queue has don't count ([`crate::queue::model::needs`]) |
//! | 10 | a job that a kept one waits for is deleted only once it has ended, and how it ended counts ([`crate::queue::verbs::kept_jobs`]) |
//! | 10 | an edit may say that it names the needs, whatever else it changes ([`crate::queue::verbs::edit`]) |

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

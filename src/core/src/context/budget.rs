//! The budget that bounds the work of one entry (docs/internals/design-decisions.md, One budget per entry).
//!
//! [`crate::rows::RowChanges`] charges every row that is read or written, so a command cannot forget to. A loop whose
//! length the request does not state checks [`ApplyContext::has_budget`] before each iteration, and leaves the rest to a
//! later entry. An iteration that has begun always completes.
//!
//! Each [`Account`] can spend the whole budget. With a single account, a long cascade of cancellations would leave
//! nothing for requests, and a backlog of retention would leave nothing for the cascade.

use std::cell::OnceCell;

use raftq_types::{codec, command::QueueEntry, job::Job, limits};

use crate::{context::ApplyContext, rows::Cost};

const BASE: Cost = Cost { rows: limits::ENTRY_ROWS, bytes: limits::ENTRY_BYTES };

/// What an entry spends its budget on.
#[derive(Clone, Copy, Debug)]
pub enum Account {
    Requests,
    /// The reads with which a bulk command checks its jobs before it changes any. If they could spend the budget for
    /// the changes, each entry would read all jobs to change one.
    Checks,
    Tick,
    /// The work lists of [`crate::commands::settle`].
    Consequences,
}

pub(super) struct Budget<'a> {
    entry: &'a QueueEntry,
    /// Most entries stay below [`BASE`], so their size is never measured.
    request_limit: OnceCell<Cost>,
    account: Account,
    /// The cost of each account up to the last change of `account`.
    spent: [Cost; 4],
    /// The meter's total at the last change of `account`.
    booked: Cost,
}

impl<'a> Budget<'a> {
    pub fn new(entry: &'a QueueEntry) -> Self {
        let spent = [Cost::default(); 4];
        Self { entry, request_limit: OnceCell::new(), account: Account::Requests, spent, booked: Cost::default() }
    }

    /// Only the work that an entry states grows with its size. A large result must not buy time for more wakeups.
    fn limit(&self) -> Cost {
        if !matches!(self.account, Account::Requests) {
            return BASE;
        }
        *self.request_limit.get_or_init(|| {
            let size = codec::encoded_len(&self.entry.requests) as u64;
            BASE + Cost { rows: size / limits::ENTRY_SIZE_FACTOR, bytes: size * limits::ENTRY_SIZE_FACTOR }
        })
    }
}

impl ApplyContext<'_> {
    /// Returns whether more work can begin. Older feature levels have [other bounds](crate::migrate::replay::counters).
    pub fn has_budget(&self) -> bool {
        let spent = self.spent();
        #[cfg(test)]
        if let Some(rows) = self.state.entry_rows {
            return spent.rows < rows;
        }
        !self.state.rules().entry_budget || spent.is_below(BASE) || spent.is_below(self.budget.limit())
    }

    /// Returns what is left of the budget, for work that is selected before it is done.
    pub fn budget_left(&self) -> Cost {
        self.budget.limit().saturating_sub(self.spent())
    }

    /// Charges for work on data in memory, at one row for each item that the work visits.
    pub fn charge_visits(&self, count: usize) {
        self.state.changes.meter.charge(Cost::rows(count as u64));
    }

    /// Charges the work to another account.
    pub fn charge_to<T>(&mut self, account: Account, work: impl FnOnce(&mut Self) -> T) -> T {
        let outer = self.switch_account(account);
        let result = work(self);
        self.switch_account(outer);
        result
    }

    fn switch_account(&mut self, account: Account) -> Account {
        self.budget.spent[self.budget.account as usize] = self.spent();
        self.budget.booked = self.state.changes.meter.total();
        std::mem::replace(&mut self.budget.account, account)
    }

    fn spent(&self) -> Cost {
        let unbooked = self.state.changes.meter.total().saturating_sub(self.budget.booked);
        self.budget.spent[self.budget.account as usize] + unbooked
    }
}

/// Estimates what deleting a job's own rows costs. The store finds those rows, so the core never reads them.
pub fn deletion_cost(job: &Job) -> Cost {
    let extras = job.extras();
    let bytes = u64::from(job.spec_bytes) + u64::from(extras.output_bytes) + u64::from(extras.log_bytes);
    let log_lines = extras.log_serial - extras.log_dropped;
    let changes = job.step_state().map_or(0, |state| state.changes);
    let workflow = job.workflow().map(|workflow| Cost {
        rows: workflow.estimated_rows() + u64::from(changes.min(workflow.steps)),
        bytes: workflow.bytes,
    });
    Cost { rows: log_lines, bytes } + workflow.unwrap_or_default()
}

//! Reads the results of a group, or of a job's dependencies, in pages.

use std::{fmt, str::FromStr, sync::Arc};

use raftq_api::{Field, JobParts, ResultPage, ResultRecord};
use raftq_core::{
    query::batches::ResultMembers,
    rows::{RowReader, TypedRows, batches::read_memberships, keys},
};
use raftq_raft::StateView;
use raftq_types::{
    ids::JobId,
    job::{JobRef, Status},
};

use super::{downstream_members::DownstreamMembers, page::PageBudget, read, select::latest_job};
use crate::views::{read_scope::ReadScope, stored_json::stored_value};

/// The number of group members that are read at a time.
const MEMBERS_PER_READ: usize = 256;
/// The maximum number of jobs that one page examines, including hidden jobs.
const EXAMINED_MAX: usize = 10_000;

/// The position of the next source, and the last member of that source that was examined.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ResultCursor {
    source: usize,
    after: JobId,
}

impl fmt::Display for ResultCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.source, self.after)
    }
}

impl FromStr for ResultCursor {
    type Err = std::num::ParseIntError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (source, after) = text.split_once('.').unwrap_or((text, ""));
        Ok(Self { source: source.parse()?, after: JobId(after.parse()?) })
    }
}

/// Builds one page.
pub struct ResultReader<'a> {
    view: &'a StateView,
    scope: Option<ReadScope>,
    /// The job whose dependencies are listed.
    dependent: Option<JobId>,
    /// The user whose batches the names of groups refer to.
    user: Option<Box<str>>,
    /// The job that sends the request.
    sender: Option<JobId>,
    budget: PageBudget,
    examined: usize,
    page: ResultPage,
}

impl<'a> ResultReader<'a> {
    pub fn new(view: &'a StateView, scope: Option<ReadScope>, limit: usize) -> Self {
        Self {
            view,
            scope,
            dependent: None,
            user: None,
            sender: None,
            budget: PageBudget::new(limit),
            examined: 0,
            page: ResultPage::default(),
        }
    }

    pub fn group(self, name: &str, user: &str, sender: Option<JobId>, from: ResultCursor) -> ResultPage {
        Self { user: Some(user.into()), sender, ..self }.build(&[JobRef::Group(name.into())], from)
    }

    /// Lists the dependencies of the job's current op and its earlier ops.
    pub fn dependencies(self, rows: &dyn RowReader, job: &JobParts, from: ResultCursor) -> ResultPage {
        let mut sources: Vec<JobRef> = Vec::new();
        let spec = read::stored_spec(rows, job.job.id);
        for depends in spec.iter().flat_map(|spec| &spec.ops[..=job.job.current()]).flat_map(|op| &op.depends) {
            if !sources.contains(&depends.on) {
                sources.push(depends.on.clone());
            }
        }
        let user = spec.and_then(|spec| spec.submitted_by.clone());
        Self { dependent: Some(job.job.id), user, ..self }.build(&sources, from)
    }

    fn build(mut self, sources: &[JobRef], from: ResultCursor) -> ResultPage {
        let next = sources.iter().enumerate().skip(from.source).find_map(|(source, on)| {
            let after = if source == from.source { from.after } else { JobId(0) };
            let stopped_after = match on {
                JobRef::Id(id) => (!self.add_job(*id)).then_some(after),
                JobRef::Group(name) => self.add_group(name, after),
                JobRef::Back(_) | JobRef::Named(_) => None,
            };
            stopped_after.map(|after| ResultCursor { source, after })
        });
        self.page.next = next.map(|cursor| cursor.to_string());
        self.page
    }

    /// Returns whether the job fit into the page.
    fn add_job(&mut self, id: JobId) -> bool {
        let read::WithRows { rows, mut value, .. } = read::read_job(self.view, latest_job(self.view, id), &[]);

        // A job that has continued has no result of its own, so it is a deleted input if its latest job is gone.
        value.take_if(|parts| parts.job.continued_as().is_some());

        let record = value.take_if(|parts| self.is_visible(&*rows, parts)).map(|parts| describe(&*rows, parts, None));
        self.push(record.unwrap_or_else(|| ResultRecord { id, ..Default::default() }))
    }

    /// Returns the last member that was examined, if the page is full.
    fn add_group(&mut self, name: &Arc<str>, mut after: JobId) -> Option<JobId> {
        let members = self.members(name);
        let mut downstream_members = self.dependent.map(|id| DownstreamMembers::new(self.view, name.clone(), id));
        loop {
            let ids = members.candidates_after(&*read::query_and_pin(self.view, |_| ()).rows, after, MEMBERS_PER_READ);
            if ids.is_empty() {
                // Count last and only once, because members can be deleted while the pages are read.
                self.page.deleted += self.members(name).deleted;
                return None;
            }

            let jobs = read::read_jobs(self.view, &ids, &[]);
            for (id, parts) in ids.into_iter().zip(jobs.value) {
                self.examined += 1;
                let parts = parts.filter(|parts| members.contains(&*jobs.rows, id, !parts.job.status().is_final()));
                let parts = parts.filter(|parts| {
                    !parts.job.extras().waits
                        || downstream_members.as_mut().is_none_or(|later| !later.contains(&*jobs.rows, id))
                });
                let mut parts = parts.and_then(|parts| self.with_result(&*jobs.rows, members.group(), parts));
                let is_hidden = parts.take_if(|parts| !self.is_visible(&*jobs.rows, parts)).is_some();

                let group = self.dependent.map(|_| name.to_string());
                let record = parts.map(|parts| describe(&*jobs.rows, parts, group));
                if self.examined > EXAMINED_MAX || record.is_some_and(|record| !self.push(record)) {
                    return Some(after);
                }
                if is_hidden && self.is_expected(&*jobs.rows, &members, id) {
                    self.page.deleted += 1;
                } else if is_hidden && self.dependent.is_some() {
                    // A job must not take a part of its inputs for all of them, nor learn how many it cannot see.
                    self.page.deleted = self.page.deleted.max(1);
                }
                after = id;
            }
        }
    }

    fn members(&self, name: &Arc<str>) -> ResultMembers {
        let user = self.user.as_deref();
        match self.dependent {
            Some(id) => {
                self.view.with_state(|reading| reading.state().awaited_members(&**reading.rows(), name, id, user))
            }
            None => self.view.with_state(|reading| {
                let (state, rows) = (reading.state(), &**reading.rows());
                state.named_group(rows, name, user, self.sender).members(state, rows)
            }),
        }
    }

    /// Returns the member if it contributes a result, whether or not the reader can see it.
    fn with_result(&self, rows: &dyn RowReader, name: &Arc<str>, mut parts: JobParts) -> Option<JobParts> {
        let job = &parts.job;
        let has_outcome = job.status().is_final() || job.has_failed();
        if job.replacement().is_some() || (self.dependent.is_some() && !has_outcome) {
            return None;
        }

        // The callbacks of a group are not among its results.
        read::load_fields(rows, &mut parts, &[Field::Name]);
        let is_callback = parts.spec.as_ref()?.awaited().any(|on| matches!(on, JobRef::Group(group) if group == name));
        (!is_callback).then_some(parts)
    }

    /// Returns whether the list is incomplete without this hidden member. Only members of the user's own batch count,
    /// because anyone can name a group, and would otherwise learn how many jobs other users have there.
    fn is_expected(&self, rows: &dyn RowReader, members: &ResultMembers, id: JobId) -> bool {
        let batches = read_memberships(rows, id).into_iter().map(|place| place.batch);
        let mut listed = batches.filter(|id| members.has_batch(*id)).filter_map(|id| rows.read(keys::Batch(id)));
        listed.any(|batch| Some(&*batch.owner) == self.user.as_deref())
    }

    fn is_visible(&self, rows: &dyn RowReader, parts: &mut JobParts) -> bool {
        self.scope.as_ref().is_none_or(|scope| scope.is_visible(rows, parts))
    }

    fn push(&mut self, record: ResultRecord) -> bool {
        let bytes = record.result.iter().chain(&record.params).map(|json| json.get().len()).sum::<usize>();
        let fits = self.budget.try_add((bytes + 2 * record.error.as_ref().map_or(0, String::len)) as u64);
        if fits {
            self.page.results.push(record);
        }
        fits
    }
}

fn describe(rows: &dyn RowReader, mut parts: JobParts, group: Option<String>) -> ResultRecord {
    read::load_fields(rows, &mut parts, &[Field::Ops]);
    let job = &parts.job;
    let has_failed = parts.job.has_failed();
    let stored = parts.results.get(&(job.current() as u32)).filter(|_| job.status() == Status::Success);
    let summary = has_failed.then(|| parts.error_summary()).flatten();

    ResultRecord {
        id: job.id,
        name: parts.spec.as_ref().and_then(|spec| spec.name.clone()),
        group,
        state: Some(job.state().into()),
        status: Some(job.status().into()),
        result: stored.and_then(|stored| stored.result.as_ref().map(stored_value)),
        fail_reason: parts.last_attempt().filter(|_| has_failed).and_then(|attempt| attempt.fail_reason.clone()),
        error: summary.clone(),
        summary,
        index: parts.spec.as_ref().and_then(|spec| spec.index),
        params: parts.spec.as_ref().and_then(|spec| spec.params.as_ref().map(stored_value)),
    }
}

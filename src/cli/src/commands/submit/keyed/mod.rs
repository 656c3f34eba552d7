//! `--key` and `--prune`, for a table, a pipeline or a single job (docs/reference/tables.md, Keys).
//!
//! `list` describes each of the three as rows with keys and revisions, which the cluster compares with their jobs. This
//! module removes the jobs that are left over, `directory` and `checks` reject what may be other work, and `report` explains
//! the plan.

mod checks;
mod directory;
mod list;
mod report;

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet, HashSet},
    sync::Arc,
};

use raftq_api::{
    ErrorBody, JobId, ReplaceMembersRequest, ReplacedMember,
    endpoints::{ExistingJob, KeyKind, PlanRequest, PlanResponse, ReplaceMembers, RowAction, RowPlan},
};
use raftq_types::{error_code::ErrorCode, limits::REPLACEMENTS_PER_REQUEST_MAX};
use serde_json::json;

pub use self::list::{KeyedList, Purpose};
use super::{
    files::{FileArgs, FilePlan},
    plan::{Actions, compare, read_dependents, send},
};
use crate::{
    context::{CliContext, running_job},
    error::CliError,
    requests::batches,
};

#[derive(Clone, Debug, Default, clap::Args)]
pub struct KeyArgs {
    /// Name the work within its group, so that submitting it again runs only what has changed or failed. Takes a
    /// table's identifying columns, such as `sample,lane`, `as` for the jobs of --file, or any name for a single job.
    /// Implies --once [default: none]
    #[arg(
        help_heading = "Deduplication",
        long,
        value_name = "KEY",
        value_delimiter = ',',
        conflicts_with_all = ["commands", "array", "unique", "on_conflict", "debounce", "until_start"]
    )]
    pub key: Vec<String>,
    /// Treat the submission as complete: remove the group's other rows or named jobs from the batch, and stop them
    // clap waives a requirement that conflicts with another flag, so the conflicts of --key are repeated here.
    #[arg(
        help_heading = "Deduplication",
        long,
        requires = "key",
        conflicts_with_all = ["commands", "array", "unique", "on_conflict", "debounce", "until_start"]
    )]
    pub prune: bool,
    #[command(flatten)]
    pub files: FileArgs,
}

#[derive(Default)]
pub struct KeyedPlan {
    list: KeyedList,
    prunes: bool,
    pub actions: Actions,
    pub rows: Vec<RowPlan>,
    directory: Option<Arc<str>>,
    /// The groups that need a new batch, because the current one would count deleted jobs.
    pub new_batches: BTreeSet<Arc<str>>,
    /// The highest index in the batch, if that batch belongs to a run of a schedule.
    pub highest_index_of_run: Option<i64>,
    /// Whether a line has the key of a member.
    keeps_member: bool,
    /// The members that the submission lacks, by the group that lists them.
    leftovers: BTreeMap<Arc<str>, Vec<ExistingJob>>,
    /// The unfinished jobs of pipelines that depend on this file, in groups that it does not name.
    stranded: Vec<ExistingJob>,
    /// The jobs that still wait for unfinished rows in a batch that the submission leaves behind.
    earlier_callbacks: Vec<u64>,
    /// The number of deleted members that each batch still counts.
    deleted: BTreeMap<Arc<str>, u64>,
    /// The jobs that have yet to leave each group.
    removals: BTreeMap<Arc<str>, Vec<u64>>,
}

impl KeyArgs {
    pub fn is_keyed(&self) -> bool {
        !self.key.is_empty()
    }
}

impl KeyedPlan {
    /// Compares the list with its groups. Changes nothing in the cluster. `new_batch` is the flag of that name.
    pub async fn read(
        context: &CliContext,
        list: KeyedList,
        keys: &KeyArgs,
        new_batch: bool,
    ) -> Result<Self, CliError> {
        if keys.prune && list.kind == KeyKind::Pipeline && list.versions.is_empty() {
            return Err(CliError::usage(
                "cannot prune: the file has no jobs, so it names no group; to stop its earlier jobs, use \
                 `raftq cancel --kill -g GROUP`",
            ));
        }

        let mut plan = Self { list, prunes: keys.prune, ..Self::default() };
        let Some(first_group) = plan.list.groups.first().cloned() else { return Ok(plan) };
        let mut request = PlanRequest { kind: Some(plan.list.kind), ..PlanRequest::default() };
        let mut batches = BTreeMap::new();
        for group in &plan.list.first_groups {
            batches.insert(group.clone(), send(context, group, &request).await?);
        }

        plan.directory = directory::find(&batches, new_batch)?;
        request.directory.clone_from(&plan.directory);
        plan.rows = compare(context, &first_group, &plan.list.versions, request.clone()).await?;
        if plan.list.files.compare(context, &plan.rows, &mut plan.list.versions).await? {
            plan.rows = compare(context, &first_group, &plan.list.versions, request.clone()).await?;
        }

        if new_batch {
            request.changed_groups.clone_from(&plan.list.groups);
            plan.earlier_callbacks = plan.find_earlier_callbacks(context, &first_group).await?;
        } else {
            plan.find_leftovers(context, &batches).await?;
            request.changed_groups.extend(plan.new_batches.iter().cloned());
        }
        plan.check(context, new_batch).await?;
        if plan.prunes && plan.list.kind == KeyKind::Pipeline {
            plan.stranded = plan.find_stranded(context, &first_group).await?;
        }

        // Only now is it known which inputs the submission takes away.
        request.pruned_groups.extend(plan.removals.keys().cloned().chain(plan.regrouped().into_keys()));
        let changes_groups = !request.changed_groups.is_empty() || !request.pruned_groups.is_empty();
        if changes_groups && plan.list.purpose == Purpose::DryRun {
            plan.rows = compare(context, &first_group, &plan.list.versions, request).await?;
        }

        for (number, row) in plan.list.numbers.iter().zip(&plan.rows) {
            plan.actions.push(*number, row.action);
        }
        Ok(plan)
    }

    /// Returns the fields of a request that submits the lines at these positions, each followed by a comma.
    pub fn fields(&self, positions: &[usize]) -> String {
        let list = &self.list;
        let revisions: Vec<_> = positions.iter().map(|at| &list.versions[*at].revision).collect();
        let mut fields = format!(r#""revisions":{},"#, json!(revisions));

        let files: Vec<String> = positions.iter().filter_map(|at| list.files.record(*at)).collect();
        if !files.is_empty() {
            fields = format!(r#"{fields}"files":[{}],"#, files.join(","));
        }
        if !list.groups.is_empty() {
            let key = |at: &usize| json!({ "name": list.names[*at], "group": list.versions[*at].groups[0] });
            let keys: Vec<_> = positions.iter().map(key).collect();
            fields = format!(r#"{fields}"keys":{},"directory":{},"#, json!(keys), json!(self.directory));
        }
        fields
    }

    pub fn files(&self) -> &FilePlan {
        &self.list.files
    }

    /// Makes the changes that precede the submission.
    pub async fn begin(&mut self, context: &CliContext) -> Result<(), CliError> {
        for (group, ids) in self.regrouped() {
            remove_members(context, &group, &ids, &[]).await?;
        }

        // Members can be removed only while their batch is current.
        for group in self.new_batches.clone() {
            self.prune(context, &group, &[]).await?;
            batches::start(context, &group).await?;
        }
        Ok(())
    }

    /// Returns the positions of the lines that must begin a request, because a group is pruned just before them.
    pub fn request_starts(&self) -> BTreeSet<usize> {
        self.removals.keys().filter_map(|group| self.list.first_callbacks.get(group).copied()).collect()
    }

    /// Prunes the groups for which a line before position `end` waits. `ids` has the jobs of the lines so far.
    ///
    /// Pruning any earlier would release a waiting callback before the corrected jobs exist, and any later would let a
    /// new callback start with the removed jobs.
    pub async fn prune_before(&mut self, context: &CliContext, end: usize, ids: &[u64]) -> Result<(), CliError> {
        let is_due = |group: &Arc<str>| self.list.first_callbacks.get(group).is_some_and(|first| *first < end);
        for group in self.groups_to_prune().into_iter().filter(is_due).collect::<Vec<_>>() {
            self.prune(context, &group, ids).await?;
        }
        Ok(())
    }

    /// Prunes the other groups. `ids` has the job of each line.
    pub async fn finish(&mut self, context: &CliContext, ids: &[u64]) -> Result<(), CliError> {
        for group in self.groups_to_prune() {
            self.prune(context, &group, ids).await?;
        }
        Ok(())
    }

    /// A job is stopped only if its dependents have left all of their groups, so the groups of later stages come first.
    fn groups_to_prune(&self) -> Vec<Arc<str>> {
        let mut groups: Vec<Arc<str>> = self.removals.keys().cloned().collect();
        groups.sort_by_cached_key(|group| Reverse(self.removals[group].iter().min().copied()));
        groups
    }

    /// What messages call the submission.
    fn source(&self) -> &'static str {
        match self.list.kind {
            KeyKind::Table => "table",
            KeyKind::Pipeline => "file",
            _ => "submission",
        }
    }

    /// `batches` has the groups to which the keys belong.
    async fn find_leftovers(
        &mut self,
        context: &CliContext,
        batches: &BTreeMap<Arc<str>, PlanResponse>,
    ) -> Result<(), CliError> {
        let kind = self.list.kind;
        for (group, batch) in batches {
            let is_complete = match kind {
                // A backfill's own batch says nothing about the rows of the run that it repeats.
                KeyKind::Table if self.prunes && running_job().is_some() => false,
                KeyKind::Table => self.rows.iter().filter(|row| row.member).count() as u64 == batch.members,
                KeyKind::Pipeline => false,
                _ => !self.prunes,
            };
            let members = if is_complete { Vec::new() } else { self.list_members(context, group, kind).await? };
            if kind == KeyKind::Table && batch.in_run == Some(true) {
                let indexes = members.iter().map(|job| job.index).chain(self.rows.iter().map(|row| row.index));
                self.highest_index_of_run = Some(indexes.flatten().max().unwrap_or(0));
            }
            self.add_leftovers(group, members);

            // A single job often shares its group with a table, whose rows a new batch would leave behind.
            match kind {
                _ if batch.deleted == 0 => {}
                KeyKind::Table if self.prunes => self.new_batches.extend(self.list.groups.iter().cloned()),
                KeyKind::Pipeline if self.prunes => self.new_batches.extend([group.clone()]),
                _ => self.deleted.extend([(group.clone(), batch.deleted)]),
            }
        }

        // Other files can share a further group, so only the job of a line that has moved is left over there.
        for group in
            self.list.groups.clone().iter().filter(|at| kind == KeyKind::Pipeline && !batches.contains_key(*at))
        {
            let mut members = self.list_members(context, group, kind).await?;
            let names: HashSet<&str> = self.list.names.iter().map(String::as_str).collect();
            members.retain(|job| {
                job.name.as_deref().is_some_and(|name| names.contains(name))
                    && job.groups.iter().all(|group| self.list.groups.contains(group))
            });
            self.add_leftovers(group, members);
        }
        Ok(())
    }

    /// Only its groups identify a file, so these jobs can also belong to another file, and must not be removed.
    async fn find_stranded(&self, context: &CliContext, group: &str) -> Result<Vec<ExistingJob>, CliError> {
        let removed = self.leftovers.values().flatten().map(|job| job.id);
        let ids: Vec<JobId> = self.rows.iter().filter_map(|row| row.id).chain(removed).collect();

        let mut jobs = read_dependents(context, group, &ids, KeyKind::Pipeline).await?;
        jobs.retain(|job| {
            KeyKind::of_member(job.unique.as_deref(), false) == Some(KeyKind::Pipeline)
                && job.groups.iter().all(|group| !self.list.groups.contains(group))
        });
        Ok(jobs)
    }

    /// An unfinished row is also repaired in its earlier batch, whereas the other rows of that batch keep their old results.
    async fn find_earlier_callbacks(&self, context: &CliContext, group: &str) -> Result<Vec<u64>, CliError> {
        let unfinished: Vec<JobId> = self.rows.iter().filter(|row| !row.finished).filter_map(|row| row.id).collect();
        let dependents = read_dependents(context, group, &unfinished, KeyKind::Table).await?;

        let others = dependents.iter().filter(|job| !job.running).map(|job| job.id);
        let own: HashSet<JobId> = unfinished.into_iter().collect();
        Ok(others.filter(|id| !own.contains(id)).map(|id| id.0).collect())
    }

    async fn list_members(
        &self,
        context: &CliContext,
        group: &str,
        kind: KeyKind,
    ) -> Result<Vec<ExistingJob>, CliError> {
        let mut listed = Vec::new();
        let mut request = PlanRequest { kind: Some(kind), list_after: Some(JobId(0)), ..PlanRequest::default() };
        if self.prunes {
            request.pruned_groups.push(group.into());
        }
        while request.list_after.is_some() {
            let mut page = send(context, group, &request).await?;
            listed.append(&mut page.listed);
            request.list_after = page.next;
        }
        Ok(listed)
    }

    fn add_leftovers(&mut self, group: &Arc<str>, mut members: Vec<ExistingJob>) {
        let keys: HashSet<&str> = self.rows.iter().map(|row| &*row.unique).collect();
        let count = members.len();
        members.retain(|job| job.unique.as_deref().is_none_or(|key| !keys.contains(key)));
        self.keeps_member |= members.len() < count;
        if members.is_empty() {
            return;
        }

        // The failures hold back a waiting callback, so they leave last. A job is stopped only after its dependents.
        members.sort_by_key(|job| (job.unsuccessful, Reverse(job.id)));
        for job in members.iter().filter(|_| self.prunes) {
            let others = if self.list.kind == KeyKind::Table { &self.list.groups } else { &job.groups };
            for group in others.iter().chain([group]).collect::<BTreeSet<_>>() {
                self.removals.entry(group.clone()).or_default().push(job.id.0);
            }
        }
        self.leftovers.insert(group.clone(), members);
    }

    /// Returns the jobs that leave each group that their lines no longer name. Tables can share a row, which therefore
    /// stays in the groups of each.
    fn regrouped(&self) -> BTreeMap<Arc<str>, Vec<u64>> {
        if self.prunes && self.list.kind != KeyKind::Table { self.former_members() } else { BTreeMap::new() }
    }

    fn former_members(&self) -> BTreeMap<Arc<str>, Vec<u64>> {
        let mut members: BTreeMap<_, Vec<u64>> = BTreeMap::new();
        for row in &self.rows {
            for group in &row.former_groups {
                members.entry(group.clone()).or_default().extend(row.id.map(|id| id.0));
            }
        }
        members
    }

    async fn prune(&mut self, context: &CliContext, group: &Arc<str>, ids: &[u64]) -> Result<(), CliError> {
        let Some(mut leaving) = self.removals.remove(group) else { return Ok(()) };

        // A callback covers only the places that precede it, so the lines take the place of a job that is older.
        let callback = oldest_waiting_job(context, group, &leaving).await?.unwrap_or(u64::MAX);
        if let Some(position) = leaving.iter().position(|id| *id < callback) {
            leaving[..=position].rotate_right(1);
        }

        // Any line that a waiting callback might not cover can be the correction of a removed one.
        let corrections: Vec<u64> = (0..ids.len())
            .filter(|position| self.list.versions[*position].groups.contains(group))
            .filter(|position| self.actions.runs(*position) || ids[*position] > callback)
            .map(|position| ids[position])
            .collect();
        let removed = remove_members(context, group, &leaving, &corrections).await?;

        // Only the current batch can lose members, and a later run of the schedule may have started another.
        if running_job().is_some() && removed < self.leftovers.get(group).map_or(0, Vec::len) {
            let message =
                format!("cannot prune group `{group}`: its batch has changed; repeat a scheduled run with a backfill");
            return Err(CliError::Rejected(ErrorBody::new(ErrorCode::Conflict.as_str(), message)));
        }
        Ok(())
    }

    /// Returns the leftovers that are removed, in the order of their IDs.
    fn removed(&self) -> Vec<&ExistingJob> {
        let leftovers = self.leftovers.values().flatten().filter(|_| self.prunes);
        leftovers.map(|job| (job.id, job)).collect::<BTreeMap<_, _>>().into_values().collect()
    }

    /// Returns what the cluster has reported about the replaced and the removed jobs.
    fn displaced(&self) -> Vec<&ExistingJob> {
        let replaced = self.actions.positions(RowAction::Replace).filter_map(|at| self.rows[at].job.as_deref());
        replaced.chain(self.removed()).collect()
    }
}

/// Returns the oldest job that stays, and that can be waiting for the batch of the jobs that leave.
async fn oldest_waiting_job(context: &CliContext, group: &str, leaving: &[u64]) -> Result<Option<u64>, CliError> {
    let oldest = leaving.iter().min().map(|id| JobId(*id));
    let dependents = read_dependents(context, group, oldest.as_slice(), KeyKind::Table).await?;
    Ok(dependents.iter().map(|job| job.id.0).find(|id| !leaving.contains(id)))
}

/// Returns how many jobs have left the batch. The callbacks that waited for the first one wait for the jobs in `added`.
async fn remove_members(context: &CliContext, group: &str, leaving: &[u64], added: &[u64]) -> Result<usize, CliError> {
    let Some((first, others)) = leaving.split_first() else { return Ok(0) };
    let entry = |old: &u64, new: Option<&u64>| ReplacedMember { old: JobId(*old), new: new.copied().map(JobId) };

    // The added jobs come early, so that the other old jobs still hold back the callbacks between two requests.
    let mut entries = vec![entry(first, None)];
    entries.extend(added.iter().map(|new| entry(first, Some(new))));
    entries.extend(others.iter().map(|old| entry(old, None)));

    let mut removed = 0;
    for jobs in entries.chunks(REPLACEMENTS_PER_REQUEST_MAX) {
        let request = ReplaceMembersRequest { jobs: jobs.to_vec() };
        let request = context.request(ReplaceMembers(group.to_owned())).body(&request);
        let response = request.map_call(|call| call.map_call(|call| call.sent_by_job(running_job()))).send().await?;
        removed += response.replaced.len();
    }
    Ok(removed)
}

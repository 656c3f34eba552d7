//! Explains a plan: what runs again and why, what stops, and what is left over.

use std::collections::{BTreeMap, HashSet};

use raftq_api::{
    endpoints::{ExistingJob, KeyKind, ReplaceReason, RowAction},
    spec::exec_args::format_command_line,
};

use super::{KeyedPlan, Purpose};
use crate::{
    commands::submit::{plan::cite, repair::list_ids, table::TableJobs},
    context::CliContext,
    output::format::pluralize,
};

/// The number of different reasons that a plan lists.
const REASONS_MAX: usize = 5;

impl KeyedPlan {
    pub fn report(&self, context: &CliContext, table: Option<&TableJobs>) {
        let (label, noun, source) = match self.list.kind {
            KeyKind::Table => ("rows", "line", "table"),
            KeyKind::Pipeline => ("jobs", "line", "file"),
            _ => ("jobs", "", "submission"),
        };
        let removed: Vec<u64> = self.removed().iter().map(|job| job.id.0).collect();
        let mut notes = vec![format!("{label}: {}", self.actions.summary(noun, Some(&removed)))];
        notes.extend(self.files().note(self.list.purpose));

        let mut reasons: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        for position in self.actions.positions(RowAction::Replace) {
            if let Some(reason) = self.files().reason(position).or_else(|| self.reason(position, table)) {
                reasons.entry(reason).or_default().push(self.list.numbers[position]);
            }
        }
        let mut reasons = Vec::from_iter(reasons);
        reasons.sort_by_key(|(_, lines)| std::cmp::Reverse(lines.len()));
        for (reason, lines) in reasons.iter().take(REASONS_MAX) {
            notes.push(format!("replacing {}{}: {reason}", pluralize(lines.len() as u64, "job"), cite(noun, lines)));
        }

        let running: Vec<u64> = self.displaced().iter().filter(|job| job.running).map(|job| job.id.0).collect();
        if !running.is_empty() {
            notes.push(format!("stopping {} ({})", pluralize(running.len() as u64, "running job"), list_ids(&running)));
        }
        notes.extend(self.owned_jobs_note());
        notes.extend(self.replaced_stage_note());
        notes.extend(self.removed_namesakes_note());

        // A submission has warned before it changed anything.
        if self.list.purpose == Purpose::DryRun {
            notes.extend(self.takeover().map(|takeover| takeover.warning));
            notes.extend(self.joined_run_warning());
        }
        notes.extend(self.leftover_notes(source));
        notes.extend(self.run_notes());
        notes.iter().for_each(|note| context.output.note(note));
    }

    fn owned_jobs_note(&self) -> Option<String> {
        let displaced = self.displaced();
        let owned: u64 = displaced.iter().map(|job| job.owned).sum();
        let running: u64 = displaced.iter().map(|job| job.owned_running).sum();

        (owned > 0).then(|| {
            format!(
                "discarding {} that the replaced or removed jobs have submitted ({running} running)",
                pluralize(owned, "job")
            )
        })
    }

    /// This is only a warning, because such a table can also be replacing an earlier version of itself.
    fn replaced_stage_note(&self) -> Option<String> {
        let group = self.list.groups.first()?;
        let awaits_own_group = self.list.kind == KeyKind::Table && self.list.first_callbacks.contains_key(group);
        let changes_rows = self.rows.iter().any(|row| row.reason == Some(ReplaceReason::Revision));

        (awaits_own_group && (changes_rows || !self.removed().is_empty())).then(|| {
            format!(
                "the table depends on group `{group}`, but does not wait for the rows that it replaces or removes \
                 there; if it is another stage, give it its own group"
            )
        })
    }

    /// A line that has moved to other groups looks exactly like the same line in another sample's file.
    fn removed_namesakes_note(&self) -> Option<String> {
        let ids = self.namesakes(self.removed());
        (!ids.is_empty()).then(|| {
            format!(
                "--prune removes {} ({}) with the same names but other groups; if another file submits such jobs, \
                 submit it again, and use --prune only with a file that has them all",
                pluralize(ids.len() as u64, "job"),
                list_ids(&ids)
            )
        })
    }

    /// Returns the jobs that have the name of a line, and a group that the file does not name.
    fn namesakes<'a>(&self, jobs: impl IntoIterator<Item = &'a ExistingJob>) -> Vec<u64> {
        if self.list.kind != KeyKind::Pipeline {
            return Vec::new();
        }

        let names: HashSet<&str> = self.list.versions.iter().filter_map(|line| line.name.as_deref()).collect();
        let groups: HashSet<&str> = self.list.groups.iter().map(|group| &**group).collect();
        jobs.into_iter()
            .filter(|job| job.name.as_deref().is_some_and(|name| names.contains(name)))
            .filter(|job| job.groups.iter().any(|group| !groups.contains(&**group)))
            .map(|job| job.id.0)
            .collect()
    }

    /// Returns `None` if the cluster is too old to tell.
    fn reason(&self, position: usize, table: Option<&TableJobs>) -> Option<String> {
        let row = &self.rows[position];
        let text = match (row.reason, row.job.as_deref()) {
            (Some(ReplaceReason::Revision), Some(old)) => {
                let columns =
                    table.zip(old.params.as_deref()).map(|(table, old)| table.changed_columns(position, old.get()));
                match columns.as_deref().unwrap_or_default() {
                    [] if !self.list.environments.contains(&old.environment) => "the inherited environment has changed",
                    [] => "the command, its variables or its directory have changed",
                    [column] => return Some(format!("the column `{column}` has changed")),
                    columns => return Some(format!("the columns `{}` have changed", columns.join("`, `"))),
                }
            }
            (Some(ReplaceReason::Unsuccessful), _) => "the earlier job did not succeed",
            _ if self.prunes && self.list.kind != KeyKind::Table && !row.former_groups.is_empty() => {
                "the groups have changed"
            }
            (None, _) if row.action == RowAction::Replace => return None,
            _ => "the inputs have changed",
        };
        Some(text.to_owned())
    }

    fn leftover_notes(&self, source: &str) -> Vec<String> {
        let hint = format!("if the {source} is complete, submit it with --prune");
        let mut notes = Vec::new();

        for (group, jobs) in self.leftovers.iter().filter(|_| !self.prunes) {
            let mut ids: Vec<u64> = jobs.iter().map(|job| job.id.0).collect();
            ids.sort_unstable();
            let count = pluralize(ids.len() as u64, "job");
            let remedy = match self.other_directory(jobs) {
                Some(other) => format!(
                    "the group's callbacks also receive the jobs of {other}, so if that is another project, use another group"
                ),
                None if self.list.kind == KeyKind::Job && self.joined_runs.contains_key(group) => {
                    "a run has its own keys, so even its job with this key stays and can still run; to remove the \
                     group's other named jobs, add --prune"
                        .to_owned()
                }
                // Named jobs often share a group, and with --prune, each would remove the others.
                None if self.list.kind == KeyKind::Job => "jobs with other keys stay in the batch".to_owned(),
                None if !self.namesakes(jobs).is_empty() => {
                    "they stay, as is right if each file has only its own jobs; if lines have moved, add --prune"
                        .to_owned()
                }
                None => hint.clone(),
            };
            notes.push(format!("group `{group}` has {count} that the {source} lacks ({}); {remedy}", list_ids(&ids)));
        }

        if !self.stranded.is_empty() {
            let ids: Vec<u64> = self.stranded.iter().map(|job| job.id.0).collect();
            notes.push(format!(
                "--prune keeps {} in groups that the file does not name ({}); to stop a removed stage, use \
                 `raftq cancel --kill`",
                pluralize(ids.len() as u64, "unfinished dependent"),
                list_ids(&ids)
            ));
        }

        if !self.earlier_callbacks.is_empty() {
            notes.push(format!(
                "the {source} can release {} of an earlier batch ({}), with that batch's old results for the finished rows; \
                 unless your script replaces such a job, stop it with `raftq cancel`",
                pluralize(self.earlier_callbacks.len() as u64, "waiting job"),
                list_ids(&self.earlier_callbacks)
            ));
        }

        let regrouped = self.regrouped();
        for (group, ids) in self.former_members().iter().filter(|(group, _)| !regrouped.contains_key(*group)) {
            let count = pluralize(ids.len() as u64, "job");
            let remedy = match self.list.kind {
                KeyKind::Table => {
                    format!("to empty it, run `raftq group new-batch {}`", format_command_line([&**group]))
                }
                _ => hint.clone(),
            };
            notes.push(format!(
                "group `{group}` keeps {count} of the {source} from an earlier submission ({}); {remedy}",
                list_ids(ids)
            ));
        }

        for (group, count) in &self.deleted {
            let remedy = if self.list.kind == KeyKind::Job { "to start over, add --new-batch" } else { hint.as_str() };
            notes.push(format!("group `{group}` still counts {}; {remedy}", pluralize(*count, "deleted job")));
        }
        notes
    }
}

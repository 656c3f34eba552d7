//! Explains a plan: what runs again and why, what stops, and what is left over.

use std::collections::BTreeMap;

use raftq_api::{
    endpoints::{KeyKind, ReplaceReason, RowAction},
    spec::exec_args::format_command_line,
};

use super::KeyedPlan;
use crate::{
    commands::submit::{
        plan::{cite, list_ids},
        table::TableJobs,
    },
    context::CliContext,
    output::format::pluralize,
};

/// The number of different reasons that a plan lists.
const REASONS_MAX: usize = 5;

impl KeyedPlan {
    pub fn report(&self, context: &CliContext, table: Option<&TableJobs>) {
        let (label, noun) = match self.list.kind {
            KeyKind::Table => ("rows", "line"),
            KeyKind::Pipeline => ("jobs", "line"),
            _ => ("jobs", ""),
        };
        let removed: Vec<u64> = self.removed().iter().map(|job| job.id.0).collect();
        let mut notes = vec![format!("{label}: {}", self.actions.summary(noun, Some(&removed)))];
        notes.extend(self.files().note(self.list.purpose));

        let mut reasons: BTreeMap<String, Vec<u64>> = BTreeMap::new();
        for position in self.actions.positions(RowAction::Replace) {
            let reason = self.files().reason(position).unwrap_or_else(|| self.reason(position, table));
            reasons.entry(reason).or_default().push(self.list.numbers[position]);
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

        notes.extend(self.leftover_notes());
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

    fn reason(&self, position: usize, table: Option<&TableJobs>) -> String {
        let row = &self.rows[position];
        let text = match (row.reason, row.job.as_deref()) {
            (Some(ReplaceReason::Revision), Some(old)) => {
                let columns =
                    table.zip(old.params.as_deref()).map(|(table, old)| table.changed_columns(position, old.get()));
                match columns.as_deref().unwrap_or_default() {
                    [] if !self.list.environments.contains(&old.environment) => "the inherited environment has changed",
                    [] => "the command, its variables or its directory have changed",
                    [column] => return format!("the column `{column}` has changed"),
                    columns => return format!("the columns `{}` have changed", columns.join("`, `")),
                }
            }
            (Some(ReplaceReason::Unsuccessful), _) => "the earlier job did not succeed",
            _ if self.prunes && self.list.kind != KeyKind::Table && !row.former_groups.is_empty() => {
                "the groups have changed"
            }
            _ => "the inputs have changed",
        };
        text.to_owned()
    }

    fn leftover_notes(&self) -> Vec<String> {
        let source = self.source();
        let hint = format!("if the {source} is complete, submit it with --prune");
        let mut notes = Vec::new();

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

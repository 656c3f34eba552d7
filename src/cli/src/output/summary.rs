//! Summarizes a change to many jobs in one sentence, for a terminal.

use raftq_api::BulkAnswer;

use super::format::pluralize;

/// Returns a sentence such as `Canceled 12 jobs (3 unchanged, 1 rejected).` `verb` is the command's name.
pub fn bulk_summary(verb: &str, counts: &BulkAnswer, is_dry_run: bool) -> String {
    if counts.matched == 0 {
        return "No jobs match.".to_owned();
    }
    let (infinitive, past) = conjugate(verb);
    // A dry run that only counts the matches makes no prediction.
    let would_change = counts.would_change.unwrap_or(counts.matched);
    let refused = if is_dry_run { counts.would_refuse.unwrap_or(0) } else { counts.refused };
    let unchanged = if is_dry_run { counts.matched.saturating_sub(would_change + refused) } else { counts.unchanged };

    let action = if is_dry_run {
        format!("Would {infinitive} {}", pluralize(would_change, "job"))
    } else {
        format!("{past} {}", pluralize(counts.changed, "job"))
    };
    let others = [(unchanged, "unchanged"), (refused, "rejected")];
    let others: Vec<String> =
        others.iter().filter(|(count, _)| *count > 0).map(|(count, label)| format!("{count} {label}")).collect();
    if others.is_empty() { format!("{action}.") } else { format!("{action} ({}).", others.join(", ")) }
}

fn conjugate(verb: &str) -> (&'static str, &'static str) {
    match verb {
        "cancel" | "kill" => ("cancel", "Canceled"),
        "retry" => ("retry", "Retried"),
        "hold" => ("hold", "Held"),
        "unhold" => ("unhold", "Lifted the hold on"),
        "delete" => ("delete", "Deleted"),
        "archive" => ("archive", "Archived"),
        "rerun" => ("rerun", "Reran"),
        "edit" => ("edit", "Edited"),
        _ => ("change", "Changed"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn summarize_bulk_change_omits_zero_counts() {
        let counts = |matched, changed, refused| BulkAnswer { matched, changed, refused, ..Default::default() };

        assert_eq!(bulk_summary("cancel", &counts(13, 12, 1), false), "Canceled 12 jobs (1 rejected).");
        assert_eq!(bulk_summary("retry", &counts(1, 1, 0), false), "Retried 1 job.");
        assert_eq!(bulk_summary("delete", &counts(2, 0, 0), true), "Would delete 2 jobs.");

        let mut forecast = counts(3, 0, 0);
        forecast.would_change = Some(1);
        assert_eq!(bulk_summary("retry", &forecast, true), "Would retry 1 job (2 unchanged).");

        assert_eq!(bulk_summary("cancel", &counts(0, 0, 0), true), "No jobs match.");
    }
}

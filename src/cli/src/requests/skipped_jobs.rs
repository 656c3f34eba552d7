//! Says how many matching jobs a command has skipped, why, and how to include them.

use raftq_api::endpoints::SkippedJobs;

use crate::output::format::pluralize;

/// Returns one note for each reason. `verb` is what the command would do with the jobs.
pub fn describe(skipped: SkippedJobs, verb: &str) -> Vec<String> {
    let at_least = if skipped.is_partial { "at least " } else { "" };
    let finished = format!(" that finished as failed or canceled; to {verb} them too, add --state failed,canceled");
    let unfinished = format!("; to {verb} them too, select them with --state");

    let reasons = [
        (skipped.on_hold, "", "job", " on hold; to lift a hold, use `raftq unhold`"),
        (
            skipped.children,
            "",
            "child job",
            " whose failure a parent has received; retry the parent, or retry a child by its ID",
        ),
        (
            skipped.replaced,
            "",
            "replaced job",
            "; `raftq list --group NAME --history` shows them with their successors",
        ),
        (skipped.scheduled, "", "scheduled job", "; to start them now, add --state scheduled"),
        (skipped.unfinished, "", "unfinished job", &unfinished),
        (skipped.finished, at_least, "job", &finished),
        (skipped.archived, at_least, "archived job", "; to include them, add --archived"),
    ];

    let counted = reasons.into_iter().filter(|(count, ..)| *count > 0);
    let mut notes: Vec<String> =
        counted.map(|(count, bound, noun, rest)| format!("skipped {bound}{}{rest}", pluralize(count, noun))).collect();

    if skipped.is_partial && skipped.finished + skipped.archived == 0 {
        notes.push(
            "older jobs were not searched, and may match too; to include them, add --archived or --state".to_owned(),
        );
    }
    notes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn describe_partial_count_gives_a_lower_bound() {
        let skipped = SkippedJobs { archived: 1_000, on_hold: 1, is_partial: true, ..SkippedJobs::default() };

        let notes = describe(skipped, "retry");

        assert_eq!(notes.len(), 2);
        assert!(notes[0].starts_with("skipped 1 job on hold"), "{notes:?}");
        assert!(notes[1].starts_with("skipped at least 1"), "{notes:?}");
    }

    #[test]
    fn describe_unfinished_search_says_that_more_jobs_may_match() {
        assert_eq!(describe(SkippedJobs::default(), "retry"), [""; 0]);
        assert_eq!(describe(SkippedJobs { is_partial: true, ..SkippedJobs::default() }, "retry").len(), 1);
    }
}

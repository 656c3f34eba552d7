//! Reports the outboxes whose rows do not become jobs.

use raftq_api::HealthProblemView;
use raftq_core::State;
use raftq_types::{ids::WallMs, outbox::Outbox};

use super::queues::largest_problems;
use crate::views::read_scope::ReadScope;

/// How long a relay can be silent, and a row can wait. An idle relay reports every ten seconds.
const DELAY_MS_MAX: u64 = 60_000;

pub fn outbox_problems(state: &State, now: WallMs, scope: Option<&ReadScope>) -> Vec<HealthProblemView> {
    let visible = state.outboxes().iter().filter(|(_, outbox)| scope.is_none_or(|scope| scope.is_user(&outbox.user)));
    let problems = visible.filter_map(|(name, outbox)| worst_problem(name, outbox, now)).map(|problem| (1, problem));
    largest_problems(problems.collect(), "outboxes have problems")
}

fn worst_problem(name: &str, outbox: &Outbox, now: WallMs) -> Option<HealthProblemView> {
    let is_overdue = |since: WallMs| now.0.saturating_sub(since.0) > DELAY_MS_MAX;
    if is_overdue(outbox.seen_at) {
        let text = format!(
            "No relay serves the outbox {name}, so its jobs are not submitted. Start `raftq relay`, or if the database \
             is retired, run `raftq relay --remove {name}`."
        );
        return Some(HealthProblemView::critical("relay_stopped", text));
    }
    if outbox.backlog_since.is_some_and(is_overdue) {
        let text = format!("The relay of the outbox {name} is behind: rows have waited for more than a minute.");
        return Some(HealthProblemView::warning("relay_behind", text));
    }

    let rows = match outbox.rejected {
        0 => return None,
        1 => "1 rejected row".to_owned(),
        count => format!("{count} rejected rows"),
    };
    let text = format!("The outbox {name} has {rows}. See the column `error` of the table raftq_outbox.");
    Some(HealthProblemView::warning("outbox_rejected", text))
}

#[cfg(test)]
mod tests {
    use raftq_types::ids::Index;

    use super::*;

    #[test]
    fn outbox_reports_its_worst_problem() {
        let now = WallMs(100_000);
        let (recently, long_ago) = (WallMs(40_000), WallMs(39_999));
        for (seen_at, backlog_since, rejected, expected) in [
            (recently, Some(recently), 0, None),
            (recently, None, 2, Some("outbox_rejected")),
            (recently, Some(long_ago), 2, Some("relay_behind")),
            (long_ago, Some(long_ago), 2, Some("relay_stopped")),
        ] {
            let outbox = Outbox { user: "shop".into(), version: Index(1), seen_at, backlog_since, rejected };
            assert_eq!(worst_problem("shop", &outbox, now).map(|problem| problem.code).as_deref(), expected);
        }
    }
}

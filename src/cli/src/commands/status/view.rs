//! The terminal screen of `raftq status`.

use raftq_api::{JobRecord, JobState, QueueView, WaitCause};

use super::{QUEUES_MAX, StatusSnapshot, busy_queues, screen};
use crate::{
    output::{
        failure_groups,
        format::{RenderContext, pluralize, relative_time},
        queue_table::{Backlog, render_backlogs},
        security_warnings,
    },
    requests::states::Counts,
};

pub fn render(snapshot: &StatusSnapshot, context: RenderContext) -> String {
    screen::render(
        snapshot,
        &summary(snapshot),
        [queue_table(snapshot, context), failure_table(snapshot, context)],
        context,
    )
}

fn summary(snapshot: &StatusSnapshot) -> Vec<(&'static str, String)> {
    let members = &snapshot.cluster.members;
    let reachable = members.iter().filter(|member| member.reachable != Some(false)).count();
    let leader = snapshot.cluster.leader.as_ref().map(|leader| {
        format!("node {} at {}; {reachable} of {} members reachable", leader.id, leader.api, members.len())
    });

    let mut summary = vec![("Leader", leader.unwrap_or_else(|| "none".to_owned()))];
    summary.extend(snapshot.remarks.iter().map(|remark| ("", remark.clone())));
    summary.extend(security_warnings::insecure_warning(&snapshot.cluster).map(|warning| ("Insecure", warning)));
    if !snapshot.has_leader() {
        return summary;
    }

    if snapshot.drain.drained {
        let by = snapshot.drain.by.as_deref().unwrap_or("an unknown user");
        let since = snapshot.drain.since.map_or_default(|at| relative_time(at.0, snapshot.at));
        summary.push(("Drained", format!("{since} by {by}; accept new jobs with `raftq drain off`")));
    }
    summary.push(("Pool", screen::pool_summary(snapshot)));
    summary.push(("Jobs", job_summary(snapshot)));
    summary
}

/// Summarizes the job counts: `12 waiting, 3 running, 5 failed; 1.5 jobs/s`. There is no ETA because it would include
/// jobs that no worker can run. `raftq stats` shows an ETA.
fn job_summary(snapshot: &StatusSnapshot) -> String {
    describe_counts(snapshot) + &screen::throughput(snapshot).map_or_default(|rate| format!("; {rate:.1} jobs/s"))
}

pub fn describe_counts(snapshot: &StatusSnapshot) -> String {
    let counts = Counts::of_cluster(&snapshot.stats);
    let is_shown = |state: &JobState| match state {
        JobState::Waiting | JobState::Running | JobState::Failed => true,
        JobState::Succeeded | JobState::Canceled => false,
        _ => counts.get(*state) > 0,
    };
    let shown = JobState::ALL.into_iter().filter(is_shown);
    shown.map(|state| format!("{} {}", counts.get(state), state.label())).collect::<Vec<_>>().join(", ")
}

pub fn queue_table(snapshot: &StatusSnapshot, context: RenderContext) -> Option<String> {
    let busy = busy_queues(&snapshot.queues);
    let backlogs: Vec<Backlog> = busy.iter().take(QUEUES_MAX).map(|queue| backlog(snapshot, queue)).collect();
    let more = more_line(busy.len().saturating_sub(QUEUES_MAX), "more queue", "raftq queue list");
    (!busy.is_empty()).then(|| render_backlogs(&snapshot.queues, &backlogs, context) + &more)
}

fn backlog<'a>(snapshot: &StatusSnapshot, queue: &'a QueueView) -> Backlog<'a> {
    let oldest = snapshot.oldest.get(&*queue.name);
    let waiting_since = oldest.and_then(|job| job.changed_at);
    Backlog { queue, waiting_since, wait_reason: oldest.and_then(|job| wait_reason(job)) }
}

/// Returns why a queue's oldest ready job waits.
fn wait_reason(job: &JobRecord) -> Option<String> {
    let reason = job.wait_reasons.first()?;
    Some(match reason.cause {
        // Mention the specific job, because other jobs in the queue may be able to run.
        WaitCause::NoFittingWorker => format!("job {} is too large", job.id),
        WaitCause::NoWorker => "no worker".to_owned(),
        _ => reason.message.clone(),
    })
}

fn failure_table(snapshot: &StatusSnapshot, context: RenderContext) -> Option<String> {
    let report = &snapshot.failure_report;
    let groups = &report.groups;
    let shown = &groups[..groups.len().min(screen::ROWS_MAX)];

    let omitted = groups.len() - shown.len() + report.omitted_groups.unwrap_or(0) as usize;
    let mut more = more_line(omitted, "more cause", "raftq failures");
    if report.after.is_some() {
        more.push_str("Older failures are not counted: raftq list --state failed\n");
    }
    if report.blocks_capped == Some(true) {
        more.push_str("More jobs may be blocked than shown.\n");
    }
    (!shown.is_empty()).then(|| failure_groups::render_table(shown, &snapshot.failures, context) + &more)
}

/// Points to the command that shows the rows that a table omits.
fn more_line(omitted: usize, noun: &str, command: &str) -> String {
    if omitted == 0 { String::new() } else { format!("{}: {command}\n", pluralize(omitted as u64, noun)) }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::{Value, json};

    use super::*;
    use crate::{commands::status::piped, requests::decoded::sample};

    const NOW: u64 = 1_797_710_728_000;

    fn member(id: u64, reachable: bool) -> Value {
        json!({ "id": id, "api": format!("10.0.0.{id}:7401"), "reachable": reachable, "role": "voter" })
    }

    fn quiet() -> StatusSnapshot {
        StatusSnapshot {
            at: NOW,
            health: sample(
                json!({ "level": "ok", "problems": [], "text": "All is well. Node 1 leads, all 3 members answer, 0 of 8 slots are busy." }),
            ),
            cluster: sample(json!({ "leader": { "id": 1, "api": "10.0.0.1:7401" }, "space": "plenty", "problem": null,
                             "clock_problem": null, "members": [member(1, true), member(2, true), member(3, true)] })),
            drain: sample(json!({ "drained": false })),
            pool: sample(json!({ "active": true, "timeout_ms": 0, "size": 8, "running": 0, "queues": ["default"] })),
            stats: sample(json!({ "live": {}, "rates": { "ended_per_s": 0.0 }, "etc_ms": null })),
            workers: sample(json!({ "workers": [{ "kind": "pool", "type": "pool" }] })),
            queues: sample(
                json!({ "paused": false, "queues": [{ "name": "default", "paused": false, "counts": {} }] }),
            ),
            schedules: sample(json!({ "schedules": [] })),
            ..StatusSnapshot::default()
        }
    }

    #[test]
    fn pool_summary_without_queues_in_scope_lists_none() {
        let pool = sample(json!({ "active": true, "timeout_ms": 0, "size": 2, "running": 0, "queues": [] }));
        assert_eq!(screen::pool_summary(&StatusSnapshot { pool, ..quiet() }), "0 of 2 slots busy");
    }

    fn troubled() -> StatusSnapshot {
        let baseline = quiet();
        let op = |line: &str| json!([{ "kind": "exec", "args": { "shell": line } }]);
        let queue = |name: &str, paused: bool, queued: u64, running: u64, suspended: u64| {
            json!({ "name": name, "paused": paused, "counts": { "queued": queued, "running": running, "buried": suspended },
                    "states": { "waiting": queued, "running": running } })
        };
        let mut default = queue("default", false, 230, 8, 6);
        default["states"]["failed"] = 5.into();
        default["states"]["on_hold"] = 1.into();

        let mut cluster = baseline.cluster.clone();
        cluster.typed.members[2].reachable = Some(false);
        let problem = |text: &str| json!({ "text": text });
        let problems = [
            problem("New jobs are refused, because ops has closed the queue: move to\u{1b}[2J the new disks."),
            problem("3 jobs wait in queue mail, but no worker serves it. Start one: `raftq worker --queue mail`."),
            problem("Node 3 at 10.0.0.3:7401 does not answer."),
            problem("5 jobs failed. Run them again, or discard them."),
        ];

        let reasons = |code: &str, message: &str| json!([{ "code": code, "message": message }]);
        let failure_groups = json!([
            { "count": 1, "blocks": 5, "fail_reason": "time", "example": 9, "last_at": NOW - 7_300_000 },
            { "count": 4, "fail_reason": "exit_nonzero", "exit_code": 3, "error_line": "no table", "example": 17, "last_at": NOW - 60_000 },
        ]);

        StatusSnapshot {
            health: sample(json!({ "level": "critical", "problems": problems })),
            cluster,
            remarks: vec!["node 3 at 10.0.0.3:7401 does not answer: Connection refused".to_owned()],
            drain: sample(
                json!({ "drained": true, "reason": "move to\u{1b}[2J the new disks", "by": "ops", "since": NOW - 600_000 }),
            ),
            pool: sample(
                json!({ "active": true, "timeout_ms": 0, "size": 8, "running": 8, "queues": ["default", "etl"] }),
            ),
            stats: sample(json!({ "live": { "queued": 240, "running": 8, "buried": 6 },
                        "states": { "waiting": 240, "running": 8, "failed": 5, "on_hold": 1 },
                        "rates": { "ended_per_s": 1.5 }, "etc_ms": 160_000 })),
            queues: sample(
                json!({ "paused": false, "queues": [default, queue("etl", true, 7, 0, 0), queue("mail", false, 3, 0, 0)] }),
            ),
            oldest: BTreeMap::from([
                (
                    "default".to_owned(),
                    sample(
                        json!({ "id": 20, "changed_at": NOW - 150_000, "wait_reasons": reasons("added_later", "all 8 slots are busy") }),
                    ),
                ),
                ("etl".to_owned(), sample(json!({ "id": 30, "changed_at": NOW - 7_500_000 }))),
                (
                    "mail".to_owned(),
                    sample(
                        json!({ "id": 40, "changed_at": NOW - 300_000, "wait_reasons": reasons("no_worker", "a long text") }),
                    ),
                ),
            ]),
            failures: vec![
                sample(json!({ "id": 17, "status": "buried", "exit_code": 3, "similar": 4, "changed_at": NOW - 60_000,
                        "ops": op("./load --table orders --from /srv/warehouse/incoming/2026-11-20.csv") })),
                sample(
                    json!({ "id": 9, "status": "error", "fail_reason": "time", "similar": 1, "ended_at": NOW - 7_300_000, "ops": op("./report") }),
                ),
            ],
            failure_report: serde_json::from_value(json!({ "groups": failure_groups })).expect("valid groups"),
            schedules: sample(json!({ "schedules": [
                { "name": "nightly", "next_at": NOW + 20_000_000 }, { "name": "poll", "next_at": NOW + 240_000 },
                { "name": "held", "next_at": NOW + 1, "paused": true } ] })),
            ..baseline
        }
    }

    #[test]
    fn wait_reason_blames_oversized_job_instead_of_queue() {
        let job = sample::<JobRecord>(json!({ "id": 20, "wait_reasons": [{ "code": "no_fitting_worker" }] }));
        assert_eq!(wait_reason(&job).as_deref(), Some("job 20 is too large"));
    }

    #[test]
    fn render_many_failure_groups_reports_the_omitted_groups() {
        let mut snapshot = quiet();
        snapshot.failure_report.groups = vec![raftq_api::FailureGroupView::default(); 5];
        snapshot.failure_report.omitted_groups = Some(60);
        let screen = render(&snapshot, RenderContext { width: 80, color: false, now: NOW });
        assert!(screen.ends_with("\n62 more causes: raftq failures\n"), "{screen}");
    }

    #[test]
    fn render_piped_screen_counts_states() {
        let screen = piped::render(&troubled(), RenderContext { width: 120, color: false, now: NOW });
        for line in [
            "leader   node 1 at 10.0.0.1:7401; 2 of 3 members answer",
            "jobs     240 waiting, 8 running, 5 failed, 1 on hold; 1.5 end per second",
        ] {
            assert!(screen.lines().any(|printed| printed == line), "{line}:\n{screen}");
        }
    }

    #[test]
    fn status_screen_matches_expected_layout() {
        for (width, golden) in [(80, include_str!("golden/80.txt")), (120, include_str!("golden/120.txt"))] {
            let context = RenderContext { width, color: false, now: NOW };
            let health = sample(
                json!({ "level": "critical", "text": "No node leads, so no job is accepted or started: more than half of the members must be up." }),
            );
            let leaderless = StatusSnapshot {
                health,
                cluster: sample(json!({ "leader": null, "members": [] })),
                ..StatusSnapshot::default()
            };
            let screens = [quiet(), troubled(), leaderless].map(|snapshot| render(&snapshot, context));
            let rendered = screens.join("----\n");
            assert!(rendered == golden, "at {width} columns:\n{rendered}");
            assert!(rendered.lines().all(|line| line.chars().count() <= width), "{rendered}");
            assert!(screens.iter().all(|screen| screen.lines().count() <= 24), "{rendered}");
        }
    }
}

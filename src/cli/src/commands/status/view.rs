//! Draws the screen of `raftq status`. It fits on 24 lines.

use raftq_api::{HealthLevel, JobView, QueueView, last_line};

use super::{QUEUES_MAX, StatusSnapshot, busy_queues, count, health};
use crate::{
    commands::{cluster::security_warnings, list::table::command},
    output::format::{
        self, Cell, ColumnWidth, RenderContext, Style, relative_time, render_columns, sanitize_line, truncate_to_width,
    },
    requests::job_json::JobJson,
};

/// The word for failed jobs in a pipe.
pub const BURIED: &str = "buried";
/// The maximum number of rows in each of the lower tables.
const ROWS_MAX: usize = 3;

/// Renders the screen. `failed` is the label for jobs that are buried after a failure. In a pipe, the label is
/// [`BURIED`] and also covers jobs on hold.
pub fn render(facts: &StatusSnapshot, look: RenderContext, failed: &str) -> String {
    let style = match facts.health.level {
        HealthLevel::Ok => Style::Good,
        HealthLevel::Warning => Style::Held,
        HealthLevel::Critical | HealthLevel::Unknown => Style::Bad,
    };
    let mut drawn = wrap_words(&sanitize_line(&health::health_messages(&facts.health)), look.width)
        .iter()
        .map(|line| style.paint(line, look.color) + "\n")
        .collect::<String>();
    drawn.push('\n');
    for (name, told) in summary(facts, failed) {
        let told = truncate_to_width(&sanitize_line(&told), look.width.saturating_sub(NAME_WIDTH));
        drawn.push_str(&format!("{}{told}\n", Style::Dim.paint(&format!("{name:NAME_WIDTH$}"), look.color)));
    }
    for table in [queue_table(facts, look, failed), failure_table(facts, look, failed), schedule_table(facts, look)]
        .into_iter()
        .flatten()
    {
        drawn.push('\n');
        drawn.push_str(&table);
    }
    drawn
}

const NAME_WIDTH: usize = 9;

/// Breaks a sentence between words.
fn wrap_words(text: &str, width: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    for word in text.split(' ') {
        let line = lines.last_mut().expect("there is one");
        match line.is_empty() {
            true => line.push_str(word),
            false if line.chars().count() + 1 + word.chars().count() <= width => line.push_str(&format!(" {word}")),
            false => lines.push(word.to_owned()),
        }
    }
    lines.iter().map(|line| truncate_to_width(line, width)).collect()
}

fn summary(facts: &StatusSnapshot, failed: &str) -> Vec<(&'static str, String)> {
    let cluster = &facts.cluster;
    let members = &cluster.members;
    let up = members.iter().filter(|member| member.reachable != Some(false)).count();
    let mut summary = Vec::new();
    match &cluster.leader {
        Some(leader) => {
            let (id, api) = (leader.id, &leader.api);
            summary.push(("leader", format!("node {id} at {api}; {up} of {} members answer", members.len())));
        }
        None => summary.push(("leader", "none".to_owned())),
    }
    summary.extend(facts.remarks.iter().map(|remark| ("", remark.clone())));
    summary.extend(security_warnings::insecure_warning(cluster).map(|told| ("insecure", told)));
    if !facts.has_leader() {
        return summary;
    }
    if facts.drain.drained {
        let by = facts.drain.by.as_deref().unwrap_or("somebody");
        let since = facts.drain.since.map(|at| relative_time(at.0, facts.at)).unwrap_or_default();
        summary.push(("closed", format!("{since} by {by}; `raftq drain off` opens it")));
    }
    summary.push(("pool", pool_summary(facts)));
    summary.push(("jobs", job_summary(facts, failed)));
    summary
}

/// `2 of 8 slots busy, for queues default; 3 other workers`
fn pool_summary(facts: &StatusSnapshot) -> String {
    let pool = &facts.pool;
    let queues: Vec<&str> = pool.queues.iter().map(|name| &**name).collect();
    let off = if pool.active { "" } else { "off; " };
    let others = facts.workers.workers.iter().filter(|worker| worker.kind.as_deref() != Some("pool")).count();
    let others = match others {
        0 => String::new(),
        others => format!("; {}", format::pluralize(others as u64, "other worker")),
    };
    // The token may have no access to any of the pool's queues.
    let queues = if queues.is_empty() { String::new() } else { format!(", for {}", queues.join(", ")) };
    format!("{off}{} of {} slots busy{queues}{others}", pool.running, pool.size)
}

/// Summarizes the job counts: `12 waiting, 2 delayed or blocked, 3 running, 5 failed; 1.5 end per second`. There is no
/// ETA because it would include jobs that no worker can run. `raftq stats` shows an ETA.
fn job_summary(facts: &StatusSnapshot, failed: &str) -> String {
    let stats = &facts.stats;
    let sum = |names: &[&str]| names.iter().filter_map(|name| stats.live.get(*name)).sum::<u64>();
    let aside = if failed == BURIED { 0 } else { stats.aside };
    let failures = sum(&["buried"]).saturating_sub(aside);
    // Jobs with the status `error` are no longer live and are listed below.
    let is_told = failures > 0 || failed == BURIED || facts.failures.is_empty();
    let parts = [
        (true, sum(&["queued"]), "waiting"),
        (false, sum(&["delayed", "blocked"]), "delayed or blocked"),
        (true, sum(&["reserved", "running", "canceling"]), "running"),
        (is_told, failures, failed),
        (false, aside, "set aside"),
    ];
    let told = parts.iter().filter(|(always, many, _)| *always || *many > 0);
    let told: Vec<String> = told.map(|(_, many, what)| format!("{many} {what}")).collect();
    let rate = Some(stats.rates.ended_per_s).filter(|rate| *rate >= 0.1);
    told.join(", ") + &rate.map(|rate| format!("; {rate:.1} end per second")).unwrap_or_default()
}

fn queue_table(facts: &StatusSnapshot, look: RenderContext, failed: &str) -> Option<String> {
    let busy = busy_queues(&facts.queues);
    let row = |queue: &&QueueView| {
        let name = &*queue.name;
        let oldest = facts.oldest.get(name);
        let is_paused = queue.paused || facts.queues.paused;
        let remark = match is_paused {
            true => "paused".to_owned(),
            false => oldest.and_then(|job| wait_reason(job, failed)).unwrap_or_default(),
        };
        let since = oldest.and_then(|job| job.changed_at).map(|at| relative_time(at, look.now));
        let cell = |number: u64, style| match number {
            0 => Cell::new("-", Style::Dim),
            number => Cell::new(number.to_string(), style),
        };
        let number = |statuses: &[&str], style| cell(statuses.iter().map(|status| count(queue, status)).sum(), style);
        let aside = if failed == BURIED { 0 } else { queue.aside };
        vec![
            Cell::from(name),
            number(&["queued"], Style::Plain),
            since.unwrap_or_else(|| "-".to_owned()).into(),
            number(&["delayed", "blocked"], Style::Plain),
            number(&["reserved", "running", "canceling"], Style::Busy),
            cell(count(queue, "buried").saturating_sub(aside), Style::Bad),
            Cell::new(remark, Style::Held),
        ]
    };
    let rows: Vec<Vec<Cell>> = busy.iter().take(QUEUES_MAX).map(row).collect();
    let failed = failed.to_uppercase();
    let headings = [
        ("QUEUE", ColumnWidth::Capped),
        ("WAITING", ColumnWidth::Content),
        ("OLDEST", ColumnWidth::Content),
        ("LATER", ColumnWidth::Content),
        ("RUNNING", ColumnWidth::Content),
        (&*failed, ColumnWidth::Content),
        ("", ColumnWidth::Fill),
    ];
    let more = match busy.len().saturating_sub(QUEUES_MAX) {
        0 => String::new(),
        more => format!("and {more} more: raftq queues\n"),
    };
    (!rows.is_empty()).then(|| render_columns(&headings, &rows, look) + &more)
}

/// Why a queue's oldest job waits.
fn wait_reason(job: &JobView, failed: &str) -> Option<String> {
    let reason = job.held_by.first()?.as_str();
    Some(match reason {
        // Mention the specific job, because other jobs in the queue may be able to run.
        "no known worker has what it needs" if failed != BURIED => format!("job {} is too large", job.id),
        // The node's message is too long for a column.
        _ if reason.contains("no worker is known") => "no worker takes it".to_owned(),
        _ => reason.to_owned(),
    })
}

fn failure_table(facts: &StatusSnapshot, look: RenderContext, failed: &str) -> Option<String> {
    let row = |job: &JobJson| {
        let reason = match (job.exit_code, job.fail_reason.as_deref()) {
            (Some(code), _) if code != 0 => format!("exit code {code}"),
            (_, Some("signal")) => {
                job.signal().map_or_else(|| "signal".to_owned(), |signal| format!("signal {signal}"))
            }
            (_, Some(reason)) if failed == BURIED => reason.to_owned(),
            (_, Some(reason)) => describe_failure_reason(reason),
            (_, None) => job.status.clone().unwrap_or_default(),
        };
        let said = job.last_attempt().and_then(|attempt| last_line(attempt.stderr.as_deref()?));
        let command = command(&job.ops) + &said.map(|line| format!(": {line}")).unwrap_or_default();
        let at = job.ended_at.or(job.changed_at);
        vec![
            Cell::new(job.similar.unwrap_or(1).to_string(), Style::Bad),
            reason.into(),
            job.id().to_string().into(),
            command.into(),
            Cell::new(at.map(|at| relative_time(at, look.now)).unwrap_or_default(), Style::Dim),
        ]
    };
    let rows: Vec<Vec<Cell>> = facts.failures.iter().take(ROWS_MAX).map(row).collect();
    let headings = [
        ("FAILED", ColumnWidth::Content),
        ("WITH", ColumnWidth::Capped),
        ("SUCH AS", ColumnWidth::Content),
        ("COMMAND", ColumnWidth::Fill),
        ("WHEN", ColumnWidth::Content),
    ];
    (!rows.is_empty()).then(|| render_columns(&headings, &rows, look))
}

/// Translates a failure reason into plain words.
fn describe_failure_reason(reason: &str) -> String {
    match reason {
        "time" => "time limit".to_owned(),
        "ram" => "out of memory".to_owned(),
        "lost_contact" => "worker lost".to_owned(),
        "not_found" => "program not found".to_owned(),
        "resources_impossible" => "too large".to_owned(),
        other => other.replace('_', " "),
    }
}

fn schedule_table(facts: &StatusSnapshot, look: RenderContext) -> Option<String> {
    let active = facts.schedules.schedules.iter().filter(|schedule| !schedule.paused);
    let mut next: Vec<(u64, &str)> = active.filter_map(|schedule| Some((schedule.next_at?, &*schedule.name))).collect();
    next.sort_unstable();
    let row = |(at, name): &(u64, &str)| vec![Cell::from(name), relative_time(*at, look.now).into()];
    let rows: Vec<Vec<Cell>> = next.iter().take(ROWS_MAX).map(row).collect();
    (!rows.is_empty())
        .then(|| render_columns(&[("SCHEDULE", ColumnWidth::Fill), ("DUE", ColumnWidth::Content)], &rows, look))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::{Value, json};

    use super::*;
    use crate::requests::decoded::sample;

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
            workers: sample(json!({ "workers": [{ "kind": "pool" }] })),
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
        assert_eq!(super::pool_summary(&StatusSnapshot { pool, ..quiet() }), "0 of 2 slots busy");
    }

    fn troubled() -> StatusSnapshot {
        let calm = quiet();
        let op = |line: &str| json!([{ "kind": "exec", "args": { "shell": line } }]);
        let queue = |name: &str, paused: bool, queued: u64, running: u64, buried: u64| json!({ "name": name, "paused": paused, "counts": { "queued": queued, "running": running, "buried": buried } });
        let mut default = queue("default", false, 230, 8, 6);
        default["aside"] = 1.into();
        let mut cluster = calm.cluster.clone();
        cluster.typed.members[2].reachable = Some(false);
        let problem = |text: &str| json!({ "text": text });
        let problems = [
            problem("New jobs are refused, because ops has closed the queue: move to\u{1b}[2J the new disks."),
            problem("3 jobs wait in queue mail, but no worker serves it. Start one: `raftq worker --queue mail`."),
            problem("Node 3 at 10.0.0.3:7401 does not answer."),
            problem("5 jobs failed. Run them again, or discard them."),
        ];
        let unserved = "the pool takes no jobs of its queue and kind, and no worker is known that may";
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
            stats: sample(
                json!({ "live": { "queued": 240, "running": 8, "buried": 6 }, "aside": 1, "rates": { "ended_per_s": 1.5 }, "etc_ms": 160_000 }),
            ),
            queues: sample(
                json!({ "paused": false, "queues": [default, queue("etl", true, 7, 0, 0), queue("mail", false, 3, 0, 0)] }),
            ),
            oldest: BTreeMap::from([
                (
                    "default".to_owned(),
                    sample(json!({ "id": 20, "changed_at": NOW - 150_000, "held_by": ["all 8 slots are busy"] })),
                ),
                (
                    "etl".to_owned(),
                    sample(json!({ "id": 30, "changed_at": NOW - 7_500_000, "held_by": ["its queue is paused"] })),
                ),
                ("mail".to_owned(), sample(json!({ "id": 40, "changed_at": NOW - 300_000, "held_by": [unserved] }))),
            ]),
            failures: vec![
                sample(json!({ "id": 17, "status": "buried", "exit_code": 3, "similar": 4, "changed_at": NOW - 60_000,
                        "ops": op("./load --table orders --from /srv/warehouse/incoming/2026-11-20.csv") })),
                sample(
                    json!({ "id": 9, "status": "error", "fail_reason": "time", "similar": 1, "ended_at": NOW - 7_300_000, "ops": op("./report") }),
                ),
            ],
            schedules: sample(json!({ "schedules": [
                { "name": "nightly", "next_at": NOW + 20_000_000 }, { "name": "poll", "next_at": NOW + 240_000 },
                { "name": "held", "next_at": NOW + 1, "paused": true } ] })),
            ..calm
        }
    }

    #[test]
    fn wait_reason_blames_oversized_job_instead_of_queue() {
        let job: JobJson = sample(json!({ "id": 20, "held_by": ["no known worker has what it needs"] }));
        assert_eq!(wait_reason(&job, "failed").as_deref(), Some("job 20 is too large"));
        assert_eq!(wait_reason(&job, BURIED).as_deref(), Some("no known worker has what it needs"));
    }

    #[test]
    fn status_screen_matches_expected_layout() {
        for (width, golden) in [(80, include_str!("golden/80.txt")), (120, include_str!("golden/120.txt"))] {
            let look = RenderContext { width, color: false, now: NOW };
            let health = sample(
                json!({ "level": "critical", "text": "No node leads, so no job is accepted or started: more than half of the members must be up." }),
            );
            let leaderless = StatusSnapshot {
                health,
                cluster: sample(json!({ "leader": null, "members": [] })),
                ..StatusSnapshot::default()
            };
            let screens = [quiet(), troubled(), leaderless].map(|facts| render(&facts, look, "failed"));
            let drawn = screens.join("----\n");
            assert!(drawn == golden, "at {width} columns:\n{drawn}");
            assert!(drawn.lines().all(|line| line.chars().count() <= width), "{drawn}");
            assert!(screens.iter().all(|screen| screen.lines().count() <= 24), "{drawn}");
        }
    }
}

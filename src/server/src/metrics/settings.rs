//! Metrics for settings that an operator may forget about: closed queues, the live job limit, versions and expiring
//! tokens. This module also reports work that raftq panics on, and the process's resource usage.

use std::fs;

use raftq_core::State;
use raftq_output::OutputStore;
use raftq_types::ids::{Index, WallMs};

use super::prometheus::PrometheusWriter;
use crate::views::{health::credentials::unattended_tokens, joined_workers::departed_tokens, read_scope::ReadScope};

const DAY_MS: u64 = 86_400_000;
/// Tokens that expire within this time get a sample.
const TOKEN_EXPIRY_WINDOW_MS: u64 = 30 * DAY_MS;
/// The maximum number of token samples. The tokens that expire first are reported.
const TOKENS_MAX: usize = 20;
/// Linux reports CPU time in hundredths of a second, regardless of the kernel's tick rate.
const TICKS_PER_SECOND: f64 = 100.0;

/// Values copied from the state, so that the state is not locked while the text is written.
pub struct SettingsSample {
    is_drained: bool,
    is_paused: bool,
    paused_queues: usize,
    paused_workers: usize,
    failed_jobs: usize,
    live_jobs_max: u64,
    feature_level: u32,
    /// The last log entry that was partly skipped. `suspended_tasks` is the number of postponed tasks.
    left_out: Index,
    suspended_tasks: usize,
    /// Token IDs and expiry times. Tokens belong to no queue, so they are hidden from readers with limited access.
    tokens: Vec<(String, WallMs)>,
}

impl SettingsSample {
    pub fn collect(state: &State, now: WallMs, scope: Option<&ReadScope>) -> Self {
        Self {
            is_drained: state.drain().drained,
            is_paused: state.is_paused_all(),
            paused_queues: state.paused_queues().count(),
            paused_workers: state.paused_workers().count(),
            failed_jobs: state.failed_count(),
            live_jobs_max: state.settings().live_jobs_max,
            feature_level: state.level().0,
            left_out: state.faults().last,
            suspended_tasks: state.faults().suspended().len(),
            tokens: if scope.is_none() { expiring_tokens(state, now) } else { Vec::new() },
        }
    }

    pub fn write(&self, text: &mut PrometheusWriter) {
        let flag = |is_set: bool| f64::from(u8::from(is_set));
        text.single("raftq_drained", "gauge", "1 while `raftq drain` rejects new jobs", flag(self.is_drained));
        text.single("raftq_all_paused", "gauge", "1 while all queues are paused", flag(self.is_paused));
        text.single("raftq_paused_queues", "gauge", "queues paused by name", self.paused_queues as f64);
        text.single("raftq_paused_workers", "gauge", "workers paused by name", self.paused_workers as f64);

        let failed = "failed jobs that wait for a retry, excluding jobs on hold";
        text.single("raftq_failed_jobs", "gauge", failed, self.failed_jobs as f64);
        let max = "number of live jobs at which new jobs are rejected";
        text.single("raftq_live_jobs_max", "gauge", max, self.live_jobs_max as f64);

        let level = "the feature level that all members share";
        text.single("raftq_feature_level", "gauge", level, f64::from(self.feature_level));
        let left_out = "last log entry that was partly skipped after an internal error";
        text.single("raftq_left_out_index", "gauge", left_out, self.left_out.0 as f64);
        let help = "tasks postponed after an internal error";
        text.single("raftq_put_off", "gauge", help, self.suspended_tasks as f64);

        let ends = "expiry time of a long-lived token that has not been renewed, in seconds since 1970";
        text.family("raftq_token_expires_seconds", "gauge", ends);
        for (id, end) in &self.tokens {
            text.sample("raftq_token_expires_seconds", &PrometheusWriter::label("token", id), end.0 as f64 / 1e3);
        }
    }
}

/// Returns the unattended tokens that expire first.
fn expiring_tokens(state: &State, now: WallMs) -> Vec<(String, WallMs)> {
    let tokens = unattended_tokens(state.access(), &departed_tokens(state, now), now, TOKEN_EXPIRY_WINDOW_MS);
    let mut expiring: Vec<_> =
        tokens.into_iter().filter_map(|(id, token)| Some((id.to_string(), token.expires_at?))).collect();
    expiring.sort_unstable_by_key(|(_, end)| *end);
    expiring.truncate(TOKENS_MAX);
    expiring
}

/// Writes metrics about the command output stored on this node.
pub fn write_output_metrics(text: &mut PrometheusWriter, outputs: &OutputStore) {
    let output_help = "disk space that the output of commands uses on this node";
    text.single("raftq_output_bytes", "gauge", output_help, outputs.disk_bytes() as f64);
    let lost = "output that was dropped because the disk space ran out";
    text.single("raftq_output_lost_bytes_total", "counter", lost, outputs.lost_bytes() as f64);
    let unreplicated = "finished attempts whose output on this node has no verified copy on another member";
    text.single("raftq_output_unreplicated", "gauge", unreplicated, outputs.unreplicated_count() as f64);
}

/// Writes the version, and process metrics under the standard Prometheus names.
pub fn write_process_metrics(text: &mut PrometheusWriter) {
    text.family("raftq_version", "gauge", "1, with the version that this node runs");
    text.sample("raftq_version", &PrometheusWriter::label("version", env!("CARGO_PKG_VERSION")), 1.0);
    let read = |name: &str| fs::read_to_string(format!("/proc/self/{name}")).unwrap_or_default();
    if let Some(seconds) = cpu_seconds(&read("stat")) {
        text.single("process_cpu_seconds_total", "counter", "CPU time used by the node", seconds);
    }
    if let Some(bytes) = resident_bytes(&read("status")) {
        text.single("process_resident_memory_bytes", "gauge", "resident memory of the node", bytes);
    }
}

/// The program name is in parentheses and can contain spaces. The 12th and 13th fields after it are the CPU times.
fn cpu_seconds(stat: &str) -> Option<f64> {
    let (_, fields) = stat.rsplit_once(')')?;
    let times: Vec<f64> = fields.split_whitespace().skip(11).take(2).filter_map(|field| field.parse().ok()).collect();
    (times.len() == 2).then(|| times.iter().sum::<f64>() / TICKS_PER_SECOND)
}

fn resident_bytes(status: &str) -> Option<f64> {
    let kilobytes = status.lines().find_map(|line| line.strip_prefix("VmRSS:"))?;
    kilobytes.split_whitespace().next()?.parse::<f64>().ok().map(|kilobytes| kilobytes * 1024.0)
}

#[cfg(test)]
mod tests {
    use raftq_types::{
        access::{Role, Roles, TokenPurpose},
        command::{Command, JoinChange, NewToken, TokenChange, TokenSeed},
    };

    use super::*;
    use crate::views::testing::{TestQueue, reader_scope};

    #[test]
    fn expiring_tokens_are_visible_to_readers_of_all_queues() {
        let mut queue = TestQueue::default();
        let end = WallMs(100 * DAY_MS);
        let token = NewToken {
            name: "build".into(),
            user: "ci".into(),
            roles: Roles::from_roles([Role::Submit]),
            queues: Vec::new(),
            speaks_for_others: false,
            run_as: None,
            digest: [0; 32],
            expires_at: Some(end),
        };
        queue.apply(Command::Token(TokenChange::Create { id: "tokenaaa".into(), token: Box::new(token) }));
        for (scope, is_exported) in [(None, true), (Some(reader_scope("build")), false)] {
            let mut text = PrometheusWriter::default();
            SettingsSample::collect(queue.state(), WallMs(end.0 - DAY_MS), scope.as_ref()).write(&mut text);
            assert_eq!(text.into_string().contains("token=\"tokenaaa\""), is_exported);
        }
    }

    #[test]
    fn process_cpu_and_memory_parse() {
        let stat = "17 (my (raftq) x) S 1 17 17 0 -1 4194560 1 0 0 0 250 50 7 7 20 0 9 0 1 2 3";
        assert_eq!(cpu_seconds(stat), Some(3.0));
        assert_eq!(cpu_seconds(""), None);
        assert_eq!(resident_bytes("Name:\traftq\nVmRSS:\t   2048 kB\n"), Some(2_097_152.0));
    }

    #[test]
    fn token_of_a_departed_worker_is_not_exported() {
        let mut queue = TestQueue::default();
        let seed = |id: &str, days: u64| TokenSeed { id: id.into(), digest: [7; 32], lifetime_ms: days * DAY_MS };
        for change in [
            JoinChange::CreateJoinToken { token: seed("workersa", 1), purpose: TokenPurpose::JoinWorker },
            JoinChange::AddWorker {
                by: "workersa".into(),
                token: seed("machinea", 90),
                host: "w1".into(),
                ca_version: 1,
            },
        ] {
            queue.apply(Command::Token(TokenChange::Join(Box::new(change))));
        }

        let later = WallMs(queue.state().position().clocks.wall.0 + 80 * DAY_MS);
        assert!(expiring_tokens(queue.state(), later).is_empty());
    }
}

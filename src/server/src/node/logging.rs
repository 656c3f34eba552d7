//! The node's log on standard error, as text or JSON.

use std::io::{self, IsTerminal, Write};

use raftq_common::os::stderr;
use raftq_raft::{RAFT_LOG_TARGET, is_raft_shutting_down};
use tracing::{Metadata, Subscriber, subscriber::Interest};
use tracing_subscriber::{
    EnvFilter, Layer, filter::dynamic_filter_fn, layer::SubscriberExt, registry::LookupSpan, util::SubscriberInitExt,
};

use crate::config::{Config, LogConfig, LogFormat};

/// Starts logging. If this process (a test) logs already, nothing changes.
pub fn start(log: &LogConfig) {
    let filter = EnvFilter::new(with_quiet_raft(&log.level));
    let builder = tracing_subscriber::fmt().with_env_filter(filter).with_writer(|| LogLine);
    // If the filter mentions the Raft library, do not suppress any of its messages.
    let ends = if log.level.contains(RAFT_LOG_TARGET) { || false } else { is_raft_shutting_down };
    let started = match log.format {
        LogFormat::Text => {
            builder.with_ansi(io::stderr().is_terminal()).finish().with(suppress_raft_shutdown(ends)).try_init()
        }
        LogFormat::Json => builder.json().finish().with(suppress_raft_shutdown(ends)).try_init(),
    };
    if started.is_err() {
        tracing::debug!("logging is already initialized");
    }
}

/// Starts text logging for another program in this process. `level` must be a valid filter.
pub fn start_with_level(level: &str) {
    start(&LogConfig { level: level.to_owned(), format: LogFormat::Text });
}

/// Warns about files and variables that look like settings but have no effect.
pub fn warn_ignored_settings(config: &Config) {
    config.without_effect.iter().for_each(|warning| tracing::warn!("{warning}"));
}

/// Writes one log event. It never fails or panics, because the code that logs may hold any lock.
struct LogLine;

impl Write for LogLine {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let lines = stderr::write_or_drop(line);
        if lines > 0 {
            tracing::warn!(lines, "earlier log lines were dropped because the log could not be written");
        }
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Limits the Raft library to errors, unless the filter mentions it. The library logs at info what a node logs at
/// debug, and warns about each heartbeat that a dead member misses. The audit log is enabled at every level, unless the
/// filter mentions it.
fn with_quiet_raft(level: &str) -> String {
    let others =
        [(RAFT_LOG_TARGET, "error"), ("audit", "info")].into_iter().filter(|(target, _)| !level.contains(target));
    others.map(|(target, own)| format!("{target}={own},")).collect::<String>() + level
}

/// Suppresses the Raft library's messages during its shutdown, when it logs an error for each request that it no longer
/// handles. The node reports a disk failure during that time separately.
fn suppress_raft_shutdown<S>(ends: fn() -> bool) -> impl Layer<S>
where
    S: Subscriber + for<'a> LookupSpan<'a>,
{
    let is_raft = |metadata: &Metadata<'_>| metadata.target().starts_with(RAFT_LOG_TARGET);
    // Evaluate the filter per event only for the Raft library's call sites.
    let interest =
        move |metadata: &Metadata<'_>| if is_raft(metadata) { Interest::sometimes() } else { Interest::always() };
    dynamic_filter_fn(move |metadata, _| !(is_raft(metadata) && ends())).with_callsite_filter(interest)
}

#[cfg(test)]
mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    #[derive(Clone, Default)]
    struct CapturedLines(Arc<Mutex<Vec<u8>>>);

    impl Write for CapturedLines {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            self.0.lock().expect("no holder of this lock panics").write(line)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn raft_logs_are_suppressed_after_shutdown() {
        for (ends, heard) in [((|| false) as fn() -> bool, true), (|| true, false)] {
            let lines = CapturedLines::default();
            let writer = lines.clone();
            let builder =
                tracing_subscriber::fmt().with_env_filter("openraft=error,info").with_writer(move || writer.clone());
            tracing::subscriber::with_default(builder.finish().with(suppress_raft_shutdown(ends)), || {
                tracing::error!(target: "openraft::raft::raft_inner", "failed to receive");
                tracing::error!("the disk failed");
            });
            let lines = String::from_utf8(lines.0.lock().expect("no holder of this lock panics").clone()).unwrap();
            assert_eq!(lines.contains("failed to receive"), heard, "{lines}");
            assert!(lines.contains("the disk failed"), "{lines}");
        }
    }

    #[test]
    fn raft_logs_are_off_unless_enabled() {
        assert_eq!(with_quiet_raft("debug"), format!("{RAFT_LOG_TARGET}=error,audit=info,debug"));
        let directives = format!("info,{RAFT_LOG_TARGET}=debug,audit=off");
        assert_eq!(with_quiet_raft(&directives), directives);
    }
}

//! Tracks the progress and findings of the randomized test. The last printed line is a summary, even if the process
//! dies.

use std::{
    collections::BTreeSet,
    fmt::{Display, Formatter, Result as Written},
    io::Write,
    time::{Duration, Instant},
};

pub struct RunSummary {
    begun: Instant,
    /// Whether the user requested this run explicitly and wants progress output.
    is_watched: bool,
    seeds: u64,
    /// The total running time of all clusters.
    lived: Duration,
    /// The number of client requests.
    requests: usize,
    findings: u64,
    playing: BTreeSet<u64>,
    kinds: BTreeSet<String>,
    reports: Vec<String>,
}

impl RunSummary {
    pub fn new(is_watched: bool) -> Self {
        Self {
            begun: Instant::now(),
            is_watched,
            seeds: 0,
            lived: Duration::ZERO,
            requests: 0,
            findings: 0,
            playing: BTreeSet::new(),
            kinds: BTreeSet::new(),
            reports: Vec::new(),
        }
    }

    pub fn begin(&mut self, seed: u64) {
        self.playing.insert(seed);
        if self.is_watched {
            print_uncaptured(self);
        }
    }

    /// Whether no fault of this kind was found before.
    pub fn is_new(&mut self, fault: &str) -> bool {
        self.kinds.insert(kind(fault))
    }

    pub fn report(&mut self, finding: String) {
        print_uncaptured(&finding);
        self.reports.push(finding);
    }

    pub fn end(&mut self, seed: u64, lived: Duration, outcome: Result<usize, String>) {
        self.playing.remove(&seed);
        self.seeds += 1;
        self.lived += lived;
        self.findings += u64::from(outcome.is_err());
        self.requests += outcome.unwrap_or(0);
    }

    /// Prints the summary, and fails if any bug was found.
    pub fn conclude(self) {
        print_uncaptured(&self);
        assert!(self.findings == 0, "{}\n{self}", self.reports.join("\n\n"));
    }
}

/// Writes to stderr directly. Test runners capture `eprintln` output, hide it if the test passes, and lose it if the
/// process dies.
fn print_uncaptured(message: &impl Display) {
    drop(writeln!(std::io::stderr(), "{message}"));
}

impl Display for RunSummary {
    fn fmt(&self, to: &mut Formatter) -> Written {
        let Self { seeds, requests, findings, playing, .. } = self;
        let hours = self.lived.as_secs_f64() / 3600.0;
        let minutes = self.begun.elapsed().as_secs_f64() / 60.0;
        write!(
            to,
            "the search: {seeds} seeds, {hours:.2} cluster hours in {minutes:.1} min, {requests} requests, {findings} faults found"
        )?;
        if playing.is_empty() { Ok(()) } else { write!(to, "; now playing {playing:?}") }
    }
}

/// Classifies a failure by the first letters of its last line, ignoring numbers.
pub fn kind(fault: &str) -> String {
    const LETTERS: usize = 30;
    fault.lines().last().unwrap_or_default().chars().filter(|char| char.is_alphabetic()).take(LETTERS).collect()
}

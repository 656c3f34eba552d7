//! A node's wall clock and monotonic clock. The state machine reads neither clock: the leader timestamps the entries
//! that it proposes.
//!
//! - *Wall* time is shown to users. The wall clock can jump or be wrong, in which case the node uses the time that most
//!   members report ([`Clock::set_agreed_offset`]).
//! - *Monotonic* time never jumps and includes time spent suspended (`CLOCK_BOOTTIME`), so a node never overestimates
//!   how long a lease remains valid.
//!
//! A node that was started for tests can skip time ([`Clock::skip_ms`]). A skip affects only the time of the queue. Raft's
//! timers and the comparison of the members' clocks stay on real time.
//!
//! `RAFTQ_TEST_WALL_OFFSET_MS=OFFSET[@AFTER]` shifts this process's wall clock by OFFSET ms, beginning AFTER ms after
//! startup. Tests use this variable to make one node's clock jump.

#[cfg(feature = "node")]
pub mod boottime;

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering},
};

/// The skew above which a clock is considered wrong. Clocks synchronized by NTP differ by only milliseconds.
pub const SKEW_MS_MAX: u64 = 10_000;
/// The sentinel for an unknown clock offset.
const UNKNOWN_OFFSET: i64 = i64::MIN;

/// A source of wall time and monotonic time. All clones report the same times.
#[derive(Clone, Debug)]
pub struct Clock {
    source: Arc<ClockSource>,
    /// The agreed wall time minus the monotonic time.
    agreed_ms: Arc<AtomicI64>,
    /// Whether `agreed_ms` comes from a majority, and is not only an estimate.
    is_agreed: Arc<AtomicBool>,
    skipped_ms: Arc<AtomicU64>,
}

#[derive(Debug)]
enum ClockSource {
    System {
        jump: Option<ClockJump>,
    },
    Manual {
        monotonic_ms: AtomicU64,
        wall_ms: AtomicI64,
    },
    #[cfg(feature = "testing")]
    Skewed {
        offset_ms: AtomicI64,
    },
}

/// A wall clock that jumps once, for tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ClockJump {
    offset_ms: i64,
    from_monotonic_ms: u64,
}

impl Clock {
    /// Returns a clock backed by the system clocks.
    pub fn system() -> Self {
        let typed = std::env::var("RAFTQ_TEST_WALL_OFFSET_MS").ok();
        let jump = typed.as_deref().and_then(|text| ClockJump::parse(text, boot_time_ms()));
        Self::from_source(ClockSource::System { jump })
    }

    fn from_source(source: ClockSource) -> Self {
        Self {
            source: Arc::new(source),
            agreed_ms: Arc::new(AtomicI64::new(UNKNOWN_OFFSET)),
            is_agreed: Arc::default(),
            skipped_ms: Arc::default(),
        }
    }

    /// Returns a system clock whose wall time is skewed by `offset_ms`.
    #[cfg(feature = "testing")]
    pub fn with_skew(offset_ms: i64) -> Self {
        let clock = Self::from_source(ClockSource::Skewed { offset_ms: AtomicI64::new(0) });
        clock.set_skew(offset_ms);
        clock
    }

    #[cfg(feature = "testing")]
    pub fn set_skew(&self, by_ms: i64) {
        let ClockSource::Skewed { offset_ms } = &*self.source else { panic!("this clock can't be set") };
        offset_ms.store(by_ms, Ordering::SeqCst);
    }

    /// A clock that only [`Self::advance_ms`] moves.
    pub fn manual(wall_ms: u64) -> Self {
        Self::from_source(ClockSource::Manual {
            monotonic_ms: AtomicU64::new(0),
            wall_ms: AtomicI64::new(signed(wall_ms)),
        })
    }

    /// Sets the agreed wall time, expressed as an offset from the monotonic time.
    pub fn set_agreed_offset(&self, ahead_ms: i64) {
        self.set_estimated_offset(ahead_ms);
        self.is_agreed.store(true, Ordering::Release);
    }

    /// Like [`Self::set_agreed_offset`], for the most plausible time before any majority has agreed.
    pub fn set_estimated_offset(&self, ahead_ms: i64) {
        self.agreed_ms.store(ahead_ms, Ordering::Relaxed);
    }

    /// Returns [`Self::real_wall_ms`] once a majority has agreed on the time.
    pub fn agreed_wall_ms(&self) -> Option<u64> {
        self.is_agreed.load(Ordering::Acquire).then(|| self.real_wall_ms())
    }

    /// Moves [`Self::wall_ms`] and [`Self::elapsed_ms`] forward.
    pub fn skip_ms(&self, by: u64) {
        self.skipped_ms.fetch_add(by, Ordering::SeqCst);
    }

    /// Returns the sum of all skips.
    pub fn skipped_ms(&self) -> u64 {
        self.skipped_ms.load(Ordering::SeqCst)
    }

    /// Returns the monotonic time plus the skipped time. The cluster clock advances with this time.
    pub fn elapsed_ms(&self) -> u64 {
        self.monotonic_ms() + self.skipped_ms()
    }

    /// Returns the queue's time in milliseconds since the Unix epoch, which includes the skipped time.
    pub fn wall_ms(&self) -> u64 {
        self.real_wall_ms().saturating_add(self.skipped_ms())
    }

    /// Returns milliseconds since the Unix epoch. Uses the agreed time, if known, when the local clock differs from it
    /// by more than `SKEW_MS_MAX`.
    pub fn real_wall_ms(&self) -> u64 {
        let own = self.local_wall_ms();
        match self.agreed_ms.load(Ordering::Relaxed) {
            UNKNOWN_OFFSET => own,
            ahead_ms => {
                let agreed = self.monotonic_ms().saturating_add_signed(ahead_ms);
                if own.abs_diff(agreed) > SKEW_MS_MAX { agreed } else { own }
            }
        }
    }

    /// Returns the local wall time minus the monotonic time.
    pub fn local_offset_ms(&self) -> i64 {
        signed(self.local_wall_ms()).saturating_sub(signed(self.monotonic_ms()))
    }

    /// Returns the local wall time without correcting for skew.
    pub fn local_wall_ms(&self) -> u64 {
        match &*self.source {
            ClockSource::System { jump } => {
                let offset = jump.filter(|jump| boot_time_ms() >= jump.from_monotonic_ms).map_or(0, |j| j.offset_ms);
                read(libc::CLOCK_REALTIME).saturating_add_signed(offset)
            }
            ClockSource::Manual { wall_ms, .. } => u64::try_from(wall_ms.load(Ordering::SeqCst)).unwrap_or(0),
            #[cfg(feature = "testing")]
            ClockSource::Skewed { offset_ms } => {
                read(libc::CLOCK_REALTIME).saturating_add_signed(offset_ms.load(Ordering::SeqCst))
            }
        }
    }

    /// Returns milliseconds since an arbitrary fixed point, including time spent suspended.
    pub fn monotonic_ms(&self) -> u64 {
        match &*self.source {
            ClockSource::System { .. } => boot_time_ms(),
            ClockSource::Manual { monotonic_ms, .. } => monotonic_ms.load(Ordering::SeqCst),
            #[cfg(feature = "testing")]
            ClockSource::Skewed { .. } => boot_time_ms(),
        }
    }

    /// Moves both times of a manual clock.
    ///
    /// # Panics
    /// If this is the system's clock.
    pub fn advance_ms(&self, by: u64) {
        let ClockSource::Manual { monotonic_ms, wall_ms } = &*self.source else {
            panic!("only a manual clock can be moved");
        };
        monotonic_ms.fetch_add(by, Ordering::SeqCst);
        wall_ms.fetch_add(signed(by), Ordering::SeqCst);
    }
}

impl ClockJump {
    fn parse(text: &str, now_ms: u64) -> Option<Self> {
        let (offset, after) = text.split_once('@').unwrap_or((text, "0"));
        let from_monotonic_ms = now_ms.saturating_add(after.parse().ok()?);
        Some(Self { offset_ms: offset.parse().ok()?, from_monotonic_ms })
    }
}

fn signed(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

fn boot_time_ms() -> u64 {
    #[cfg(target_os = "linux")]
    return read(libc::CLOCK_BOOTTIME);
    // This clock includes suspend on macOS.
    #[cfg(not(target_os = "linux"))]
    return read(libc::CLOCK_MONOTONIC);
}

fn read(clock: libc::clockid_t) -> u64 {
    let id = nix::time::ClockId::from_raw(clock);
    let time = nix::time::clock_gettime(id).expect("Linux has had these clocks since 2.6.39");
    let ms = time.tv_sec().saturating_mul(1000).saturating_add(time.tv_nsec() / 1_000_000);
    u64::try_from(ms).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn monotonic_system_clock_never_decreases() {
        let clock = Clock::system();
        let first = clock.monotonic_ms();
        assert!(clock.monotonic_ms() >= first);
        assert!(clock.wall_ms() > 1_700_000_000_000);
    }

    #[test]
    fn advance_manual_clock_moves_both_times() {
        let clock = Clock::manual(1_000);
        clock.clone().advance_ms(5);
        assert_eq!(clock.monotonic_ms(), 5);
        assert_eq!(clock.wall_ms(), 1_005);
    }

    #[test]
    fn skewed_clock_reports_agreed_time() {
        let clock = Clock::manual(1_000_000);
        clock.advance_ms(5_000);
        for (agreed_ms, shown) in
            [(1_000_000, 1_005_000), (1_010_000, 1_005_000), (1_010_001, 1_015_001), (900_000, 905_000)]
        {
            clock.set_agreed_offset(agreed_ms);
            assert_eq!(clock.wall_ms(), shown, "{agreed_ms}");
            assert_eq!(clock.local_wall_ms(), 1_005_000, "{agreed_ms}");
        }
        clock.advance_ms(5);
        assert_eq!(clock.clone().wall_ms(), 905_005);
    }

    #[test]
    fn jump_parses_offset_and_delay() {
        assert_eq!(ClockJump::parse("-5", 10), Some(ClockJump { offset_ms: -5, from_monotonic_ms: 10 }));
        assert_eq!(ClockJump::parse("7@100", 10), Some(ClockJump { offset_ms: 7, from_monotonic_ms: 110 }));
        assert_eq!(ClockJump::parse("soon", 10), None);
    }
}

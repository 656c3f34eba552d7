//! Compares simulated loads with and without the policy. The simulation has its own clock, so every run is the same.

use super::simulation::{Caller, Simulation};

/// An entry takes hardly longer than its callers need to return.
const FAST_DISK_MICROS: u64 = 300;
const LOCAL_DISK_MICROS: u64 = 1000;
const NETWORK_DISK_MICROS: u64 = 4000;
const DISKS_MICROS: [u64; 4] = [FAST_DISK_MICROS, LOCAL_DISK_MICROS, NETWORK_DISK_MICROS, 20_000];

fn loops(count: usize, think_micros: u64) -> Vec<Caller> {
    vec![Caller::Loop { think_micros, calls_max: 1 }; count]
}

fn mixed(count: usize, per_second: u64) -> Vec<Caller> {
    [loops(count, 400), vec![Caller::Poisson { per_second }]].concat()
}

/// Returns the mean latency with the policy, relative to the mean latency without it.
fn relative_latency(commit_micros: u64, callers: &[Caller]) -> f64 {
    let with_policy = Simulation::new(commit_micros, callers).run(true);
    let without_policy = Simulation::new(commit_micros, callers).run(false);
    with_policy.mean_latency_micros() / without_policy.mean_latency_micros()
}

#[test]
fn closed_loops_wait_for_one_commit_instead_of_two() {
    for count in [2, 3, 16, 64] {
        let latency = relative_latency(NETWORK_DISK_MICROS, &loops(count, 300));
        assert!(latency < 0.65, "{count} callers: {latency}");
    }
}

#[test]
fn closed_loops_gain_among_random_arrivals() {
    for (per_second, latency_max) in [(10, 0.65), (100, 0.8), (500, 0.95)] {
        let latency = relative_latency(NETWORK_DISK_MICROS, &mixed(16, per_second));
        assert!(latency < latency_max, "{per_second} per second: {latency}");
    }
}

#[test]
fn result_and_next_submission_share_an_entry() {
    for commit_micros in [LOCAL_DISK_MICROS, NETWORK_DISK_MICROS] {
        let outcome = Simulation::new(commit_micros, &[Caller::JobLoop, Caller::Worker]).run(true);
        let requests_per_entry = outcome.requests as f64 / outcome.entries as f64;
        assert!(requests_per_entry > 1.95, "{commit_micros} µs: {outcome:?}");
    }
}

#[test]
fn callers_that_return_late_but_together_share_an_entry() {
    let outcome = Simulation::new(FAST_DISK_MICROS, &[Caller::JobLoop, Caller::Worker]).run(true);
    let requests_per_entry = outcome.requests as f64 / outcome.entries as f64;
    assert!(requests_per_entry > 1.6, "{outcome:?}");
}

#[test]
fn occasional_caller_beside_one_loop_does_not_wait() {
    for commit_micros in [LOCAL_DISK_MICROS, NETWORK_DISK_MICROS] {
        // An earlier load has taught the policy to wait.
        let mut simulation = Simulation::new(commit_micros, &loops(2, 200));
        simulation.run(true);

        simulation.switch_to(&[loops(1, 200), loops(1, 20 * commit_micros)].concat());
        let outcome = simulation.run(true);
        assert!(outcome.delayed_entries <= 3, "{commit_micros} µs: {outcome:?}");
    }
}

#[test]
fn loops_do_not_wait_for_an_occasional_caller_to_return() {
    for count in [2, 4, 16] {
        let callers = [loops(count, 200), loops(1, 20 * LOCAL_DISK_MICROS)].concat();
        let outcome = Simulation::new(LOCAL_DISK_MICROS, &callers).run(true);
        assert!(outcome.expired_waits * 100 < outcome.entries, "{count} loops: {outcome:?}");
    }
}

#[test]
fn lone_caller_never_waits() {
    let callers = [
        Caller::Loop { think_micros: 100, calls_max: 1 },
        Caller::Loop { think_micros: 100, calls_max: 100 },
        Caller::Loop { think_micros: 5000, calls_max: 3 },
        Caller::Workflow { steps: 1 },
        Caller::Workflow { steps: 3 },
    ];
    for caller in callers {
        for commit_micros in DISKS_MICROS {
            let outcome = Simulation::new(commit_micros, &[caller]).run(true);
            assert_eq!(outcome.delayed_entries, 0, "{caller:?}, {commit_micros} µs");
        }
    }
}

#[test]
fn lone_caller_after_a_pause_does_not_wait_for_an_earlier_load() {
    let mut simulation = Simulation::new(NETWORK_DISK_MICROS, &loops(16, 300));
    simulation.run(true);

    simulation.switch_to(&loops(1, 100_000));
    assert_eq!(simulation.run(true).delayed_entries, 0);
}

#[test]
fn random_arrivals_hardly_ever_wait() {
    for per_second in [50, 200, 1000, 4000] {
        for commit_micros in DISKS_MICROS {
            let outcome = Simulation::new(commit_micros, &[Caller::Poisson { per_second }]).run(true);
            assert!(outcome.delayed_entries * 50 < outcome.entries, "{per_second}/s, {commit_micros} µs: {outcome:?}");
        }
    }
}

#[test]
fn no_load_becomes_much_slower() {
    let mut loads = vec![vec![Caller::Workflow { steps: 3 }; 4]];
    for count in [2, 16, 256] {
        loads.extend([300, 2000, 4000].map(|think_micros| loops(count, think_micros)));
        loads.extend([100, 2000].map(|per_second| mixed(count, per_second)));
        loads.push(vec![Caller::Loop { think_micros: 300, calls_max: 8 }; count]);
    }

    for callers in loads {
        for commit_micros in [LOCAL_DISK_MICROS, NETWORK_DISK_MICROS] {
            let latency = relative_latency(commit_micros, &callers);
            assert!(latency < 1.05, "{} × {:?}, {commit_micros} µs: {latency}", callers.len(), callers[0]);
        }
    }
}

#[test]
fn waits_stop_soon_after_the_loops_end() {
    for (caller, delays_max) in [(loops(1, 300)[0], 2), (Caller::Poisson { per_second: 1000 }, 20)] {
        let mut simulation = Simulation::new(NETWORK_DISK_MICROS, &loops(16, 300));
        assert!(simulation.run(true).delayed_entries > 250);

        simulation.switch_to(&[caller]);
        let outcome = simulation.run(true);
        assert!(outcome.delayed_entries <= delays_max, "{caller:?}: {outcome:?}");
    }
}

//! Autoscaler tests with a real Slurm.

use std::{fs, time::Duration};

use nix::sys::signal::Signal;
use serde_json::{Value, json};

use crate::harness::{Cluster, Process, Session, Tier, autoscaler::wait_explanation, eventually, skip, slurm::Slurm};

const SOON: Duration = Duration::from_secs(30);

fn job(needs: Value) -> Value {
    json!({"queue": "etl", "shell": "sleep 1; hostname", "needs": needs})
}

#[test]
fn autoscale_on_slurm_runs_all_sizes_and_cancels_surplus_workers() {
    let cluster = Cluster::of_one();
    let slurm = match Slurm::start(cluster.directory(), |site| site) {
        Ok(slurm) => slurm,
        Err(reason) => return skip(Tier::Release, &reason),
    };
    let session = Session::new(&cluster, "etl");
    let runners = slurm.runners(&cluster, &[], &["--max", "12"]);

    let small = session.submit_each(&vec![job(json!({"time_s": 60})); 6]);
    let wide = session.submit(&job(json!({"cores": 4, "ram_mb": 3000, "time_s": 60})));
    let long = session.submit(&job(json!({"time_s": 36_000})));
    let too_wide = session.submit(&job(json!({"cores": 9})));
    for id in small.into_iter().chain([wide, long]) {
        session.wait_status(id, "success");
    }
    let printed = eventually("why names the limit", SOON, || {
        Some(wait_explanation(&session, too_wide)).filter(|why| why.contains("cores"))
    });
    assert!(printed.contains("it needs 9 cores; the largest worker has 8"), "{printed}");
    assert!(slurm.states().len() <= 12);

    // These jobs exceed the nodes' capacity, so some workers stay pending. They are canceled when the demand
    // disappears.
    let ids = session.submit_each(&vec![job(json!({"cores": 8, "time_s": 1800})); 6]);
    eventually("some wait", SOON, || slurm.states().iter().any(|state| state == "PD").then_some(()));
    for id in ids {
        session.verb(id, "cancel", json!({"kill": true}));
    }
    eventually("they are withdrawn", SOON, || slurm.states().iter().all(|state| state != "PD").then_some(()));
    assert_eq!(runners.end_with(Signal::SIGTERM, SOON), Some(0));
}

/// Configures a site without memory sizes that limits job arrays to three tasks.
fn difficult(site: String) -> String {
    let site = site.replace(" RealMemory=8000", "").replace(" DefMemPerCPU=100", "");
    site.replace("CR_CPU_Memory", "CR_CPU").replace("SchedulerParameters=", "SchedulerParameters=max_array_tasks=3,")
}

#[test]
fn autoscale_on_restricted_slurm_replaces_held_workers() {
    let cluster = Cluster::of_one();
    let slurm = match Slurm::start(cluster.directory(), difficult) {
        Ok(slurm) => slurm,
        Err(reason) => return skip(Tier::Release, &reason),
    };
    let session = Session::new(&cluster, "etl");
    let profile = [("SQUEUE_STATES", "RUNNING"), ("SINFO_PARTITION", "none"), ("SBATCH_WAIT", "1")];
    let _runners = slurm.runners(&cluster, &profile, &["--max", "7"]);
    let needs = json!({"cores": 8, "time_s": 1800});
    let ids = session.submit_each(&vec![json!({"queue": "etl", "shell": "sleep 600", "needs": needs}); 20]);
    let count = |wanted: &str| slurm.states().iter().filter(|state| *state == wanted).count();
    eventually("two run, and the others wait", SOON, || (count("R") == 2 && count("PD") == 5).then_some(()));
    assert_eq!(slurm.states().len(), 7);

    let waiting = slurm.output("squeue", &["-h", "-r", "-t", "PD", "-o", "%i"]);
    let held_ids: Vec<&str> = waiting.split_whitespace().collect();
    held_ids.iter().for_each(|id| drop(slurm.output("scontrol", &["hold", id])));
    eventually("the user is told", SOON, || wait_explanation(&session, ids[19]).contains("JobHeld").then_some(()));
    eventually("others wait in their place", SOON, || {
        let waiting = slurm.output("squeue", &["-h", "-r", "-t", "PD", "-o", "%i %r"]);
        let is_new =
            |line: &str| !held_ids.iter().any(|id| line.starts_with(&format!("{id} "))) && !line.contains("Held");
        (waiting.lines().count() == 5 && waiting.lines().all(is_new)).then_some(())
    });
}

/// Configures a site whose only partition allows half an hour.
fn half_hour(site: String) -> String {
    let lines = site.lines().filter(|line| !line.starts_with("PartitionName=long"));
    lines.map(|line| line.replace("MaxTime=60", "MaxTime=30") + "\n").collect()
}

#[test]
fn autoscale_on_slurm_fits_exact_requests_and_follows_work_per_worker() {
    let cluster = Cluster::of_one();
    let slurm = match Slurm::start(cluster.directory(), half_hour) {
        Ok(slurm) => slurm,
        Err(reason) => return skip(Tier::Release, &reason),
    };
    let session = Session::new(&cluster, "etl");
    let _runners = slurm.runners(&cluster, &[], &["--work-per-worker", "0s"]);
    let long_job = |needs: Value| json!({"queue": "etl", "shell": "sleep 600", "needs": needs});
    // Rounded up, neither request would fit.
    session.wait_status(session.submit(&long_job(json!({"ram_mb": 7500, "time_s": 1500}))), "running");
    for id in session.submit_each(&vec![long_job(json!({"time_s": 300})); 4]) {
        session.wait_status(id, "running");
    }

    let unserved = session.submit(&json!({"queue": "other", "shell": "true"}));
    let why = session.get(&format!("/v1/jobs/{unserved}/why")).ok().to_string();
    assert!(why.contains("no known worker serves"), "{why}");
}

#[test]
fn allocation_on_slurm_runs_jobs_by_priority_and_turn() {
    for flags in [&["--shape", "cores=2,ram=2G,slots=1"][..], &[]] {
        let cluster = Cluster::of_one();
        let slurm = match Slurm::start(cluster.directory(), |site| site) {
            Ok(slurm) => slurm,
            Err(reason) => return skip(Tier::Release, &reason),
        };
        let session = Session::new(&cluster, "etl");
        assert_eq!(Process::output(&cluster, &["queue", "set", "etl", "--fair"]).0, Some(0));
        let submit = |tenant: &str, cores: u64, priority: i64| {
            let shell = format!("echo {tenant} >> order; until test -e go; do sleep 0.05; done");
            // The memory makes the jobs run one at a time.
            let needs = json!({"cores": cores, "ram_mb": 1024});
            let directory = cluster.directory();
            session.submit(&json!({"queue": "etl", "shell": shell, "cwd": directory, "tenant": tenant, "needs": needs, "priority": priority}))
        };

        let mut ids = vec![submit("big", 2, 10), submit("big", 2, 10), submit("big", 2, 10)];
        let _runners = slurm.runners(&cluster, &[], &[flags, &["--max", "1"]].concat());
        session.wait_status(ids[0], "running");
        ids.extend([submit("small", 1, 10), submit("small", 1, 10), submit("urgent", 1, -20)]);
        fs::write(cluster.directory().join("go"), "").unwrap();
        for id in ids {
            session.wait_status(id, "success");
        }

        let order = fs::read_to_string(cluster.directory().join("order")).expect("the jobs have run");
        let order: Vec<&str> = order.lines().collect();
        assert_eq!(order[..2], ["big", "urgent"], "{flags:?}");
        assert_ne!(order[2], order[3], "{flags:?}: {order:?}");
        assert_ne!(order[4], order[5], "{flags:?}: {order:?}");
    }
}

#[test]
fn worker_on_slurm_learns_its_deadline_and_expiry_counts() {
    let cluster = Cluster::of_one();
    let slurm = match Slurm::start(cluster.directory(), |site| site) {
        Ok(slurm) => slurm,
        Err(reason) => return skip(Tier::Release, &reason),
    };
    let session = Session::new(&cluster, "etl");
    // The autoscaler cannot know that the allocation shrinks to a minute, and no signal warns the worker.
    let shrink = "scontrol update JobId=$SLURM_JOB_ID TimeLimit=1";
    let _runners = slurm.runners(&cluster, &[], &["--setup", shrink, "--", "--signal=B:CONT@1"]);

    let id = session.submit(&json!({"queue": "etl", "shell": "sleep 600"}));

    eventually("the job requests more time", 3 * SOON, || {
        let demand = session.get("/v1/demand?exact=true&queues=etl").ok();
        (demand["demand"][0]["needs"]["time_s"].as_u64()? > 0).then_some(())
    });
    assert_eq!(session.job(id)["ops"][0]["history"][0]["fail_reason"], "interrupted");
}

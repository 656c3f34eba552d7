//! Autoscaler tests for LSF. LSF is proprietary, so a script mocks its commands.

use std::{fs, os::unix::fs::symlink, path::PathBuf, time::Duration};

use serde_json::json;

use crate::harness::{
    Cluster, Process, Session,
    autoscaler::{revoke_autoscaler_lease, wait_explanation},
    eventually,
};

const SOON: Duration = Duration::from_secs(30);

const COMMANDS: [&str; 7] = ["bqueues", "bjobs", "bsub", "bkill", "lsadmin", "bparams", "lshosts"];

struct Lsf {
    directory: PathBuf,
    path: String,
}

impl Lsf {
    fn new(cluster: &Cluster, slots: u32) -> Self {
        let directory = cluster.directory().join("lsf");
        let programs = directory.join("bin");
        fs::create_dir_all(&programs).expect("a directory");
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/workers/autoscaler/lsf");
        COMMANDS.iter().for_each(|name| symlink(script, programs.join(name)).expect("a link"));

        let path = format!("{}:{}", programs.display(), std::env::var("PATH").expect("it is set"));
        let lsf = Self { directory, path };

        lsf.write("last", "0");
        lsf.write("most", "0");
        lsf.write("slots", &slots.to_string());
        lsf.write("unit", "MB");
        lsf.write("parameters", "");
        lsf.write("hosts", "");
        lsf
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.directory.join(name), text).expect("the file is writable");
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.directory.join(name)).unwrap_or_default()
    }

    /// Returns the entries of running and pending workers.
    fn entries(&self) -> Vec<PathBuf> {
        let all = fs::read_dir(&self.directory).expect("the directory is readable").flatten().map(|entry| entry.path());
        all.filter(|path| path.to_string_lossy().ends_with(']')).collect()
    }

    fn runners(&self, cluster: &Cluster, name: &str, more: &[&str]) -> Process {
        let directory = self.directory.to_string_lossy();
        let arguments = [&["runners", "--via", "lsf", "--single-machine", "-q", "etl", "--every", "1s"], more].concat();
        Process::start_with(cluster, name, &[("PATH", &self.path), ("LSF_STATE", &directory)], &arguments)
    }
}

impl Drop for Lsf {
    fn drop(&mut self) {
        for entry in self.entries() {
            let pid = fs::read_to_string(entry.join("pid")).ok().and_then(|pid| pid.trim().parse().ok());
            if let Some(pid) = pid {
                // The process may have exited already.
                let _ = nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::SIGKILL);
            }
        }
    }
}

#[test]
fn autoscale_on_lsf_runs_jobs_and_cancels_surplus_workers() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "etl");
    let lsf = Lsf::new(&cluster, 1);
    let _runners = lsf.runners(&cluster, "runners", &["--max", "3", "--", "-P", "lab"]);

    let ids = session.submit_each(&vec![json!({"queue": "etl", "shell": "sleep 1", "needs": {"ram_mb": 2000}}); 5]);
    eventually("workers were submitted", SOON, || lsf.read("submitted").contains("[1-3]").then_some(()));
    for id in ids {
        session.wait_status(id, "success");
    }

    let submitted = lsf.read("submitted");
    for part in ["-n 1", "rusage[mem=2148]", "-W 720 -q normal", "-M 2148", "-P lab"] {
        assert!(submitted.contains(part), "{part} is not in {submitted}");
    }

    eventually("the two that still waited are withdrawn", SOON, || {
        (lsf.read("killed").lines().count() == 2).then_some(())
    });
    assert_eq!(lsf.read("most").trim(), "3");
}

#[test]
fn autoscale_on_lsf_requests_gpus_for_gpu_jobs() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "etl");
    let lsf = Lsf::new(&cluster, 0);
    let _runners = lsf.runners(&cluster, "runners", &["--max", "1"]);

    session.submit(&json!({"queue": "etl", "shell": "true", "resources": {"gpu": 2}}));
    let script =
        eventually("a worker is submitted", SOON, || Some(lsf.read("script")).filter(|text| text.contains("--name")));

    assert!(lsf.read("submitted").contains("-gpu num=2"), "{}", lsf.read("submitted"));
    assert!(script.contains("--gpus auto"), "{script}");
    assert!(script.contains("--start-with-largest"), "{script}");
}

/// Simulates a site that measures memory in GB, reserves memory per core, and has hosts of different speeds. Time
/// limits are relative to a slow host, and LSF sends SIGUSR2 to all processes when a limit expires.
#[test]
fn autoscale_on_lsf_adapts_to_site_units_and_limits() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "etl");
    let lsf = Lsf::new(&cluster, 1);
    lsf.write("unit", "GB");
    lsf.write("parameters", "    RESOURCE_RESERVE_PER_TASK = Y\n");
    let host = |name: &str, factor: &str| format!("{name} LINUX {name} {factor} 8 64G 4G Yes ()\n");
    lsf.write("hosts", &format!("HOST_NAME type\n{}{}", host("hostA", "10.0"), host("hostB", "20.0")));

    let _runners = lsf.runners(&cluster, "runners", &["--max", "1"]);
    let id = session.submit(&json!({"queue": "etl", "shell": "sleep 600", "needs": {"cores": 4, "ram_mb": 4096}}));
    session.wait_status(id, "running");
    let submitted = lsf.read("submitted");
    for part in ["select[mem>5] rusage[mem=2]", "-M 5", "-W 360/hostB"] {
        assert!(submitted.contains(part), "{part} is not in {submitted}");
    }

    let op = || session.get(&format!("/v1/jobs/{id}")).ok()["ops"][0].clone();
    let before = op();
    let entry = lsf.entries().pop().expect("a worker runs");
    let pid = fs::read_to_string(entry.join("pid")).expect("it runs").trim().parse().unwrap();
    nix::sys::signal::kill(nix::unistd::Pid::from_raw(pid), nix::sys::signal::Signal::SIGUSR2)
        .expect("the process exists");
    let op = eventually("the job runs in the next allocation", SOON, || {
        Some(op()).filter(|op| op["status"] == "running" && op["worker"] != before["worker"])
    });
    assert_eq!(op["lost"], 0, "{op}");
}

#[test]
fn autoscale_with_lsf_rejection_reports_the_cause() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "etl");
    let lsf = Lsf::new(&cluster, 4);
    lsf.write("refuses", "");
    let _runners = lsf.runners(&cluster, "runners", &[]);

    let id = session.submit(&json!({"queue": "etl", "shell": "true"}));
    let large = session.submit(&json!({"queue": "etl", "shell": "true", "needs": {"ram_mb": 9000}}));

    eventually("the user is told", SOON, || {
        wait_explanation(&session, id).contains("Bad queue specified").then_some(())
    });
    eventually("the size is named", SOON, || {
        wait_explanation(&session, large).contains("the largest worker has 7.9 GB").then_some(())
    });
    assert_eq!(lsf.read("submitted").lines().count(), 1);

    fs::remove_file(lsf.directory.join("refuses")).expect("the file exists");
    session.wait_status(id, "success");
}

/// A killed autoscaler may or may not have submitted workers, so its successor must query LSF.
#[test]
fn autoscale_after_repeated_crashes_respects_max_workers() {
    let cluster = Cluster::of_one();
    let session = Session::new(&cluster, "etl");
    let lsf = Lsf::new(&cluster, 2);
    session.submit_each(&vec![json!({"queue": "etl", "shell": "sleep 300"}); 20]);

    for round in 0..5 {
        let runners = lsf.runners(&cluster, &format!("runners-{round}"), &["--max", "4"]);
        eventually("it acts", SOON, || runners_logged(&cluster, round).then_some(()));
        std::thread::sleep(Duration::from_millis(40 * round));
        drop(runners);
        revoke_autoscaler_lease(&cluster, &session);
    }

    let _runners = lsf.runners(&cluster, "runners", &["--max", "4"]);
    eventually("there are as many as may be", SOON, || (lsf.entries().len() == 4).then_some(()));

    // Each round begins with a listing, so a whole round lies between the next two.
    let listings = || lsf.read("listed").lines().count();
    let listings_before = listings();
    eventually("another round has ended", SOON, || (listings() >= listings_before + 2).then_some(()));
    assert_eq!(lsf.entries().len(), 4);
}

fn runners_logged(cluster: &Cluster, round: u64) -> bool {
    let log = cluster.directory().join(format!("runners-{round}.log"));
    fs::read_to_string(log).unwrap_or_default().contains("starting workers on demand")
}

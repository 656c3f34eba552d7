//! Autoscaler tests with a real Slurm: Debian's packages, unpacked into the cache, with two simulated nodes on
//! loopback. The tests need root, because `slurmd` switches users.

use std::{
    fs::{self, File},
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use nix::{
    fcntl::{Flock, FlockArg},
    sys::signal::Signal,
};
use serde_json::{Value, json};

use crate::harness::{Cluster, Process, Session, Tier, autoscaler::wait_explanation, eventually, skip};

const SOON: Duration = Duration::from_secs(30);

/// The ports of the controller and the two nodes in `slurm.conf`.
const PORTS: std::ops::RangeInclusive<u16> = 26_817..=26_819;

pub(super) struct Slurm {
    root: PathBuf,
    run: PathBuf,
    daemons: Vec<Child>,
    /// Only one Slurm can run at a time, because the ports are fixed.
    _turn: Flock<File>,
}

impl Slurm {
    /// Starts Slurm with a configuration that `site` can modify. An error is the reason for skipping the test.
    pub(super) fn start(directory: &Path, site: fn(String) -> String) -> Result<Self, String> {
        let root = Self::find_packages()?;

        let lock = File::create(std::env::temp_dir().join("raftq-test-slurm.lock")).expect("the file is writable");
        let lock = Flock::lock(lock, FlockArg::LockExclusive).expect("it can be locked");
        if PORTS.into_iter().any(|port| std::net::TcpListener::bind(("127.0.0.1", port)).is_err()) {
            return Err(format!("one of the ports {PORTS:?} is taken"));
        }

        let mut slurm = Self { root, run: directory.join("slurm"), daemons: Vec::new(), _turn: lock };
        slurm.write_files(site);
        slurm.start_daemons();
        eventually("both nodes are idle", SOON, || {
            (slurm.output("sinfo", &["-h", "-N", "-o", "%N %t"]).matches("idle").count() >= 2).then_some(())
        });
        Ok(slurm)
    }

    /// Returns the directory of the unpacked packages, or the reason for skipping the test.
    pub(super) fn find_packages() -> Result<PathBuf, String> {
        if !nix::unistd::geteuid().is_root() {
            return Err("a Slurm of its own needs root".to_owned());
        }

        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/dev/fetch");
        let fetched =
            Command::new(script).arg("slurm").env("RAFTQ_INSTALL", "no").output().map_err(|error| error.to_string())?;
        if !fetched.status.success() {
            return Err(String::from_utf8_lossy(&fetched.stderr).trim().to_owned());
        }
        Ok(PathBuf::from(String::from_utf8_lossy(&fetched.stdout).trim()))
    }

    fn write_files(&self, site: fn(String) -> String) {
        for directory in ["state", "n1", "n2"] {
            fs::create_dir_all(self.run.join(directory)).expect("a directory");
        }
        // Slurm's plugins depend on the name under which a daemon runs.
        for program in ["munged", "slurmctld-wlm", "slurmd-wlm", "slurmstepd-wlm"] {
            let link = self.run.join(program.trim_end_matches("-wlm"));
            symlink(self.root.join("usr/sbin").join(program), link).expect("the directory is writable");
        }

        let run = self.run.display().to_string();
        let root = self.root.display().to_string();
        let host = fs::read_to_string("/proc/sys/kernel/hostname").expect("the file is readable");
        let host = host.trim().split('.').next().expect("the first part");
        let text = include_str!("slurm.conf").replace("RUN", &run).replace("ROOT", &root).replace("HOSTNAME", host);
        fs::write(self.run.join("slurm.conf"), site(text)).expect("the file is writable");

        let key = self.run.join("munge.key");
        fs::write(&key, rand::random::<[u8; 32]>().repeat(4)).expect("the file is writable");
        fs::set_permissions(key, fs::Permissions::from_mode(0o600)).expect("the test owns the file");
    }

    fn start_daemons(&mut self) {
        let file = |name: &str| self.run.join(name).display().to_string();
        let munge = [
            "--foreground".to_owned(),
            "--force".to_owned(),
            "--num-threads=1".to_owned(),
            format!("--key-file={}", file("munge.key")),
            format!("--socket={}", file("munge.sock")),
            format!("--pid-file={}", file("munge.pid")),
            format!("--log-file={}", file("munge.log")),
            format!("--seed-file={}", file("munge.seed")),
        ];
        self.daemon("munged", &munge);
        eventually("munged listens", SOON, || self.run.join("munge.sock").exists().then_some(()));
        self.daemon("slurmctld", &["-D".to_owned()]);
        let stepd = self.run.join("slurmstepd").display().to_string();
        for node in ["n1", "n2"] {
            self.daemon("slurmd", &["-D", "-N", node, "-d", &stepd].map(str::to_owned));
        }
    }

    fn daemon(&mut self, name: &str, arguments: &[String]) {
        let log =
            File::create(self.run.join(format!("{name}-{}.out", self.daemons.len()))).expect("the file is writable");
        let child = Command::new(self.run.join(name))
            .args(arguments)
            .envs(self.environment())
            .stdin(Stdio::null())
            .stdout(log.try_clone().expect("a descriptor can be duplicated"))
            .stderr(log)
            .spawn();
        self.daemons.push(child.expect("the daemon can be started"));
    }

    fn environment(&self) -> [(&'static str, String); 3] {
        let libraries =
            format!("{0}/usr/lib/x86_64-linux-gnu:{0}/usr/lib/x86_64-linux-gnu/slurm-wlm", self.root.display());
        let path = format!("{}/usr/bin:{}", self.root.display(), std::env::var("PATH").expect("it is set"));
        let configuration = self.run.join("slurm.conf").display().to_string();
        [("LD_LIBRARY_PATH", libraries), ("PATH", path), ("SLURM_CONF", configuration)]
    }

    pub(super) fn output(&self, program: &str, arguments: &[&str]) -> String {
        let program = self.root.join("usr/bin").join(program);
        let output = Command::new(program).args(arguments).envs(self.environment()).output().expect("it can be run");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Starts `raftq runners` with the environment of this Slurm installation.
    pub(super) fn runners(&self, cluster: &Cluster, variables: &[(&str, &str)], more: &[&str]) -> Process {
        let log = cluster.directory().join("workers.log").display().to_string();
        let arguments =
            [&["runners", "--via", "slurm", "--single-machine", "-q", "etl", "--every", "1s", "--log", &log], more]
                .concat();
        let environment = self.environment();
        let environment = environment.iter().map(|(name, value)| (*name, value.as_str()));
        let environment: Vec<(&str, &str)> = environment.chain(variables.iter().copied()).collect();
        Process::start_with(cluster, "runners", &environment, &arguments)
    }

    /// Returns the Slurm state of each worker, such as `PD` or `R`.
    fn states(&self) -> Vec<String> {
        self.output("squeue", &["-h", "-r", "-o", "%t"]).lines().map(|line| line.trim().to_owned()).collect()
    }
}

impl Drop for Slurm {
    fn drop(&mut self) {
        self.output("scancel", &["--full", "--signal=KILL", "--user=root"]);
        self.output("scancel", &["--user=root"]);
        let is_over = || (self.states().is_empty()).then_some(());
        crate::harness::within(std::time::Duration::from_secs(10), is_over);
        for daemon in self.daemons.iter_mut().rev() {
            // The daemon may have exited already.
            let _ = daemon.kill();
            daemon.wait().expect("a child can be waited for");
        }
    }
}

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

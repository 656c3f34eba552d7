//! A real Slurm: Debian's packages, unpacked into the cache, with two simulated nodes on
//! loopback. It needs root, because `slurmd` switches users.

use std::{
    fs::{self, File},
    os::unix::fs::{PermissionsExt, symlink},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use nix::fcntl::{Flock, FlockArg};

use super::{Cluster, Process, eventually, within};

const SOON: Duration = Duration::from_secs(30);

/// The ports of the controller and the two nodes in `slurm.conf`.
const PORTS: std::ops::RangeInclusive<u16> = 26_817..=26_819;

pub struct Slurm {
    root: PathBuf,
    run: PathBuf,
    daemons: Vec<Child>,
    /// Only one Slurm can run at a time, because the ports are fixed.
    _turn: Flock<File>,
}

impl Slurm {
    /// Starts Slurm with a configuration that `site` can modify. An error is the reason for skipping the test.
    pub fn start(directory: &Path, site: fn(String) -> String) -> Result<Self, String> {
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
    pub fn find_packages() -> Result<PathBuf, String> {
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

    pub fn output(&self, program: &str, arguments: &[&str]) -> String {
        let program = self.root.join("usr/bin").join(program);
        let output = Command::new(program).args(arguments).envs(self.environment()).output().expect("it can be run");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    /// Starts `raftq runners` with the environment of this Slurm installation.
    pub fn runners(&self, cluster: &Cluster, variables: &[(&str, &str)], more: &[&str]) -> Process {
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
    pub fn states(&self) -> Vec<String> {
        self.output("squeue", &["-h", "-r", "-o", "%t"]).lines().map(|line| line.trim().to_owned()).collect()
    }
}

impl Drop for Slurm {
    fn drop(&mut self) {
        self.output("scancel", &["--full", "--signal=KILL", "--user=root"]);
        self.output("scancel", &["--user=root"]);
        let is_over = || (self.states().is_empty()).then_some(());
        within(Duration::from_secs(10), is_over);
        for daemon in self.daemons.iter_mut().rev() {
            // The daemon may have exited already.
            let _ = daemon.kill();
            daemon.wait().expect("a child can be waited for");
        }
    }
}

//! Injects machine faults through a preloaded library (`faults.c`), which does not require root.

use std::{
    fs,
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::Command,
};

use super::{
    cluster::{Cluster, SETTLE},
    node::Node,
    session::Session,
};

pub(super) const SOURCE: &str = include_str!("faults.c");

/// A fault of a node's machine.
#[derive(Clone, Copy, Debug)]
pub enum Fault {
    /// The wall clock is ahead by this many seconds.
    ClockAhead(u64),
    /// File syncs and writes to the node's log block indefinitely.
    HungDisk,
    /// Each sync takes this many milliseconds longer.
    SlowDisk(u64),
    /// All file writes fail.
    FullDisk,
    /// The file system reports this many free bytes.
    LowSpace(u64),
    /// A power failure discards unsynced writes.
    VolatileWrites,
}

impl Fault {
    pub(super) fn file(self) -> (&'static str, u64) {
        match self {
            Self::ClockAhead(seconds) => ("jump", seconds),
            Self::HungDisk => ("hang", 0),
            Self::SlowDisk(ms) => ("slow", ms),
            Self::FullDisk => ("full", 0),
            Self::LowSpace(bytes) => ("space", bytes),
            Self::VolatileWrites => ("forget", 0),
        }
    }
}

impl Cluster {
    /// Starts three nodes with fault injection.
    pub fn with_faults() -> Self {
        Self::with_initial_faults(|_| ())
    }

    /// Like [`Self::with_faults`], but calls `prepare` to inject faults before the first start.
    pub fn with_initial_faults(prepare: impl Fn(&Node)) -> Self {
        let mut cluster = Self::builder().configure();
        cluster.enable_faults();
        cluster.nodes.iter().for_each(prepare);
        cluster.start_all();
        cluster.settle();
        cluster
    }

    /// Kills a follower and corrupts its data directory with `corrupt`. Asserts that the follower fails to restart and
    /// that the cluster remains available.
    pub fn corrupt_follower(&self, corrupt: impl FnOnce(&Path)) -> &Node {
        let session = Session::new(self, "q");
        let id = session.submit(&session.task(1));

        let node = self.followers()[0];
        node.kill();
        corrupt(&node.data_dir());

        node.start();
        assert!(!node.wait_exit(SETTLE).success(), "it started with a corrupt store");
        assert_eq!(session.status(id), "queued", "the other nodes remain available");
        node
    }

    /// Preloads the library into every node at its next start.
    pub fn enable_faults(&mut self) {
        let library = compile_library("faults", SOURCE, self.directory());
        self.nodes.iter_mut().for_each(|node| node.preload(&library));
    }
}

impl Node {
    /// Injects `fault` until [`Self::clear_fault`] is called.
    pub fn fail(&self, fault: Fault) {
        let (name, number) = fault.file();
        self.write_control_file(name, &number.to_string());
    }

    /// Overrides name resolution for this node.
    pub fn set_hosts<'n>(&self, hosts: impl IntoIterator<Item = (&'n str, Ipv4Addr)>) {
        let lines = hosts.into_iter().map(|(name, address)| format!("{name} {address}\n"));
        self.write_control_file("hosts", &lines.collect::<String>());
    }

    fn write_control_file(&self, name: &str, text: &str) {
        // Rename the file into place, so that the node never reads a partial file.
        let written = self.faults().join("written");
        let path = self.faults().join(name);
        fs::create_dir_all(self.faults()).expect("a directory can be created");
        fs::write(&written, text).expect("a file can be written");
        fs::rename(written, path).expect("a file can be renamed");
    }

    pub fn clear_fault(&self, fault: Fault) {
        fs::remove_file(self.faults().join(fault.file().0)).expect("the fault was active");
    }
}

/// Compiles C code into a library for `LD_PRELOAD`. Rust links with `cc`, so every machine that runs the tests has it.
pub fn compile_library(name: &str, code: &str, directory: &Path) -> PathBuf {
    let [source, library] = ["c", "so"].map(|extension| directory.join(name).with_extension(extension));
    fs::write(&source, code).expect("a file can be written");
    let compiled =
        Command::new("cc").args(["-shared", "-fPIC", "-O1", "-o"]).args([&library, &source]).arg("-ldl").output();
    let compiled = compiled.expect("a C compiler (cc) is installed");
    assert!(compiled.status.success(), "cannot compile {name}.c: {}", String::from_utf8_lossy(&compiled.stderr));
    library
}

#[test]
#[should_panic(expected = "cannot compile broken.c")]
fn compile_library_with_syntax_error_fails_the_test() {
    compile_library("broken", "this is not C", tempfile::tempdir().expect("a directory can be created").path());
}

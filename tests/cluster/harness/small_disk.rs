//! A real file system of a chosen size for one node: a tmpfs in a mount namespace that the test owns.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

use nix::sys::statvfs::statvfs;

use super::{
    cluster::SETTLE,
    node::Node,
    skip::{Tier, skip},
    wait::eventually,
};

const NAMESPACES: [&str; 3] = ["--user", "--map-root-user", "--mount"];

/// The data directory of a node. It outlives the node's processes, and is gone when dropped.
pub struct SmallDisk {
    /// Keeps the namespace alive until its standard input is closed.
    holder: Child,
    mount_point: PathBuf,
}

impl SmallDisk {
    /// Reports the test as skipped and returns false if this user cannot mount a file system.
    pub fn is_supported() -> bool {
        let mounting =
            Command::new("unshare").args(NAMESPACES).args(["mount", "-t", "tmpfs", "tmpfs", "/mnt"]).status();
        let is_supported = mounting.is_ok_and(|status| status.success());
        if !is_supported {
            skip(Tier::Release, "it needs user and mount namespaces");
        }
        is_supported
    }

    /// Gives a node that has never started a 1 GiB disk, on which it runs `program`.
    pub fn attach(node: &Node, program: &Path) -> Self {
        let mount_point = node.data_dir();
        fs::create_dir_all(&mount_point).expect("a directory can be created");

        let mut holder = Command::new("unshare")
            .args(NAMESPACES)
            .args(["sh", "-c", r#"mount -t tmpfs -o size=1g tmpfs "$0" && echo mounted && exec cat"#])
            .arg(&mount_point)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("unshare can be started");
        let line = BufReader::new(holder.stdout.as_mut().expect("the stream is piped")).lines().next();
        assert!(line.is_some(), "cannot mount a tmpfs");

        let disk = Self { holder, mount_point };
        disk.run(node, program);
        disk
    }

    /// Makes the node run `program` on this disk from its next start.
    pub fn run(&self, node: &Node, program: &Path) {
        node.set_shell_prelude(&format!("exec {} {} \"$@\"", self.enter().join(" "), program.display()));
    }

    pub fn free_bytes(&self) -> u64 {
        let stat = statvfs(&self.path()).expect("it is mounted");
        stat.blocks_free() * stat.fragment_size()
    }

    /// Resizes the disk, so that `bytes` are free.
    pub fn set_free(&self, bytes: u64) {
        // The kernel rejects the size if a write has exceeded it in the meantime.
        eventually("the disk is resized", SETTLE, || {
            let stat = statvfs(&self.path()).expect("it is mounted");
            let size = (stat.blocks() - stat.blocks_free()) * stat.fragment_size() + bytes;
            let [nsenter, arguments @ ..] = self.enter();
            let mut remount = Command::new(nsenter);
            remount.args(arguments).args(["mount", "--options-mode", "ignore", "-o", &format!("remount,size={size}")]);
            remount.arg(&self.mount_point).status().expect("nsenter can be started").success().then_some(())
        });
    }

    /// The data directory, as seen from outside the namespace.
    pub fn path(&self) -> PathBuf {
        format!("/proc/{}/root{}", self.holder.id(), self.mount_point.display()).into()
    }

    fn enter(&self) -> [String; 5] {
        let target = format!("--target={}", self.holder.id());
        ["nsenter", &target, "--user", "--mount", "--preserve-credentials"].map(str::to_owned)
    }
}

impl Drop for SmallDisk {
    fn drop(&mut self) {
        // Waiting closes the standard input first.
        self.holder.wait().expect("a child can be waited for");
    }
}

/// Returns the size of the table files below a directory.
pub fn table_bytes(directory: &Path) -> u64 {
    let mut bytes = 0;
    for path in fs::read_dir(directory)
        .expect("the directory is readable")
        .map(|entry| entry.expect("the directory entry is readable").path())
    {
        if path.is_dir() {
            bytes += table_bytes(&path);
        } else if path.extension().is_some_and(|extension| extension == "sst") {
            // A compaction can remove the file at any time.
            bytes += fs::metadata(&path).map_or(0, |file| file.len());
        }
    }
    bytes
}

/// Returns the size of the table files that hold idempotency keys and their responses, or `None` if a compaction
/// interferes with reading the stores below `state`.
pub fn response_table_bytes(state: &Path) -> Option<u64> {
    let mut options = rocksdb::Options::default();
    options.set_compression_type(rocksdb::DBCompressionType::None);

    let mut bytes = 0;
    let paths = fs::read_dir(state)
        .expect("the directory is readable")
        .map(|entry| entry.expect("the directory entry is readable").path());
    for path in paths.filter(|path| path.is_dir()) {
        let store =
            rocksdb::DB::open_cf_with_opts_for_read_only(&options, path, [("keys", options.clone())], false).ok()?;
        bytes += store.property_int_value_cf(store.cf_handle("keys")?, "rocksdb.total-sst-files-size").ok()??;
    }
    Some(bytes)
}

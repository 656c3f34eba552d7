//! Verifies that this version starts from data directories that a release could not restart from after a valid request.
//!
//! Each `tests/fixtures/stopped/CONTENTS.next-id-NUMBER.tar.gz.gz` contains a single node's data. The next job must get
//! the ID NUMBER, which shows that no job was lost. The data is very repetitive, so compressing twice makes the files
//! much smaller.

use std::{fs, path::Path, process::Command};

use crate::harness::{Cluster, Process, Session};

/// The member address in the stored data.
const HOST: &str = "127.0.0.142";

#[test]
fn start_with_data_that_crashed_a_release_succeeds() {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/fixtures/stopped");
    let archives: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap()).collect();
    assert!(!archives.is_empty());
    let cluster = Cluster::builder().nodes(1).on_host(HOST).configure();
    let node = cluster.node(1);
    for archive in archives {
        fs::create_dir_all(node.data_dir()).expect("a directory can be created");
        let mut unpack = Command::new("sh");
        unpack.arg("-c").arg("gzip -dc \"$1\" | tar -xz --strip-components=1 -C \"$2\"").arg("sh");
        let unpacked = unpack.arg(archive.path()).arg(node.data_dir()).status();
        assert!(unpacked.expect("a shell is there").success(), "{} does not unpack", archive.path().display());

        node.start();
        cluster.settle();
        let session = Session::new(&cluster, "later");
        let next = session.submit(&session.task(1));
        let name = archive.file_name().to_string_lossy().into_owned();
        assert_eq!(name.split('.').nth(1), Some(&*format!("next-id-{next}")), "{name}");
        let (code, stdout) = Process::output(&cluster, &["cluster", "verify"]);
        assert_eq!(code, Some(0), "{stdout}");
        node.kill();
        node.wipe();
    }
}

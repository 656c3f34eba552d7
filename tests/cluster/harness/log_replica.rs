//! Applies a recorded log up to a chosen entry with any version of raftq, and reads the resulting rows.
//!
//! The node that recorded the log would elect itself and append entries with the current time. The replica therefore takes
//! an ID that is not a member, so it applies the committed entries and nothing else.

use std::{
    fs::{self, File},
    path::{Path, PathBuf},
    process::Command,
    thread,
};

use bytes::{Buf, Bytes};
use raftq_raft::storage::{DiskIdentity, Frame, Journal, MetadataKey};
use raftq_types::codec::{self, Format};
use serde_json::Value;

use super::{
    client::{Call, Client},
    cluster::{Cluster, SETTLE},
    node::Node,
    rows::{StoredRows, assert_same_rows},
    wait::eventually,
};

const RECORDER: u64 = 1;
const OUTSIDER: u64 = 2;
/// The recorder's term increases with each restart, and no recording has this many.
const TERMS_MAX: u64 = 200;
/// These numbers belong to the stored formats of the journal and of a backup, so they cannot change.
const IDENTITY_KEY: MetadataKey = MetadataKey(0);
const COMMITTED_KEY: MetadataKey = MetadataKey(3);
const FAMILIES: [&str; 8] = ["live", "ended", "archived", "jobs", "index", "keys", "settings", "meta"];

/// A running node that has applied a log.
pub struct LogReplica(Cluster);

impl LogReplica {
    /// Applies the first `percent` of a log's entries with `program`, or with the binary under test if `program` is `None`.
    pub fn replay(archive: &Path, percent: u64, program: Option<&Path>) -> Self {
        let mut cluster = Cluster::builder().nodes(0).configure();
        cluster.configure_new_node(OUTSIDER);
        let node = cluster.node(OUTSIDER);
        unpack_log(archive, node);
        let index = adopt_log(node, percent);

        node.set_program(program);
        node.start_with(&[]);
        wait_for_startup(node);
        eventually("the log is replayed", SETTLE, || (cluster.status(node)["applied"] == index).then_some(()));
        Self(cluster)
    }

    /// Asserts that a release and the binary under test write the same rows, and returns the replica of the latter.
    pub fn replay_and_compare(archive: &Path, percent: u64, released_program: &Path) -> Self {
        let [released, current] = thread::scope(|scope| {
            [Some(released_program), None]
                .map(|program| scope.spawn(move || Self::replay(archive, percent, program)))
                .map(|replay| replay.join().expect("the log is replayed"))
        });

        assert_same_rows(&format!("{percent}% of {}", archive.display()), &released.rows(), &current.rows());
        current
    }

    pub fn status(&self) -> Value {
        self.0.status(self.0.node(OUTSIDER))
    }

    pub fn rows(&self) -> StoredRows {
        let agent: ureq::Agent = ureq::Agent::config_builder().proxy(None).timeout_global(Some(SETTLE)).build().into();
        let url = format!("http://{}/v1/cluster/backup", self.0.node(OUTSIDER).api);
        let response = agent.get(url).header("raftq-consistency", "local").call();
        let mut backup = response.expect("the node sends a backup").into_body();
        parse_backup(backup.with_config().read_to_vec().expect("the backup is complete").into())
    }
}

/// Returns the path of a file that `scripts/dev/record-logs` has written.
pub fn recorded_log(level: u32, extension: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("tests/fixtures/logs/level-{level:02}.{extension}"))
}

/// Gives a new node a recorded log, which the node applies from the first entry when it starts.
pub fn unpack_log(archive: &Path, node: &Node) {
    fs::create_dir_all(node.data_dir()).expect("the data directory can be created");
    let unpacked = Command::new("tar").arg("-xzf").arg(archive).arg("-C").arg(node.data_dir()).status();
    assert!(unpacked.expect("tar is installed").success(), "cannot unpack {}", archive.display());

    // A node rejects a log without a state store, unless this marker says that its first start was interrupted.
    File::create(node.data_dir().join("CREATING")).expect("the marker can be created");
}

/// A node responds only after it has applied its committed entries, which takes much longer than an ordinary start.
pub fn wait_for_startup(node: &Node) {
    eventually("the node has applied its log", SETTLE * 4, || {
        assert_eq!(node.exited(), None, "the node exited during the replay");
        Client::new(vec![]).once(&node.api, &Call::get("/readyz")).ok()
    });
}

/// Assigns the unpacked log to the node, and marks its first `percent` as committed. Returns the commit index.
fn adopt_log(node: &Node, percent: u64) -> u64 {
    let journal = Journal::open(&node.data_dir().join("log")).expect("the log is valid");
    let mut last_index = 0;
    let mut visit = |index, _: &[u8]| {
        last_index = index;
        true
    };
    journal.read(0, u64::MAX, &mut visit).expect("the log is readable");

    // The journal stores the last committed entry of each leader.
    let index = last_index * percent / 100;
    let commits: Vec<_> = (0..TERMS_MAX).map(|term| (term, RECORDER, index)).collect();
    let identity = journal.metadata(IDENTITY_KEY).expect("the log has an identity");
    let identity: DiskIdentity = codec::decode(Format::META, &identity).expect("the identity is valid");

    let mut frame = Frame::default();
    frame.set_metadata(COMMITTED_KEY, &codec::encode(Format::META, &commits));
    frame.set_metadata(IDENTITY_KEY, &codec::encode(Format::META, &DiskIdentity { node: node.id, ..identity }));
    journal.write(frame).expect("the log is writable");
    index
}

/// `src/raft/src/snapshot/file.rs` defines the format.
fn parse_backup(mut backup: Bytes) -> StoredRows {
    assert_eq!(backup.split_to(8), "RAFTQSNP");
    let frames = std::iter::repeat_with(|| {
        let length = backup.get_u32_le() as usize;
        let _checksum = backup.get_u32_le();
        backup.split_to(length)
    });

    let mut rows = StoredRows::new();
    // The header precedes the rows, and an empty frame follows them.
    for mut frame in frames.skip(1).take_while(|frame| !frame.is_empty()) {
        while frame.has_remaining() {
            let family = FAMILIES[usize::from(frame.get_u8())];
            let key_length = frame.get_u32_le() as usize;
            let value_length = frame.get_u32_le() as usize;
            rows.insert((family, frame.split_to(key_length)), frame.split_to(value_length));
        }
    }
    rows
}

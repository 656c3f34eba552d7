//! Nodes that run twice, and nodes that were moved.

use std::{fs, path::Path};

use super::*;
use crate::storage::{DataDir, DiskId};

/// Copies a data directory, as a clone of the machine does.
fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).expect("the directory exists") {
        let entry = entry.unwrap();
        let from = entry.path();
        let to = to.join(entry.file_name());
        if from.is_dir() {
            copy(&from, &to);
        } else {
            fs::copy(from, to).unwrap();
        }
    }
}

impl TestCluster {
    /// Starts a node with custom options on the given listener.
    async fn start_at(&mut self, listener: TcpListener, options: NodeOptions) -> Node {
        let node = Node::open(options).await.unwrap();
        node.serve_peers(listener);
        node.start_cluster_discovery(false);
        self.nodes.push(Some(node.clone()));
        node
    }

    async fn start_again(&mut self, id: u64) -> Node {
        let options = self.options(id);
        let listener = TcpListener::bind(&options.peer).await.expect("the port is free again");
        self.start_at(listener, options).await
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cloned_node_yields_to_reachable_original() {
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    // Bootstrapping needs only a majority, and a copy of a node that has not joined yet would never contact the others.
    cluster.wait_for_convergence().await;
    for id in 1..=3 {
        cluster.halt(id).await;
    }
    let data_dir = cluster.directory.path().join("copy");
    copy(&cluster.directory(3), &data_dir);
    // The copy is configured with the original's addresses, but listens elsewhere.
    let options = NodeOptions { data_dir, ..cluster.options(3) };
    let copy = cluster.start_at(new_listener().await.0, options).await;
    cluster.start_again(1).await;
    let leader = cluster.leader().await;
    let job = submitted_id(&leader.propose(submit(10), test_deadline()).await.unwrap());
    drop(leader);

    let own = cluster.start_again(3).await;
    wait_until("the copy stops", async || copy.watch_fatal_error().borrow().is_some()).await;
    let reason = copy.watch_fatal_error().borrow().clone().expect("checked above");
    assert!(matches!(&reason, FatalError::Cloned { node: 3, at, .. } if *at == own.peer_address()), "{reason}");
    let at = cluster
        .nodes
        .iter()
        .position(|node| node.as_ref().is_some_and(|node| node.watch_fatal_error().borrow().is_some()));
    cluster.nodes.remove(at.expect("the node is running"));
    copy.halt().await;

    let leader = cluster.leader().await;
    let view = leader.view(Consistency::Linearizable, 0, test_deadline()).await.unwrap();
    assert!(view.with_state(|guard| live_jobs(guard.rows())).contains(&job), "what the copy acknowledged is there");
    assert_eq!(*own.watch_fatal_error().borrow(), None);
    drop((view, leader, own));
    cluster.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn moved_node_is_followed_and_its_address_recorded() {
    let mut cluster = TestCluster::bootstrapped(3, RaftOptions::for_tests()).await;
    cluster.running().for_each(|node| node.start_cluster_discovery(false));

    // Move the leader itself, so that it is unreachable at its old address.
    let moved = cluster.leader().await.id();
    cluster.halt(moved).await;
    let (listener, peer) = new_listener().await;
    let options = NodeOptions { peer: peer.clone(), api: "new".to_owned(), ..cluster.options(moved) };
    cluster.start_at(listener, options).await;

    wait_until("all nodes know the new address", async || {
        cluster
            .running()
            .all(|node| node.member(moved).is_some_and(|member| member.peer == peer && member.api == "new"))
    })
    .await;

    cluster.wait_for_convergence().await;
    cluster.shutdown().await;
}

/// The service ran once on the machine that the image was taken from. With a shared disk ID, the nodes would be
/// indistinguishable, and a recreated node would not be detected as wiped.
#[test]
fn nodes_from_one_image_get_distinct_disk_ids() {
    let directory = TempDir::new().unwrap();
    let path_of = |name: &str| directory.path().join(name);
    let open = |path: &Path, node| {
        let stores = DataDir::new(path).open(node, rows::FAMILIES, replica::AppliedPosition::stored_index).unwrap();
        stores.identity.disk
    };

    let image = path_of("image");
    let mut disks: Vec<DiskId> = vec![open(&image, 1)];
    for (name, node) in [("a", 1), ("b", 2), ("c", 3), ("made anew", 3)] {
        copy(&image, &path_of(name));
        disks.push(open(&path_of(name), node));
    }

    let distinct: BTreeSet<_> = disks.iter().copied().collect();
    assert_eq!(distinct.len(), disks.len(), "{disks:?}");
}

/// This happens with the packaged configuration file, which specifies 127.0.0.1.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_cannot_reach_leader_is_not_added() {
    let mut cluster = TestCluster::bootstrapped(1, RaftOptions::for_tests()).await;

    cluster.halt(1).await;
    let (gone, nowhere) = new_listener().await;
    drop(gone);
    let options = NodeOptions { peer: nowhere.clone(), ..cluster.options(1) };
    let leader = Node::open(options).await.unwrap();
    cluster.nodes.push(Some(leader));

    let leader = cluster.leader().await;
    let new = cluster.join(2).await;

    let refused = leader.add_member(None, &new.peer_address()).await.expect_err("it would be alone");

    assert!(matches!(&refused, MembershipError::LeaderUnreachable { own, .. } if *own == nowhere), "{refused}");
    assert_eq!(new.cluster(), None, "nothing was changed");

    drop((leader, new));
    cluster.shutdown().await;
}

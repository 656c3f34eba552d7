//! Runs openraft's own conformance tests on the log store and the state machine.

use std::sync::Arc;

use openraft::{
    StorageError,
    testing::log::{StoreBuilder, Suite},
};
use raftq_common::sync::Mutex;
use tempfile::TempDir;

use crate::{
    FeatureLevel,
    fatal::FatalErrorSlot,
    log::store::{LogStore, LogWriter},
    snapshot::{SnapshotManager, state_machine::StateMachine},
    state::{
        apply::{Applier, ApplyThread},
        panic_recovery::RecoveryPolicy,
        replica::{AppliedPosition, Replica},
        rows,
    },
    storage::DataDir,
    types::TypeConfig,
};

struct TestStoreBuilder;

/// Joins the threads and then removes the directory when dropped.
struct TestStoreGuard {
    threads: Option<(LogWriter, ApplyThread)>,
    _directory: TempDir,
}

impl Drop for TestStoreGuard {
    fn drop(&mut self) {
        let (log, apply) = self.threads.take().expect("dropped once");
        // The suite drops this on its runtime, where blocking is not allowed.
        std::thread::spawn(move || {
            apply.join();
            log.join();
        })
        .join()
        .expect("threads end");
    }
}

impl StoreBuilder<TypeConfig, LogStore, StateMachine, TestStoreGuard> for TestStoreBuilder {
    async fn build(&self) -> Result<(TestStoreGuard, LogStore, StateMachine), StorageError<TypeConfig>> {
        let directory = TempDir::new().unwrap();
        let data = DataDir::new(directory.path());
        let stores = data.open(1, rows::FAMILIES, AppliedPosition::stored_index).expect("stores open");
        let stop = FatalErrorSlot::new();
        let (log, writer) = LogStore::open(stores.log, None, stop.clone()).expect("log opens");
        let replica = Arc::new(Replica::load(stores.state, FeatureLevel::NEWEST, stop.clone()).expect("state loads"));
        let (applier, apply) =
            Applier::start(Arc::clone(&replica), Some(log.clone()), 1, RecoveryPolicy::default(), stop)
                .expect("apply thread starts");
        let identity = Arc::new(Mutex::new(stores.identity));
        let snapshots =
            Arc::new(SnapshotManager::new(data, identity, Arc::clone(&replica), applier.clone(), stores.generation));
        let machine = StateMachine::new(replica, applier, snapshots, log.clone());
        Ok((TestStoreGuard { threads: Some((writer, apply)), _directory: directory }, log, machine))
    }
}

#[test]
fn stores_pass_openrafts_suite() {
    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    runtime.block_on(async { Suite::test_all(TestStoreBuilder).await }).expect("the suite passes");
}

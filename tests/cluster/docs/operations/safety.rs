//! Tests of automatic backups.

use std::{fs, path::PathBuf};

use serde_json::Value;

use crate::harness::{
    Cluster, Process,
    docs::{
        operations::commands,
        site::Site,
        traffic::{Traffic, once},
    },
    tokens::create_admin_token,
};

/// Returns the only backup. Retention deletes all but the newest backup of each hour.
fn backup(site: &Site) -> PathBuf {
    let files = fs::read_dir(site.backups())
        .expect("the directory is readable")
        .map(|entry| entry.expect("the directory entry is readable").path());
    let found: Vec<_> = files.collect();
    let [backup] = &found[..] else { panic!("{found:?}") };
    backup.clone()
}

#[test]
fn backup_timer_works_with_required_tokens() {
    let [enable, first, token, keep] = commands("Automatic backups");
    let mut site = Site::new(Cluster::start());
    let traffic = Traffic::start(&site.cluster);
    let ops = create_admin_token(&site.cluster, site.cluster.node(1));
    traffic.wait_for_progress();
    let before = traffic.acknowledged();
    site.run(1, &enable);
    let created = backup(&site);
    let (code, holds) = Process::output(&site.cluster, &["--json", "cluster", "verify", created.to_str().unwrap()]);
    assert_eq!(code, Some(0), "{holds}");
    let holds: Value = serde_json::from_str(&holds).unwrap();
    assert!(holds["last_job"].as_u64() >= before.last().copied(), "{holds}");
    traffic.finish(&site.cluster).assert_consistent(&[], once);

    site.export("RAFTQ_TOKEN_FILE", &ops);
    site.run(1, "raftq auth require --same-user");
    fs::remove_file(created).expect("it can be removed");
    site.run(1, &first);
    backup(&site);
    // These commands are for a machine without a node.
    site.run(1, &token);
    site.run(1, &keep);
}

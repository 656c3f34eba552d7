//! Creates API tokens, and runs the CLI with them.

use std::{
    fs,
    path::{Path, PathBuf},
};

use super::{
    cluster::{Cluster, SETTLE},
    node::Node,
    process::Process,
    wait::eventually,
};

/// Creates the first token through the admin socket in the node's data directory.
pub fn create_admin_token(cluster: &Cluster, node: &Node) -> PathBuf {
    let socket = format!("unix:{}", node.data_dir().join("admin.sock").display());
    let create = ["--server", &socket, "token", "create", "ops", "--role", "admin"];
    eventually("tokens can be used", SETTLE, || {
        let made = Process::output(cluster, &create);
        (made.0 == Some(0)).then(|| save_token(cluster, "ops", made))
    })
}

/// Checks that a token was created, and saves it in the file `name`.
pub fn save_token(cluster: &Cluster, name: &str, made: (Option<i32>, String)) -> PathBuf {
    let (code, token) = made;
    assert_eq!(code, Some(0), "{name}: {token}");
    let file = cluster.directory().join(name);
    fs::write(&file, token).expect("the file is writable");
    file
}

/// Runs a command that authenticates with the token in the file `token`.
pub fn with_token(cluster: &Cluster, token: &Path, arguments: &[&str]) -> (Option<i32>, String) {
    Process::output_with(cluster, &[("RAFTQ_TOKEN_FILE", token.to_str().expect("the path is UTF-8"))], arguments)
}

//! Checks that the workers can reach the cluster from other machines, and that they alone run the jobs.

use raftq_api::endpoints::ShowPool;
use raftq_client::ClientError;
use raftq_common::net::Authority;
use raftq_server::config::Address;
use raftq_types::error_code::ErrorCode;

use crate::{context::CliContext, error::CliError};

const SINGLE_MACHINE_HINT: &str = "If all workers run on this machine, add --single-machine";

/// Returns the servers without those that mean the worker's own machine. Names are not resolved, because a machine's own
/// name often has a loopback address there and nowhere else.
pub fn reachable_servers(servers: &str) -> Result<String, CliError> {
    let reachable: Vec<&str> = servers.split(',').filter(|server| !is_local(server)).collect();
    if reachable.is_empty() {
        return Err(CliError::usage(format!(
            "cannot start workers: other machines cannot reach the cluster at {servers}; create a cluster with `raftq \
             cluster init --host $(hostname) --dir DIR`, or name a reachable node in --server. {SINGLE_MACHINE_HINT}"
        )));
    }
    Ok(reachable.join(","))
}

/// Rejects a pool that would take the jobs before any worker has started, and run them on the leader's machine.
pub async fn check_pool(context: &CliContext, queues: &[String]) -> Result<(), CliError> {
    let pool = match context.client.endpoint(ShowPool).send().await {
        // This token belongs to a user who neither configured the pool nor can change it.
        Err(ClientError::Refused(error)) if error.code == ErrorCode::Forbidden => return Ok(()),
        pool => pool?,
    };

    let is_served = |queue: &&String| pool.active && pool.size > 0 && pool.queues.iter().any(|name| **name == ***queue);
    let Some(queue) = queues.iter().find(is_served) else { return Ok(()) };
    Err(CliError::usage(format!(
        "cannot start workers: the built-in pool would run jobs of queue '{queue}' on the leader's machine; run `raftq \
         pool deactivate`, or choose another --queue. {SINGLE_MACHINE_HINT}"
    )))
}

fn is_local(server: &str) -> bool {
    let address = Authority::parse(server).filter(|authority| !authority.is_socket());
    let address = address.and_then(|authority| authority.as_str().parse::<Address>().ok());
    address.is_none_or(|address| address.is_loopback() || matches!(address.host(), "0.0.0.0" | "[::]"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reachable_servers_omit_local_addresses() {
        let local = "http://127.0.0.2:1,http://localhost:1,http://[::1]:1,http://0.0.0.0:1,http://unix:/run/admin.sock";
        assert!(reachable_servers(local).is_err());

        let servers = reachable_servers(&format!("http://login:1,{local},http://10.0.0.1:1"));
        assert_eq!(servers.ok().as_deref(), Some("http://login:1,http://10.0.0.1:1"));
    }
}

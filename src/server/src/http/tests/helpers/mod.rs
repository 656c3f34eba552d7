//! Assertions and shortcuts that several test files share.

mod assertions;
mod job_credentials;
mod jobs;
mod secured_cluster;
mod streams;

pub use assertions::{ExpectJson, assert_contains, assert_lacks};
pub use jobs::{final_failure, success};
pub use secured_cluster::{SecuredCluster, bearer, token_request};
pub use streams::{connect_as_remote_client, event_types, read_response, read_to_close};

//! The operations that concern the cluster itself: its tokens, its members and its nodes. `table.rs` has the others.

use super::{bodies, endpoints, join_bodies, queries};
use crate as api;
#[cfg(test)]
use crate::openapi::operation::{Components, Operation};

endpoints! {
    under "/v1":

    "access" {
        /// Returns the authentication mode and the request's user.
        ///
        /// Administrators also see the requests that were denied or would be denied.
        ShowAuth = Get "/auth", AnyToken => api::AuthResponse;

        /// Sets whether tokens are required.
        ///
        /// Only an administrator can require tokens.
        SetAuth = Put "/auth", AdministerAll, body: api::AuthRequest => api::AuthModeResponse;

        /// Lists tokens.
        ListTokens = Get "/tokens", AdministerAll => bodies::TokenList;

        /// Creates a token.
        ///
        /// The client generates the token and sends only the digest of the secret.
        CreateToken = Post "/tokens", AdministerAll, body: api::TokenRequest => api::TokenIdResponse;

        /// Changes a token's permissions.
        ///
        /// Absent fields, the secret and the user remain unchanged.
        EditToken(String) = Patch "/tokens/{id}", AdministerAll, body: api::EditTokenRequest => api::TokenIdResponse;

        /// Deletes an expired or revoked token.
        DeleteToken(String) = Delete "/tokens/{id}", AdministerAll,
            optional_body: api::Nothing => api::DeleteTokenResponse;

        /// Gives a token a new secret.
        ///
        /// The secret has its own ID, but the token's jobs and schedules continue, and changes apply to all of its secrets.
        RenewToken(String) = Post "/tokens/{id}/renew", AdministerAll, body: api::RenewRequest => api::TokenIdResponse;

        /// Revokes a token, now or at a later time.
        ///
        /// Revoking a secret that was renewed ends only that secret.
        RevokeToken(String) = Post "/tokens/{id}/revoke", AdministerAll,
            optional_body: api::RevokeRequest => api::RevokeResponse;

        /// Stores a token in a browser cookie.
        #[openapi(never_redirects(), response_header("set-cookie", "The token, for a browser."))]
        LogIn = Post "/session", Public, body: api::LoginRequest => api::LoginResponse;

        /// Removes the cookie.
        #[openapi(never_redirects(), response_header("set-cookie", "Expires the cookie."))]
        LogOut = Delete "/session", Public, optional_body: api::Nothing => api::LogoutResponse;
    }

    "cluster" {
        /// Returns the responding node's view of the cluster.
        ShowCluster = Get "/cluster", AnyToken => api::ClusterStatus;

        /// Initializes the cluster from its initial members.
        InitCluster = Post "/cluster/init", AdministerAll,
            optional_body: api::InitCluster => api::InitClusterResponse;

        /// Adds a node, or updates a member's address.
        ///
        /// The node can replace another member.
        AddMember = Post "/cluster/members", AdministerAll, body: api::AddMember => api::AddMemberResponse;

        /// Removes a member.
        ///
        /// The request is rejected if too few of the remaining voters respond. Output that only this member has is
        /// first copied to other members. If the copy outlasts the request, the response is `timeout` with `output_mb`,
        /// and a retry continues the copy.
        RemoveMember(u64) = Delete "/cluster/members/{id}", AdministerAll => api::RemoveMemberResponse;

        /// Promotes a learner to a voter.
        PromoteMember(u64) = Post "/cluster/members/{id}/promote", AdministerAll => api::PromoteMemberResponse;

        /// Creates a join token.
        ///
        /// The nodes must hold the CA keys. The token is listed and revoked like any other.
        CreateJoinToken = Post "/cluster/join-tokens", AdministerAll,
            body: join_bodies::NewJoinToken => join_bodies::JoinTarget;

        /// Reserves a node ID and returns the CA keys.
        ///
        /// Requires a join token for nodes.
        EnrollNode = Post "/cluster/join/keys", AnyToken => join_bodies::NodeEnrollment;

        /// Makes an enrolled node a voter.
        ///
        /// Requires a join token for nodes. A retry continues where the previous request stopped.
        JoinNode = Post "/cluster/join/node", AnyToken, body: join_bodies::JoiningNode => join_bodies::JoinedNode;

        /// Creates the token of a worker.
        ///
        /// Requires a join token for workers.
        JoinWorker = Post "/cluster/join/worker", AnyToken,
            body: join_bodies::JoiningWorker => join_bodies::ClusterTrust;

        /// Creates the successor of a joined worker's token.
        ///
        /// Requires that worker's token, which stays valid until its successor is renewed.
        RenewWorkerToken = Post "/cluster/join/renew", AnyToken,
            body: join_bodies::TokenRenewal => api::TokenIdResponse;

        /// Returns the CA certificates and the members' addresses.
        ///
        /// Fails with `conflict` unless the nodes hold the CA keys.
        ShowCa = Get "/cluster/ca", AnyToken => join_bodies::ClusterTrust;

        /// Gives the keys of an offline CA to the nodes, which then renew their own certificates.
        AdoptCa = Put "/cluster/ca", AdministerAll, body: join_bodies::CaAdoption => join_bodies::CaProgress;

        /// Takes the next step of a rotation of the CAs, if every member has completed the previous step.
        RotateCa = Post "/cluster/ca/rotate", AdministerAll, body: join_bodies::CaRotation => join_bodies::CaProgress;

        /// Transfers leadership to another node.
        Transfer = Post "/cluster/transfer", AdministerAll, optional_body: api::Transfer => api::TransferResponse;

        /// Flushes the responding node's state to disk.
        Snapshot = Post "/cluster/snapshot", AdministerAll => api::SnapshotResponse;

        /// Downloads a backup of the cluster.
        ///
        /// The backup contains every write that was acknowledged before the request. `raftq cluster verify` checks the
        /// file.
        #[openapi(status(200, "The file."))]
        Backup = Get "/cluster/backup", BackUp,
            query: queries::BackupQuery => bodies::OctetStream;

        /// Records that a backup was stored successfully.
        ///
        /// The responding node reports the time as the metric `raftq_last_backup_seconds`. `raftq cluster backup` sends
        /// this request after verifying the file.
        #[openapi(never_redirects())]
        ConfirmBackup = Post "/cluster/backup/confirm", BackUp => api::ConfirmBackupResponse;

        /// Forms a new cluster from a backup.
        ///
        /// All founding members must respond and be pristine, or the node must be the only member of a cluster that has
        /// no schedules and has never had a job.
        #[openapi(shared_headers(&[]))]
        Restore = Post "/cluster/restore", AdministerAll,
            query: queries::RestoreQuery, body: bodies::OctetStream => api::RestoreResponse;

        /// Makes the receiving node the only member of a new cluster, after the loss of a majority.
        ///
        /// Acknowledged writes that did not reach this node are lost. All queues are paused. Fails with `conflict` if
        /// the cluster has a leader or a running majority, or if another node has newer data; `newer_node` is then that
        /// node's address.
        #[openapi(never_redirects())]
        Recover = Post "/cluster/recover", AdministerAll,
            optional_body: bodies::RecoverRequest => api::RecoverResponse;
    }

    "node" {
        /// Skips time on a node that was started for tests.
        ///
        /// The response follows once everything that became due has happened. Workers keep their leases and
        /// registrations. Any other node responds with `conflict` and the cause `no_test_clock`.
        AdvanceClock = Post "/test/clock", AdministerAll,
            body: bodies::AdvanceClockRequest => bodies::AdvanceClockResponse;

        /// Reports whether the jobs of a node that was started for tests are all finished or waiting.
        ///
        /// Any other node responds with `conflict` and the cause `no_test_clock`.
        ShowIdle = Get "/test/idle", AdministerAll => bodies::IdleResponse;

        /// Parses durations, numbers and cron expressions as the CLI does.
        ParseValues = Get "/parse", AnyToken, query: super::ParseQuery => super::ParseResponse;

        /// Shows this document.
        ShowContract = Get "/openapi.json", Public => serde_json::Value;
    }

    under "":

    "node" {
        /// Reports that the process is alive.
        IsAlive = Get "/healthz", Public => api::LivenessResponse;

        /// Reports whether the node can serve requests.
        #[openapi(status(200, "The node is ready."), status(503, "The node is not ready."))]
        IsReady = Get "/readyz", Public => api::ReadinessResponse;

        /// Returns metrics for Prometheus.
        ShowMetrics = Get "/metrics", ReadCluster => bodies::TextBody;

        /// Serves the web UI.
        #[openapi(media_types(&["text/html"]))]
        ShowPage = Get "/", Public => bodies::TextBody;

        /// Serves a file of the web UI.
        #[openapi(media_types(&["text/javascript", "text/css", "image/svg+xml"]))]
        #[openapi(empty_status(304, "The copy with the given etag is current."))]
        ShowPageFile(String) = Get "/ui/{file}", Public => bodies::TextBody;
    }
}

//! Users with tokens.

use std::sync::Arc;

use raftq_types::{
    access::{AuthMode, Role, Roles, grant::Grant},
    applied::CommandResponse,
    command::{Command, CommandRequest, NewToken, TokenChange},
    ids::JobId,
    job::Spec,
};

use crate::harness::{generate::StateView, replica::Replica};

/// A token and its user.
pub struct Client {
    pub id: Arc<str>,
    user: &'static str,
}

pub fn with_tokens() -> Replica {
    let mut replica = Replica::new();
    Client::new(&mut replica, "ops", Role::Admin, "*");
    replica.accept(Command::AuthMode(AuthMode::RequireApart));
    replica
}

impl Client {
    /// Creates a token for a user whose name has three letters.
    pub fn new(replica: &mut Replica, user: &'static str, role: Role, queue: &str) -> Self {
        let token = NewToken {
            name: user.into(),
            user: user.into(),
            roles: Roles::from_roles([role]),
            queues: if queue == "*" { Vec::new() } else { vec![queue.into()] },
            speaks_for_others: false,
            run_as: None,
            digest: [user.as_bytes()[0]; 32],
            expires_at: None,
        };
        let id: Arc<str> = format!("token{user}").into();
        replica.accept(Command::Token(TokenChange::Create { id: id.clone(), token: Box::new(token) }));
        Self { id, user }
    }

    /// Sends a command as a node does, which stores the token's grant in new jobs.
    pub fn run(&self, replica: &mut Replica, mut command: Command) -> CommandResponse {
        if let Command::Submit { jobs, .. } = &mut command
            && replica.state.rules().jobs_store_grants
        {
            let grant = Arc::new(Grant::of_token(&self.id, &replica.state.access().tokens[&self.id]));
            for spec in jobs.iter_mut().flatten() {
                Arc::make_mut(spec).grant = Some(grant.clone());
            }
        }

        let command = Command::As(self.id.clone(), Box::new(command));
        replica.send(CommandRequest { principal: self.user.into(), key: None, command })
    }

    pub fn submit(&self, replica: &mut Replica, spec: Spec) {
        let spec = Spec { submitted_by: Some(self.user.into()), ..spec };
        self.run(replica, Command::Submit { jobs: vec![Ok(Arc::new(spec))], atomic: false });
    }
}

pub fn two_users(bobs_role: Role, bobs_queue: &str) -> (Replica, Client, Client) {
    let mut replica = with_tokens();
    let ann = Client::new(&mut replica, "ann", Role::Submit, "default");
    let bob = Client::new(&mut replica, "bob", bobs_role, bobs_queue);
    (replica, ann, bob)
}

pub fn submit(replica: &mut Replica, user: &Client, spec: Spec) -> JobId {
    user.submit(replica, spec);
    replica.last_job()
}

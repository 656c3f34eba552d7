//! Several users submit, change and rerun jobs and schedules at random, while their tokens change. `RAFTQ_SEED` selects
//! another story.
//!
//! Two things must hold for each job: it has no queue that one of its authors lacked, and it has every queue of its
//! submission that its token has now, whatever has become of that token's secrets.

use std::collections::BTreeSet;

use raftq_common::token::Secret;
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use super::*;

const STEPS: usize = 400;
const QUEUES: [&str; 3] = ["a", "b", "c"];
const USERS: [&str; 2] = ["ann", "bob"];
const SCHEDULES: [&str; 2] = ["first", "second"];

type Queues = BTreeSet<&'static str>;

struct KnownToken {
    user: &'static str,
    role: &'static str,
    queues: Queues,
    /// The newest is last.
    secrets: Vec<Secret>,
    state: TokenState,
}

#[derive(Clone, Copy, PartialEq)]
enum TokenState {
    Valid,
    Expired,
    Revoked,
    HandedOverTo(usize),
}

/// A job or a schedule.
#[derive(Clone)]
struct Work {
    token: usize,
    queue: &'static str,
    submitted_with: Queues,
    /// The queues that all of its authors had.
    ceiling: Queues,
}

struct Story {
    cluster: SecuredCluster,
    random: StdRng,
    tokens: Vec<KnownToken>,
    jobs: Vec<(u64, Work)>,
    schedules: [Option<Work>; 2],
    /// What has been accepted, with the name of each kind of action.
    history: Vec<&'static str>,
}

#[tokio::test]
async fn random_changes_never_widen_a_job_and_renewals_never_narrow_it() {
    let seed = std::env::var("RAFTQ_SEED").map_or(1, |seed| seed.parse().expect("the seed is a number"));
    let cluster = SecuredCluster::start(1).await;
    let random = StdRng::seed_from_u64(seed);
    let mut story =
        Story { cluster, random, tokens: Vec::new(), jobs: Vec::new(), schedules: [None, None], history: Vec::new() };

    for step in 0..STEPS {
        story.act(step).await;
        let sampled = story.jobs.choose(&mut story.random).cloned();
        for (id, work) in story.jobs.last().cloned().into_iter().chain(sampled) {
            story.check(id, &work).await;
        }
    }

    let kinds: BTreeSet<_> = story.history.iter().collect();
    assert!(kinds.len() >= 14, "the story is too simple: {kinds:?}");
    story.cluster.end().await;
}

impl Story {
    async fn act(&mut self, step: usize) {
        let valid: Vec<usize> =
            (0..self.tokens.len()).filter(|at| self.tokens[*at].state == TokenState::Valid).collect();
        if valid.len() < 5 {
            return self.create_token().await;
        }

        let token = *valid.choose(&mut self.random).unwrap();
        let job = self.jobs.choose(&mut self.random).map(|(id, _)| *id);
        let job = job.and_then(|id| self.jobs.iter().position(|job| job.0 == id));
        let change = json!({ "shell": format!("step {step}") });
        let schedule = self.random.random_range(0..SCHEDULES.len());
        match (self.random.random_range(0..20), job) {
            (0..3, _) | (_, None) => self.submit(token).await,
            (3..5, Some(job)) => self.rerun(token, job, None).await,
            (5..7, Some(job)) => self.rerun(token, job, Some(change)).await,
            (7..10, Some(job)) => self.edit(token, job, &change).await,
            (10..12, Some(job)) => self.submit_child(job).await,
            (12, _) => self.define_schedule(token, schedule).await,
            (13, _) => self.edit_schedule(token, schedule, &change).await,
            (14, _) => self.run_schedule(token, schedule).await,
            (15..17, _) => self.renew(token).await,
            (17, _) => self.set_queues(token).await,
            _ => self.end_token(token, &valid).await,
        }
    }

    /// Starts the job, and compares the queues of its credential with the two rules.
    async fn check(&self, id: u64, work: &Work) {
        let command = self.cluster.claim_command(&self.cluster.admin, id).await;
        let auth = self.cluster.get_as(&command.credential, "/v1/auth").await;
        self.cluster.release_command(&command).await;

        let you = if auth.status == 401 { json!({ "queues": ["none"] }) } else { auth.ok()["you"].take() };
        let listed = you["queues"].items();
        let queues: Queues =
            QUEUES.into_iter().filter(|queue| listed.is_empty() || listed.contains(&json!(queue))).collect();

        assert!(queues.is_subset(&work.ceiling), "job {id} has {queues:?}, after {:?}", self.history);
        assert_eq!(queues, self.current_queues(work), "job {id}, after {:?}", self.history);
        assert!(you["user"].is_null() || you["user"] == self.tokens[work.token].user, "job {id}: {you}");
    }

    fn responsible_token(&self, token: usize) -> usize {
        if let TokenState::HandedOverTo(heir) = self.tokens[token].state { self.responsible_token(heir) } else { token }
    }

    fn current_queues(&self, work: &Work) -> Queues {
        let token = &self.tokens[self.responsible_token(work.token)];
        if token.state == TokenState::Revoked { Queues::new() } else { &token.queues & &work.submitted_with }
    }

    /// The token of a job narrows that job itself, so it lowers no ceiling.
    fn written_by(&self, token: usize, work: &Work) -> Work {
        let is_own = self.responsible_token(work.token) == token;
        Work {
            ceiling: if is_own { work.ceiling.clone() } else { &work.ceiling & &self.tokens[token].queues },
            ..work.clone()
        }
    }

    fn new_work(&mut self, token: usize) -> Work {
        let queues = self.tokens[token].queues.clone();
        let queue = *Vec::from_iter(queues.clone()).choose(&mut self.random).unwrap();
        Work { token, queue, submitted_with: queues.clone(), ceiling: queues }
    }

    fn random_queues(&mut self) -> Queues {
        let count = self.random.random_range(1..=QUEUES.len());
        QUEUES.sample(&mut self.random, count).copied().collect()
    }

    /// Returns the response if the request is accepted.
    async fn send(
        &mut self,
        kind: &'static str,
        token: usize,
        method: Method,
        path: &str,
        body: &Value,
    ) -> Option<Value> {
        let secret = self.tokens[token].secrets.last().unwrap();
        let response = self.cluster.request(secret, method, path, &body.to_string()).await;
        if [403, 404, 409].contains(&response.status.as_u16()) {
            return None;
        }
        self.history.push(kind);
        Some(response.ok())
    }

    async fn administer(&mut self, kind: &'static str, method: Method, path: &str, body: &Value) {
        self.cluster.request(&self.cluster.admin, method, &format!("/v1/tokens/{path}"), &body.to_string()).await.ok();
        self.history.push(kind);
    }

    async fn submit(&mut self, token: usize) {
        let work = self.new_work(token);
        let spec = json!({ "shell": "true", "queue": work.queue });
        let response =
            self.send("submit", token, Method::POST, "/v1/jobs", &spec).await.expect("the queue is the token's");
        self.jobs.push((response["results"].ids()[0], work));
    }

    async fn rerun(&mut self, token: usize, job: usize, change: Option<Value>) {
        let (id, work) = self.jobs[job].clone();
        let (kind, body, work) = match change {
            Some(change) => ("changed rerun", json!({ "set": change }), self.written_by(token, &work)),
            None => ("rerun", json!({}), work),
        };
        if let Some(copy) = self.send(kind, token, Method::POST, &format!("/v1/jobs/{id}/rerun"), &body).await {
            self.jobs.push((copy["id"].number(), work));
        }
    }

    async fn edit(&mut self, token: usize, job: usize, change: &Value) {
        let (id, work) = self.jobs[job].clone();
        if self.send("edit", token, Method::PATCH, &format!("/v1/jobs/{id}"), change).await.is_some() {
            self.jobs.remove(job);
            self.jobs.push((id, self.written_by(token, &work)));
        }
    }

    /// The child comes through the parent's credential, or with its finish.
    async fn submit_child(&mut self, job: usize) {
        let (id, parent) = self.jobs[job].clone();
        let child = Work { queue: QUEUES.choose(&mut self.random).unwrap(), ..parent.clone() };
        let spec = json!({ "shell": "true", "queue": child.queue });
        let command = self.cluster.claim_command(&self.cluster.admin, id).await;

        let (kind, child_id) = if self.random.random() {
            let response = self.cluster.post_json_as(&command.credential, "/v1/jobs", &spec).await;
            self.cluster.release_command(&command).await;
            ("submit from a command", response.json()["results"][0]["id"].as_u64())
        } else {
            self.jobs.remove(job);
            ("finish with a child", self.cluster.finish_command(&command, &[spec]).await[0][1].as_u64())
        };

        assert_eq!(
            child_id.is_some(),
            self.current_queues(&parent).contains(child.queue),
            "{kind} {id}: {:?}",
            self.history
        );
        self.jobs.extend(child_id.map(|id| (id, child)));
        self.history.push(kind);
    }

    async fn define_schedule(&mut self, token: usize, schedule: usize) {
        let work = self.new_work(token);
        let body = json!({ "cron": "@yearly", "overlap": "allow", "spec": { "shell": "true", "queue": work.queue } });
        let path = format!("/v1/schedules/{}", SCHEDULES[schedule]);
        if self.send("define schedule", token, Method::PUT, &path, &body).await.is_some() {
            self.schedules[schedule] = Some(work);
        }
    }

    async fn edit_schedule(&mut self, token: usize, schedule: usize, change: &Value) {
        let path = format!("/v1/schedules/{}", SCHEDULES[schedule]);
        if self.send("edit schedule", token, Method::PATCH, &path, &json!({ "spec": change })).await.is_some() {
            self.schedules[schedule] = self.schedules[schedule].as_ref().map(|work| self.written_by(token, work));
            self.run_schedule(token, schedule).await;
        }
    }

    async fn run_schedule(&mut self, token: usize, schedule: usize) {
        let path = format!("/v1/schedules/{}/run", SCHEDULES[schedule]);
        if let Some(run) = self.send("run schedule", token, Method::POST, &path, &json!({})).await {
            self.jobs.push((run["id"].number(), self.schedules[schedule].clone().expect("the schedule was defined")));
        }
    }

    async fn create_token(&mut self) {
        let user = *USERS.choose(&mut self.random).unwrap();
        let role = *["submit", "operate", "operate"].choose(&mut self.random).unwrap();
        let queues = self.random_queues();
        let secret = self.cluster.token(user, &[role], &Vec::from_iter(queues.clone())).await;
        self.tokens.push(KnownToken { user, role, queues, secrets: vec![secret], state: TokenState::Valid });
    }

    /// The old secret is left alone, revoked, or revoked and deleted.
    async fn renew(&mut self, token: usize) {
        let old = self.tokens[token].secrets.last().unwrap().clone();
        self.tokens[token].secrets.push(self.cluster.renew(&old).await);
        self.history.push("renew");

        let removals = self.random.random_range(0..3);
        if removals > 0 {
            self.administer("revoke old secret", Method::POST, &format!("{}/revoke", old.id()), &json!({})).await;
        }
        if removals > 1 {
            self.administer("delete", Method::DELETE, old.id(), &json!({})).await;
        }
    }

    async fn set_queues(&mut self, token: usize) {
        self.tokens[token].queues = self.random_queues();
        let id = self.tokens[token].secrets.last().unwrap().id().to_owned();
        self.administer("set queues", Method::PATCH, &id, &json!({ "queues": self.tokens[token].queues })).await;
    }

    async fn end_token(&mut self, token: usize, valid: &[usize]) {
        let own = &self.tokens[token];
        let secret = own.secrets.last().unwrap().clone();
        let is_equal = |other: &KnownToken| {
            (other.user, other.role) == (own.user, own.role) && other.queues.is_superset(&own.queues)
        };
        let heir = valid.iter().copied().find(|at| *at != token && is_equal(&self.tokens[*at]));
        let revoke = format!("{}/revoke", secret.id());

        self.tokens[token].state = if let Some(heir) = heir {
            let body = json!({ "hand_over_to": self.tokens[heir].secrets.last().unwrap().id() });
            self.administer("hand over", Method::POST, &revoke, &body).await;
            TokenState::HandedOverTo(heir)
        } else if self.random.random() {
            self.administer("revoke", Method::POST, &revoke, &json!({})).await;
            TokenState::Revoked
        } else {
            self.cluster.expire(&secret).await;
            self.history.push("expire");
            TokenState::Expired
        };
        if self.random.random() {
            self.administer("delete", Method::DELETE, secret.id(), &json!({})).await;
        }
    }
}

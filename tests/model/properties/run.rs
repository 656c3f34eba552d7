//! Applies the actions of one log, and shows each entry to the properties.

use std::sync::Arc;

use raftq_types::{
    applied::CommandResponse,
    command::{Command, CommandRequest, QueueEntry},
    feature_level::FeatureLevel,
};
use rand::{SeedableRng, rngs::StdRng};

use super::{
    actions::{self, Clients},
    api::Api,
    checks::{self, Observation, Property, Violation},
    completion, dry_runs,
    history::{Exchange, History},
};
use crate::harness::{
    agreement::{LogStep, short},
    old_commands::shape_for_level,
    replica::Replica,
};

/// More consecutive ticks than this mean that a deadline never clears.
const TICKS_MAX: usize = 10_000;

pub struct Run {
    pub replica: Replica,
    pub requires_tokens: bool,
    /// Makes the choices of the current action.
    pub random: StdRng,
    pub clients: Clients,
    pub history: History,
    pub log: Vec<LogStep>,
    responses: Vec<Vec<CommandResponse>>,
    properties: Vec<Box<dyn Property>>,
    /// The first violation of each kind.
    pub violations: Vec<Violation>,
    /// The length of the log at each violation.
    violated_at: Vec<usize>,
}

impl Run {
    /// Performs one action for each seed, and then lets all jobs finish.
    pub fn complete(level: FeatureLevel, requires_tokens: bool, seeds: &[u64]) -> Self {
        let mut run = Self {
            replica: Replica::at(level),
            requires_tokens,
            random: StdRng::seed_from_u64(0),
            clients: Clients::new(),
            history: History::default(),
            log: Vec::new(),
            responses: Vec::new(),
            properties: checks::all(),
            violations: Vec::new(),
            violated_at: Vec::new(),
        };

        actions::set_up(&mut run);
        for seed in seeds {
            run.random = StdRng::seed_from_u64(*seed);
            actions::perform_any(&mut run);
        }

        let violation = completion::finish_all_jobs(&mut run);
        run.report(violation);
        run.replica.reload();
        run
    }

    pub fn api(&self) -> Api<'_> {
        Api::new(&self.replica)
    }

    /// Sends a command with the token of a user, if tokens are required.
    pub fn send(&mut self, user: &str, command: Command) -> CommandResponse {
        let command =
            if self.requires_tokens { Command::As(actions::token_of(user), Box::new(command)) } else { command };
        self.send_request(CommandRequest { principal: user.into(), key: None, command })
    }

    /// Sends a command as the node itself, which needs no token.
    pub fn send_as_node(&mut self, command: Command) -> CommandResponse {
        self.send_request(CommandRequest { principal: Arc::from("node"), key: None, command })
    }

    /// Applies an entry with one request, so that the properties can read the state between any two requests.
    pub fn send_request(&mut self, mut request: CommandRequest) -> CommandResponse {
        let level = self.replica.state.level();
        shape_for_level(&mut request.command, level);
        let predicted = dry_runs::predict(&self.replica, &request);

        let entry =
            QueueEntry { clocks: self.replica.clocks, leader_term: self.replica.leader_term, requests: vec![request] };
        let (applied, cost) = self.replica.apply_metered(&entry);
        let exchanges = [Exchange::new(&entry.requests[0], &applied.answers[0])];
        let api = Api::new(&self.replica);
        self.history.record(&exchanges, &applied.effects, api);

        let observation = Observation {
            entry: &entry,
            exchanges: &exchanges,
            events: &applied.effects,
            cost,
            history: &self.history,
            api,
            requires_tokens: self.requires_tokens,
        };
        let mut violations = Vec::from_iter(dry_runs::compare(predicted, &applied.answers[0]));
        self.properties.iter_mut().for_each(|property| property.check(&observation, &mut violations));

        let response = applied.answers[0].clone();
        self.log.push(LogStep { level, restore_point: None, entry });
        self.responses.push(applied.answers);
        self.report(violations);
        response
    }

    /// Lets time pass. Like a leader, the run ticks only when the state requests a tick.
    pub fn advance(&mut self, ms: u64) {
        let end = self.replica.now() + ms;
        for _ in 0..TICKS_MAX {
            let Some(at) = self.replica.next_tick().filter(|at| *at <= end) else {
                self.replica.set_time(end);
                return;
            };
            self.replica.set_time(at);
            self.send_as_node(Command::Tick { hold_wall: false });
        }
        panic!("ticks do not clear {:?}", self.replica.state.next_deadline());
    }

    /// Describes a violation, with the requests that led to it.
    pub fn explain(&self, violation: &Violation) -> String {
        let position = self.violations.iter().position(|other| other.fault == violation.fault);
        let length = self.violated_at[position.expect("the violation is from this run")];
        let mut text = String::new();
        for (step, responses) in self.log.iter().zip(&self.responses).take(length) {
            let request = &step.entry.requests[0];
            let command = short(&format!("{:?}", request.command));
            let response = short(&format!("{:?}", responses[0]));
            text += &format!("{} {}: {command}\n    -> {response}\n", step.entry.clocks.cluster, request.principal);
        }
        format!("{text}{violation}")
    }

    fn report(&mut self, violations: impl IntoIterator<Item = Violation>) {
        for violation in violations {
            if self.violations.iter().all(|earlier| earlier.fault != violation.fault) {
                self.violations.push(violation);
                self.violated_at.push(self.log.len());
            }
        }
    }
}

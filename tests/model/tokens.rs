//! Applies random logs with tokens of every kind. The model does not support tokens, so responses are not compared. For
//! any permissions, the core must not panic, must maintain its invariants, and must remain a function of its rows.
//!
//! The steps are meaningful only in the state for which they were generated. The log therefore also runs without
//! tokens, and the core with tokens is reset to that state every few entries.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    access::{AuthMode, Role, Roles},
    applied::CommandResponse,
    command::{Command, CommandRequest, NewToken, QueueEntry, TokenChange, TokenEdit},
    feature_level::FeatureLevel,
    ids::WallMs,
    refusal::Refusal,
};
use rand::{RngExt, SeedableRng, rngs::StdRng, seq::IndexedRandom};

use crate::harness::{generate::seeded_log, random_run::RandomRun, replica::Replica};

const SEEDS: u64 = 36;
const ENTRIES: usize = 200;
/// How many entries are applied with tokens before the core is reset.
const BRANCH: usize = 12;
const TOKENS: usize = 5;
/// The first level that has tokens.
const OLDEST: u32 = 4;

#[test]
fn apply_with_random_tokens_preserves_invariants() {
    let mut coverage = BTreeMap::new();
    for seed in 0..SEEDS {
        let level = FeatureLevel(OLDEST + seed as u32 % (FeatureLevel::NEWEST.0 - OLDEST + 1));
        let mut run = RandomRun::at(level);
        let mut random = StdRng::seed_from_u64(seed);
        for steps in seeded_log(seed, ENTRIES).chunks(BRANCH) {
            let mut branch = Branch::of(&run.replica, &mut random);
            for log_step in steps.iter().flat_map(|step| run.step(step)) {
                branch.apply(log_step.entry, &mut random, &mut coverage);
            }
        }
    }

    for outcome in ["ok", "not_found", "forbidden"] {
        for verb in ["cancel", "kick", "bury", "priority", "archive", "delete", "edit", "leases", "claim"] {
            let times = coverage.get(&(verb, outcome)).copied().unwrap_or_default();
            assert!(times > 0, "{verb} was never answered {outcome}: {coverage:?}");
        }
    }
}

/// The core with tokens, starting at some entry.
struct Branch(Replica);

impl Branch {
    fn of(replica: &Replica, random: &mut StdRng) -> Self {
        let mut replica = replica.clone();
        let level = replica.state.level();
        let clocks = replica.clocks;

        let mut commands: Vec<Command> = (0..TOKENS).map(|number| create(number, clocks.wall, random)).collect();
        commands.push(Command::Token(TokenChange::Revoke { id: id(0) }));
        let modes = [AuthMode::Require, AuthMode::Observe, AuthMode::RequireApart, AuthMode::RequireSameUser];
        let known = if level >= FeatureLevel(5) { &modes[..] } else { &modes[..2] };
        commands.push(Command::AuthMode(*known.choose(random).expect("there are modes")));

        let requests = commands.into_iter().map(by_root).collect();
        let entry = QueueEntry { clocks, leader_term: replica.leader_term, requests };
        replica.apply(&entry);
        Self(replica)
    }

    fn apply(&mut self, mut entry: QueueEntry, random: &mut StdRng, coverage: &mut Coverage) {
        for request in &mut entry.requests {
            if !matches!(request.command, Command::Tick { .. }) && random.random_bool(0.9) {
                let command = std::mem::replace(&mut request.command, Command::Tick { hold_wall: true });
                request.command = Command::As(id(random.random_range(0..=TOKENS)), Box::new(command));
            }
        }
        if random.random_bool(0.2) {
            entry.requests.push(by_root(Command::Token(change(self.0.state.level(), entry.clocks.wall, random))));
        }
        let answers = self.0.apply(&entry).answers;
        self.0.reload();
        for (request, answer) in entry.requests.iter().zip(&answers) {
            if let Command::As(_, command) = &request.command {
                note(coverage, command, answer);
            }
        }
    }
}

/// There is one more ID than there are tokens, because clients also present unknown tokens.
fn id(number: usize) -> Arc<str> {
    format!("tokenaa{}", char::from(b'a' + number as u8)).into()
}

fn by_root(command: Command) -> CommandRequest {
    CommandRequest { principal: "root".into(), key: None, command }
}

/// Generates an administrator's change to a token that clients are using.
fn change(level: FeatureLevel, now: WallMs, random: &mut StdRng) -> TokenChange {
    let id = id(random.random_range(0..=TOKENS));
    match random.random_range(0..4) {
        0 => TokenChange::Revoke { id },
        1 => TokenChange::Expire { id, at: WallMs(now.0 + random.random_range(0..1_000)) },
        2 if level >= FeatureLevel(6) => {
            let roles = Some(roles(random));
            let queues = Some(queues(random));
            let run_as = random.random_bool(0.3).then(|| run_as(random));
            TokenChange::Edit { id, edit: Box::new(TokenEdit { name: None, roles, queues, run_as, tenant: None }) }
        }
        _ => TokenChange::Forget { id },
    }
}

fn roles(random: &mut StdRng) -> Roles {
    let is_given = |role: &Role| random.random_bool(if *role == Role::Admin { 0.1 } else { 0.5 });
    let roles = Roles::from_roles(Role::ALL.into_iter().filter(is_given));
    if roles == Roles::default() { Roles::from_roles([Role::Submit]) } else { roles }
}

fn queues(random: &mut StdRng) -> Vec<Arc<str>> {
    let queues: &[&str] =
        [&[][..], &["default"], &["slow"], &["q*", "slow"], &["*"]].choose(random).expect("there are queues");
    queues.iter().map(|queue| (*queue).into()).collect()
}

fn run_as(random: &mut StdRng) -> Option<Box<str>> {
    random.random_bool(0.5).then(|| "nobody".into())
}

/// Creates a token with random permissions. Most of these tokens are valid.
fn create(number: usize, now: WallMs, random: &mut StdRng) -> Command {
    let end = [WallMs(0), WallMs(now.0 + 300), WallMs(u64::MAX), WallMs(u64::MAX)].choose(random).copied();
    let token = NewToken {
        name: "t".into(),
        user: (*["alice", "bob"].choose(random).expect("there are users")).into(),
        roles: roles(random),
        queues: queues(random),
        speaks_for_others: random.random_bool(0.2),
        run_as: run_as(random),
        digest: [number as u8; 32],
        expires_at: end,
    };
    Command::Token(TokenChange::Create { id: id(number), token: Box::new(token) })
}

type Coverage = BTreeMap<(&'static str, &'static str), u32>;

fn note(coverage: &mut Coverage, command: &Command, answer: &CommandResponse) {
    let verb = match command {
        Command::Cancel { .. } => "cancel",
        Command::Requeue { .. } => "kick",
        Command::Hold { .. } => "bury",
        Command::Priority { .. } => "priority",
        Command::Archive { .. } => "archive",
        Command::Delete { .. } => "delete",
        Command::Edit { .. } | Command::EditNeeds { .. } => "edit",
        Command::Leases { .. } => "leases",
        Command::Claim(_) => "claim",
        _ => return,
    };

    let code = |refusal: Option<&Refusal>| refusal.map_or("ok", Refusal::code);
    let codes: Vec<&'static str> = match answer {
        CommandResponse::Jobs(results) => results.iter().map(|result| code(result.as_ref().err())).collect(),
        CommandResponse::Leases { results, .. } => results.iter().map(|result| code(result.as_ref().err())).collect(),
        CommandResponse::Claimed(claimed) => claimed.iter().map(|result| code(result.as_ref().err())).collect(),
        CommandResponse::Refused(refusal) => vec![refusal.code()],
        _ => return,
    };
    codes.into_iter().for_each(|code| *coverage.entry((verb, code)).or_default() += 1);
}

//! The operator manages tokens, devices, deploys and retention, and lifts the restrictions that other actions impose.

use raftq_types::{
    access::{AuthMode, Role, Roles},
    command::{Command, Definition, Deploy, NewToken, PolicyChange, TokenChange, TokenEdit},
    deploy::{DeclaredLimit, DeclaredQueue},
    retention::{Deletion, RetentionChange},
    schedule::{Missed, Overlap, Timing},
    settings::ClusterPolicy,
};
use rand::RngExt;

use super::{
    specs, token_of,
    workers::{GPU_ID, GPU_QUEUES, WORKER_USER},
};
use crate::{harness::random::pick, properties::run::Run};

pub fn require_tokens(run: &mut Run) {
    let users: [(&str, &[Role]); 4] = [
        ("ann", &[Role::Submit, Role::Read]),
        ("bob", &[Role::Submit]),
        ("ops", &[Role::Admin]),
        (WORKER_USER, &[Role::Work]),
    ];

    for (user, roles) in users {
        let token = NewToken {
            name: user.into(),
            user: user.into(),
            roles: Roles::from_roles(roles.iter().copied()),
            queues: Vec::new(),
            speaks_for_others: false,
            run_as: None,
            digest: [user.as_bytes()[0]; 32],
            expires_at: None,
        };
        run.send_as_node(Command::Token(TokenChange::Create { id: token_of(user), token: Box::new(token) }));
    }
    run.send_as_node(Command::AuthMode(AuthMode::RequireApart));
}

/// Changes what one user may do, while that user's jobs are live.
pub fn change_token(run: &mut Run) {
    let roles = pick(&mut run.random, &[&[Role::Submit][..], &[Role::Submit, Role::Read], &[Role::Operate]]);
    let queues = pick(&mut run.random, &[&[][..], &["default"]]);
    let edit = TokenEdit {
        roles: Some(Roles::from_roles(roles.iter().copied())),
        queues: Some(queues.iter().map(|queue| (*queue).into()).collect()),
        ..TokenEdit::default()
    };
    run.send("ops", Command::Token(TokenChange::Edit { id: token_of("bob"), edit: Box::new(edit) }));
}

pub fn pause_device(run: &mut Run) {
    let worker = pick(&mut run.random, &GPU_QUEUES).into();
    let paused = run.random.random_bool(0.5);
    run.send("ops", Command::PauseDevices { worker, gpus: vec![GPU_ID.into()], paused });
}

pub fn set_retention(run: &mut Run) {
    let deletions = [None, Some(Deletion::Never), Some(Deletion::AfterMs(0)), Some(Deletion::AfterMs(60_000))];
    let change = RetentionChange {
        deletion: Some(pick(&mut run.random, &deletions)),
        finish_failed_after_ms: Some(pick(&mut run.random, &[None, Some(0), Some(60_000)])),
        failed_jobs_max: Some(pick(&mut run.random, &[None, Some(0), Some(2)])),
    };
    if run.replica.state.level().0 >= 13 {
        run.send("ops", Command::Retention { queue: "default".into(), change });
    }
}

pub fn deploy(run: &mut Run) {
    let timing = Timing::Every { ms: 60_000 };
    let spec = specs::job(run).into();
    // An active schedule would submit jobs forever, but every log must end without live jobs.
    let definition = Definition {
        timing,
        missed: Missed::Once,
        overlap: Overlap::Allow,
        whole_run: false,
        paused: Some(true),
        spec,
    };

    let deploy = Deploy {
        application: pick(&mut run.random, &["shop", "blog"]).into(),
        schedules: [(pick(&mut run.random, &["digest", "backup"]).into(), definition)].into(),
        limits: [(pick(&mut run.random, &["smtp", "api"]).into(), DeclaredLimit { max: Some(2), rate: None })].into(),
        prune: run.random.random(),
        dry_run: run.random.random_bool(0.2),
    };

    if run.replica.state.level().0 >= 14 && deploy.prune {
        let retention = RetentionChange { failed_jobs_max: Some(Some(2)), ..RetentionChange::default() };
        let queues = [("default".into(), DeclaredQueue { fair: Some(&*deploy.application == "shop"), retention })];
        run.send("ops", Command::DeployWithQueues(Box::new(deploy), queues.into()));
    } else if run.replica.state.rules().applications {
        run.send("ops", Command::Deploy(Box::new(deploy)));
    }
}

pub fn lift_restrictions(run: &mut Run) {
    let live_jobs_max = Some(ClusterPolicy::default().live_jobs_max);
    let mut commands = run.replica.commands_that_lift_restrictions();
    commands.push(Command::Drain { drained: false, reason: None });
    commands.push(Command::Policy(PolicyChange { live_jobs_max, ..PolicyChange::default() }));
    for worker in GPU_QUEUES.into_iter().filter(|worker| run.replica.state.is_device_paused(worker, GPU_ID)) {
        commands.push(Command::PauseDevices { worker: worker.into(), gpus: vec![GPU_ID.into()], paused: false });
    }
    for command in commands {
        run.send_as_node(command);
    }
}

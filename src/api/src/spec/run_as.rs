//! Applies a token's `run_as` user to commands.

use std::sync::Arc;

use raftq_types::job::{FailureRule, KIND_EXEC_AS, Spec, is_command};

use super::op_args::edit_command;

/// Makes all commands in the spec run as `user`, overriding any user they specify. The job's failure command runs as
/// the same user. If the job has no command ops, the cluster's failure command replaces it.
pub fn run_as(spec: &mut Arc<Spec>, user: &str) {
    let spec = Arc::make_mut(spec);
    if !spec.ops.iter().any(|op| is_command(&op.kind)) {
        spec.policy.on_failure = FailureRule::new(spec.policy.on_failure.action(), None);
    }
    for op in &mut spec.ops {
        if edit_command(op, |command| command.run_as = Some(user.to_owned())) {
            op.kind = KIND_EXEC_AS.into();
        }
    }
}

#[cfg(test)]
mod tests {
    use raftq_types::job::{Json, Payload};

    use super::*;
    use crate::{Spec, decode};

    #[test]
    fn run_as_sets_user_on_every_command() {
        let spec = |text: &str| decode::<Spec>(text.as_bytes()).and_then(Spec::into_queue).map(Arc::new).expect(text);
        let mut job =
            spec(r#"{"ops": [{"shell": "x"}, {"sleep": 1}, {"argv": ["y"], "run_as": "root"}, {"kind": "z"}]}"#);

        run_as(&mut job, "etl");

        let kinds: Vec<&str> = job.ops.iter().map(|op| &*op.kind).collect();
        assert_eq!(kinds, ["exec_as", "sleep", "exec_as", "z"]);
        for (op, args) in [(0, r#"{"shell":"x","run_as":"etl"}"#), (2, r#"{"argv":["y"],"run_as":"etl"}"#)] {
            assert_eq!(job.ops[op].payload, Payload::Args(Json(args.into())));
        }

        for (text, expected) in [
            (r#"{"ops": [{"kind": "z"}, {"shell": "x"}], "on_failure_run": "id"}"#, Some("id")),
            (r#"{"kind": "z", "on_failure_run": "id"}"#, None),
        ] {
            let mut job = spec(text);
            run_as(&mut job, "etl");
            assert_eq!(job.policy.on_failure.command().map(|command| &**command), expected, "{text}");
        }
    }
}

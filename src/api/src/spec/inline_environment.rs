//! Inlines an inherited environment into the commands. This is the fallback when the cluster cannot store more
//! environments.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::{
    command::BatchItem,
    job::{self, Json, KIND_SLEEP},
    refusal::Refusal,
};

use super::op_args::edit_command;

/// The variables that commands inherit from their submitter.
pub(crate) type Environment = BTreeMap<String, String>;

/// The most bytes that inlining can add to one request, because a log entry can be only about as large as a request.
const ADDED_BYTES_MAX: usize = 16 << 20;

/// Writes these environments into the jobs that refer to them.
pub(crate) fn write_environments(jobs: &mut [BatchItem], environments: &BTreeMap<u128, Json>) -> Result<(), Refusal> {
    let environment_of = |spec: &job::Spec| spec.environment.and_then(|digest| environments.get(&digest));
    let added = jobs.iter().flatten().filter_map(|spec| Some(added_bytes(spec, environment_of(spec)?)));
    if added.sum::<usize>() > ADDED_BYTES_MAX {
        return Err(too_large_error("submit fewer jobs at a time"));
    }
    for spec in jobs.iter_mut().flatten() {
        if let Some(environment) = environment_of(spec) {
            write_environment(Arc::make_mut(spec), environment)?;
        }
    }
    Ok(())
}

/// Each command of the job gets its own copy.
fn added_bytes(spec: &job::Spec, environment: &Json) -> usize {
    environment.0.len() * spec.ops.len()
}

/// Adds the inherited variables to the command's own, which override them.
pub fn write_environment(spec: &mut job::Spec, environment: &Json) -> Result<(), Refusal> {
    if added_bytes(spec, environment) > ADDED_BYTES_MAX {
        return Err(too_large_error("use fewer commands in the job"));
    }

    let inherited: Environment = serde_json::from_str(&environment.0).expect("`encode_environment` wrote it");
    for op in &mut spec.ops {
        let is_written = edit_command(op, |command| {
            let own = command.env.take().unwrap_or_default();
            command.env = Some(inherited.clone().into_iter().chain(own).collect());
        });
        if !is_written && &*op.kind != KIND_SLEEP {
            return Err(limit_reached_error("submit without an environment"));
        }
    }

    spec.environment = None;
    Ok(())
}

fn limit_reached_error(advice: &str) -> Refusal {
    Refusal::Busy { message: explain(advice).into() }
}

fn too_large_error(advice: &str) -> Refusal {
    Refusal::TooLarge { message: explain(advice).into() }
}

fn explain(advice: &str) -> String {
    format!(
        "too many distinct environments are stored, so each command needs its own copy; {advice}, or delete the jobs that use them"
    )
}

#[cfg(test)]
mod tests {
    use raftq_types::job::Payload;

    use super::*;
    use crate::{Spec, decode, decode_submission};

    /// 160 jobs of 100 commands with 2 KB are 32 MB.
    #[test]
    fn environment_counts_once_for_each_command() {
        let job = format!(r#"{{"ops":[{}]}}"#, vec![r#"{"argv":["a"]}"#; 100].join(","));
        let body = |jobs: usize| {
            let jobs = vec![job.as_str(); jobs].join(",");
            format!(r#"{{"jobs":[{jobs}],"environment":{{"A":"{}"}}}}"#, "a".repeat(2_000))
        };
        for (jobs, fits) in [(10, true), (160, false)] {
            let mut submission = decode_submission(body(jobs).as_bytes(), "me").unwrap();
            let environments = submission.environments.clone();
            let written = submission.write_environments(&environments);
            assert_eq!(written.map_err(|refusal| refusal.code()), if fits { Ok(()) } else { Err("too_large") });
        }
    }

    #[test]
    fn command_variables_override_environment() {
        let environment = Json(r#"{"A":"1","B":"2"}"#.into());
        let spec = |text: &str| decode::<Spec>(text.as_bytes()).and_then(Spec::into_queue).expect(text);
        let mut commands = spec(r#"{"ops": [{"shell": "x", "env": {"B": "own"}}, {"sleep": 1}, {"argv": ["y"]}]}"#);

        write_environment(&mut commands, &environment).expect("all are commands");

        let args = |index: usize| commands.ops[index].payload.clone();
        assert_eq!(args(0), Payload::Args(Json(r#"{"shell":"x","env":{"A":"1","B":"own"}}"#.into())));
        assert_eq!(args(2), Payload::Args(Json(r#"{"argv":["y"],"env":{"A":"1","B":"2"}}"#.into())));
        assert!(write_environment(&mut spec(r#"{"kind": "mail"}"#), &environment).is_err());
    }
}

//! Redacts the values of environment variables for readers who are allowed to see only their names.

use std::{collections::BTreeMap, sync::Arc};

use raftq_types::job::{OpSpec, Spec};

use super::op_args::{command_of, edit_command};

/// The placeholder for each value. It is a string because clients parse `env` as a map of strings.
pub const HIDDEN: &str = "(hidden)";

/// Hides the values in `env` of the spec's commands.
pub fn hide_values(spec: &mut Arc<Spec>) {
    // Most specs have no variables. Avoid copying them, because they are shared.
    if !spec.ops.iter().any(has_variables) {
        return;
    }
    for op in &mut Arc::make_mut(spec).ops {
        if has_variables(op) {
            edit_command(op, |command| command.env = command.env.take().map(hidden));
        }
    }
}

/// The same names, without their values.
pub fn hidden(variables: BTreeMap<String, String>) -> BTreeMap<String, String> {
    variables.into_keys().map(|name| (name, HIDDEN.to_owned())).collect()
}

fn has_variables(op: &OpSpec) -> bool {
    command_of(op).is_some_and(|command| command.env.is_some())
}

#[cfg(test)]
mod tests {
    use raftq_types::job::{Json, Payload};

    use super::*;
    use crate::{Spec, decode};

    #[test]
    fn redact_hides_only_variable_values() {
        let text =
            r#"{"ops": [{"shell": "x", "env": {"A": "1"}}, {"kind": "z", "args": {"env": 1}}, {"argv": ["y"]}]}"#;
        let before = decode::<Spec>(text.as_bytes()).and_then(Spec::into_queue).map(Arc::new).expect(text);
        let mut spec = Arc::clone(&before);
        hide_values(&mut spec);
        assert_eq!(spec.ops[0].payload, Payload::Args(Json(r#"{"shell":"x","env":{"A":"(hidden)"}}"#.into())));
        assert_eq!(&spec.ops[1..], &before.ops[1..]);
    }
}

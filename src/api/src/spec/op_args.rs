//! The arguments of ops, which the core stores as JSON.

use raftq_types::job::{Json, OpSpec, Payload, is_command};
use serde::Serialize;

use crate::spec::exec_args::ExecArgs;

pub fn encode_args<T: Serialize>(args: &T) -> Payload {
    let text = serde_json::to_string(args).expect("strings, numbers and maps of strings always encode");
    Payload::Args(Json(text.into()))
}

/// The arguments of this op, if it is a command.
pub fn command_of(op: &OpSpec) -> Option<ExecArgs> {
    match &op.payload {
        Payload::Args(args) if is_command(&op.kind) => {
            Some(serde_json::from_str(&args.0).expect("args of commands were checked"))
        }
        _ => None,
    }
}

/// Edits the arguments of a command op. Returns false and changes nothing if the op is not a command.
pub fn edit_command(op: &mut OpSpec, edit: impl FnOnce(&mut ExecArgs)) -> bool {
    let Some(mut command) = command_of(op) else { return false };
    edit(&mut command);
    op.payload = encode_args(&command);
    true
}

//! `raftq result`: prints the result of one job.

use raftq_api::Field;

use crate::{
    context::CliContext,
    error::{CliResult, ExitKind},
    output::vocabulary::state_label,
};

const FIELDS: [Field; 4] = [Field::Id, Field::Status, Field::State, Field::Outcome];

#[derive(Debug, clap::Args)]
pub struct ResultArgs {
    /// Job ID
    id: u64,
}

pub async fn run(context: &CliContext, args: ResultArgs) -> CliResult {
    // A job that has continued has no result of its own.
    let mut job = context.read_job(args.id, &FIELDS).await?;
    while let Some(next) = job.continuation() {
        job = context.read_job(next.0, &FIELDS).await?;
    }

    if !job.succeeded() {
        let id = job.id();
        context.output.note(&format!("job {id} has no result ({}); see `raftq why {id}`", state_label(job.state())));
        return Ok(ExitKind::Failed);
    }

    context.output.json(&job.raw["outcome"]["result"])?;
    Ok(ExitKind::Ok)
}

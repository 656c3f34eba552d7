//! `raftq watch`: streams a job's log and output until the job finishes or requires intervention.

use raftq_api::endpoints::SelectPurpose;

use crate::{
    context::CliContext,
    error::CliResult,
    job_output::{self, OutputFilter},
    parse::selector::SelectorArgs,
    requests::lookup,
};

#[derive(Debug, clap::Args)]
#[command(mut_arg("ids", |ids| ids.required_unless_present_any(SelectorArgs::PROPERTIES)))]
pub struct WatchArgs {
    #[command(flatten)]
    select: SelectorArgs,
}

pub async fn run(context: &CliContext, args: WatchArgs) -> CliResult {
    lookup::check_selection(context, &args.select).await?;

    job_output::follow_selection(context, &args.select, SelectPurpose::Show, &OutputFilter::default()).await
}

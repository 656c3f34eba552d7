//! Prints the start and the end of the output, which every release stores with the job.

use raftq_api::{Field, JobId, endpoints::ShowOutput};

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::control_lines::without_control_lines,
    waiting,
};

pub async fn print_all(context: &CliContext, ids: &[u64]) -> CliResult {
    let mut is_missing = false;
    for &id in ids {
        match print_output(context, id).await {
            Ok(()) => {}
            Err(failure) if failure.rejection().is_some() && ids.len() > 1 => {
                context.output.report_rejection("job", id, &failure.body());
                is_missing = true;
            }
            Err(failure) => return Err(failure),
        }
        context.output.check_stdout_open()?;
    }
    Ok(ExitKind::ok_if(!is_missing))
}

/// Prints the output of the running attempt so far, or of the last attempt.
async fn print_output(context: &CliContext, id: u64) -> Result<(), CliError> {
    let output = context.request(ShowOutput(JobId(id))).send_decoded().await?;
    if context.output.is_json() {
        return Ok(context.output.json(&output.raw)?);
    }
    if output.attempt == 0 {
        context.output.note(&format!("job {id} has not run yet; `raftq show {id}` says why"));
    }

    let stdout = output.stdout.as_deref().unwrap_or_default();
    let stderr = output.stderr.as_deref().unwrap_or_default();
    if context.output.is_terminal() {
        context.output.command_stdout(without_control_lines(stdout).as_bytes())?;
    } else {
        context.output.command_stdout(stdout.as_bytes())?;
    }
    context.output.raw_stderr(stderr);

    // A stream can be empty because the job redirected it to a file.
    if stdout.is_empty() || stderr.is_empty() {
        let job = context.read_job(id, &[Field::Id, Field::Ops]).await?;
        waiting::report_output_files(context, &job);
    }
    Ok(())
}

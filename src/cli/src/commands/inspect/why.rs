//! `raftq why`: explains why a job is not running, and follows its dependencies to the root causes.

use raftq_api::{
    JobId, JobState, MaybeKnown, WaitCause, WhyResponse,
    endpoints::{SelectPurpose, WhyJob},
};

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::{
        format::{RenderContext, Style, sanitize_line},
        humanize,
        vocabulary::{state_label, state_name},
        waits,
    },
    parse::{selector::SelectorArgs, units},
    requests::{decoded::Decoded, lookup, resolve_selector},
    waiting::blockers,
};

/// The number of root causes to explain. Each explanation takes separate requests.
const ROOT_CAUSES_MAX: usize = 5;

#[derive(Debug, clap::Args)]
#[command(mut_arg("ids", |ids| ids.required_unless_present_any(SelectorArgs::PROPERTIES)))]
pub struct WhyArgs {
    #[command(flatten)]
    select: SelectorArgs,
}

pub async fn why(context: &CliContext, args: WhyArgs) -> CliResult {
    lookup::check_selection(context, &args.select).await?;

    let selection = args.select;
    let ids = resolve_selector::resolve_for_printing(context, &selection, SelectPurpose::Wait).await?;

    // The format of piped lines must not depend on how many jobs match.
    if let [id] = &ids[..]
        && !selection.is_by_property()
    {
        return explain(context, *id, "").await.map(|()| ExitKind::Ok);
    }
    let mut exit = ExitKind::Ok;
    for id in ids {
        if let Err(failure) = explain(context, id, &format!("{id} ")).await {
            context.output.error(failure.body());
            exit = failure.exit();
        }
    }
    Ok(exit)
}

async fn fetch(context: &CliContext, id: u64) -> Result<Decoded<WhyResponse>, CliError> {
    context.request(WhyJob(JobId(id))).send_decoded().await
}

/// Prints the reasons for one job. Piped lines start with `prefix`.
async fn explain(context: &CliContext, id: u64, prefix: &str) -> Result<(), CliError> {
    let response = fetch(context, id).await?;
    if context.output.is_json() {
        return Ok(context.output.json(&response.raw)?);
    }

    if context.output.is_terminal() {
        print_for_terminal(context, &response).await?;
        if !response.root_causes.is_empty() {
            return Ok(());
        }
    } else {
        print_piped(context, &response, prefix)?;
    }

    // These are notes, because every line of the output belongs to the job itself.
    for blocker in blockers::suspended_causes(&response) {
        context.output.note(&blockers::suspended_blocker_message(id, blocker));
    }
    Ok(())
}

fn print_piped(context: &CliContext, response: &WhyResponse, prefix: &str) -> Result<(), CliError> {
    // The due time belongs to the first reason, which is what the job waits for.
    let mut due = response.ready_at.map(|at| format!("; due {}", units::format_time(at)));
    for line in &response.explanation {
        let reason = response.wait_reasons.iter().find(|reason| reason.message == *line);
        let deadline = reason.and_then(|reason| waits::deadline(&reason.cause));
        let deadline = deadline.map(|(event, at)| format!("; {event} {}", units::format_time(at)));
        let time = due.take().or(deadline).unwrap_or_default();
        context.output.line(&format!("{prefix}{}: {}{time}", state_name(state(response)), sanitize_line(line)))?;
    }
    Ok(())
}

async fn print_for_terminal(context: &CliContext, response: &WhyResponse) -> Result<(), CliError> {
    let render_context = context.output.render_context();
    let mut text = render("Job", response, state(response), render_context);

    let roots: Vec<u64> = response.root_causes.iter().map(|root| root.id).filter(|id| *id != response.id).collect();
    for id in roots.iter().take(ROOT_CAUSES_MAX) {
        let root = match fetch(context, *id).await {
            // The job was deleted after the first response.
            Err(failure) if failure.rejection().is_some() => continue,
            root => root?,
        };
        text += &render("Root cause: job", &root, state(&root), render_context);
    }

    // The node lists only the first root causes, so their number is unknown.
    if roots.len() > ROOT_CAUSES_MAX {
        text += "The job has more root causes. `raftq failures` groups the failed jobs by cause.\n";
    }
    Ok(context.output.raw(text.as_bytes())?)
}

fn state(response: &WhyResponse) -> Option<JobState> {
    response.state.as_ref().and_then(MaybeKnown::known)
}

/// Renders a heading such as `Job 17 is waiting`, followed by one line per reason.
fn render(subject: &str, response: &WhyResponse, state: Option<JobState>, render_context: RenderContext) -> String {
    let verb = match state {
        Some(JobState::Succeeded | JobState::Failed) => "",
        Some(JobState::Canceled) => "was ",
        _ => "is ",
    };
    let state = Style::for_state(state).paint(state_label(state), render_context.color);
    let mut times: Vec<String> = describe_start(response, render_context).into_iter().collect();
    times.extend(response.wait_reasons.iter().filter_map(|reason| describe_deadline(&reason.cause, render_context)));
    let lines: String =
        response.explanation.iter().chain(&times).map(|line| format!("  {}\n", sanitize_line(line))).collect();
    format!("{subject} {} {verb}{state}\n{lines}", response.id)
}

/// Describes the earliest start of a job that waits for a delay or a rate limit.
fn describe_start(response: &WhyResponse, render_context: RenderContext) -> Option<String> {
    let limited_until = response.wait_reasons.iter().filter_map(|reason| match reason.cause {
        WaitCause::RateLimited { until, .. } => Some(until),
        _ => None,
    });
    let limited_until = limited_until.max();
    let (event, at) = match response.ready_at {
        Some(ready_at) if Some(ready_at) >= limited_until => ("starts", ready_at),
        _ => ("the limit allows the next start", limited_until?),
    };
    Some(format!("{event} at {}", humanize::timestamp(at, render_context.now)))
}

fn describe_deadline(cause: &WaitCause, render_context: RenderContext) -> Option<String> {
    let (step, (event, at)) = waits::step_of(cause).zip(waits::deadline(cause))?;
    Some(format!("step {step} {event} at {}", humanize::timestamp(at, render_context.now)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const RENDER_CONTEXT: RenderContext = RenderContext { width: 80, color: false, now: 1000 };

    #[test]
    fn render_failure_uses_explanation_and_escapes_user_text() {
        let explanation = vec!["error: \x1b[2J".to_owned()];
        let response = WhyResponse { id: 17, explanation, ..Default::default() };
        assert_eq!(
            render("Job", &response, Some(JobState::Failed), RENDER_CONTEXT),
            "Job 17 failed\n  error: \\x1b[2J\n"
        );
    }

    #[test]
    fn render_rate_limited_job_shows_the_next_start() {
        let cause = WaitCause::RateLimited { limit: "smtp".to_owned(), rate: None, until: 18_001_000 };
        let response = WhyResponse { id: 17, wait_reasons: vec![cause.into()], ..Default::default() };
        let text = render("Job", &response, Some(JobState::Waiting), RENDER_CONTEXT);
        assert!(text.contains("the limit allows the next start at "), "{text}");
        assert!(text.ends_with("(in 5 h)\n"), "{text}");
    }

    #[test]
    fn render_delayed_job_shows_its_reason_and_start_time() {
        let response = WhyResponse {
            id: 17,
            explanation: vec!["delayed".to_owned()],
            ready_at: Some(18_001_000),
            ..Default::default()
        };
        let text = render("Job", &response, Some(JobState::Waiting), RENDER_CONTEXT);
        assert!(text.starts_with("Job 17 is waiting\n  delayed\n  starts at "), "{text}");
        assert!(text.ends_with("(in 5 h)\n"), "{text}");
    }
}

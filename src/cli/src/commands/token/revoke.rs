//! `raftq token revoke`: revokes tokens and cleans up after their users.

use std::collections::BTreeSet;

use futures::TryStreamExt;
use raftq_api::{
    CancelRequest, DependentWork, RevokeRequest, TokenView,
    endpoints::{ListSchedules, PauseSchedule, RevokeToken, ShowAuth},
    spec::exec_args::format_command_line,
};
use serde_json::{Map, json};

use super::fetch_tokens;
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    job_changes::Operation,
    output::format::pluralize,
    parse::units,
};

#[derive(Debug, clap::Args)]
pub struct RevokeArgs {
    /// Token IDs from `raftq token list`
    #[arg(required_unless_present = "user", value_parser = units::parse_name)]
    ids: Vec<String>,
    /// Requeue the jobs that the user's workers have claimed. Their commands can keep running briefly
    #[arg(long)]
    release: bool,
    /// Cancel the user's jobs, including running jobs, and pause the user's schedules
    #[arg(long)]
    cancel_jobs: bool,
    /// Transfer the jobs and schedules to this token of the same user [default: they lose their rights]
    #[arg(long, value_name = "ID", value_parser = units::parse_name, conflicts_with_all = ["user", "cancel_jobs"])]
    hand_over_to: Option<String>,
    /// Revoke all of this user's tokens. Implies --release and --cancel-jobs
    #[arg(long, value_name = "NAME", value_parser = units::parse_name, conflicts_with = "ids")]
    user: Option<String>,
}

pub async fn revoke(context: &CliContext, args: RevokeArgs) -> CliResult {
    let release = args.release || args.user.is_some();
    let cancel_jobs = args.cancel_jobs || args.user.is_some();

    let tokens = fetch_tokens(context).await?;
    if let Some(name) = args.ids.iter().find(|id| is_user_name(&tokens, id)) {
        context.output.note(&format!(
            "{name} is a user; pass a token's ID from `raftq token list`, or remove the user with `--user {}`",
            format_command_line([name.as_str()])
        ));
    }

    let mut ids = args.user.as_deref().map_or_default(|user| token_ids_of_user(&tokens, user));
    ids.extend(args.ids);
    let selected = tokens.iter().filter(|token| ids.iter().any(|id| **id == *token.id));
    let users: BTreeSet<String> = selected.map(|token| token.user.to_string()).chain(args.user).collect();

    // Revoke this command's own token last, because the other requests need it.
    let auth = context.request(ShowAuth).send().await?;
    let own = auth.you.map(|you| you.token.to_string());
    // Revoking the newest secret of a token also revokes the earlier ones.
    let newest =
        tokens.iter().find(|token| Some(&*token.id) == own.as_deref()).and_then(|own| own.successor.as_deref());
    let is_own = |id: &&String| [own.as_deref(), newest].contains(&Some(id.as_str()));
    let (mut last, first): (Vec<_>, Vec<_>) = ids.iter().partition(is_own);
    last.retain(|id| Some(id.as_str()) == newest || ids.iter().all(|other| Some(other.as_str()) != newest));
    let request = RevokeRequest { at: None, release, hand_over_to: args.hand_over_to.map(Into::into) };
    let mut affected = revoke_tokens(context, &first, &request).await?;
    for user in users.iter().filter(|_| cancel_jobs) {
        stop_user_work(context, &tokens, user).await?;
    }
    affected.extend(revoke_tokens(context, &last, &request).await?);
    for (id, work) in affected.iter().filter(|_| !cancel_jobs) {
        note_dependent_work(context, id, work);
    }

    if auth.mode != "require" && !ids.is_empty() {
        context.output.note(
            "warning: tokens are not required, so the holder of a revoked token can still use the cluster without it; require \
             them with `raftq auth require`",
        );
    }
    Ok(ExitKind::Ok)
}

/// Returns whether `word` is the name of a user, and not also the ID of a token.
fn is_user_name(tokens: &[TokenView], word: &str) -> bool {
    tokens.iter().any(|token| *token.user == *word) && tokens.iter().all(|token| *token.id != *word)
}

/// Returns the tokens that `--user` revokes.
fn token_ids_of_user(tokens: &[TokenView], user: &str) -> Vec<String> {
    let (revoked, valid): (Vec<&TokenView>, Vec<&TokenView>) =
        tokens.iter().filter(|token| *token.user == *user).partition(|token| token.revoked_at.is_some());

    // The user's workers can hold jobs even if all tokens are revoked. Revoking a token again releases those jobs.
    if valid.is_empty() {
        return revoked.iter().take(1).map(|token| token.id.to_string()).collect();
    }
    valid.iter().map(|token| token.id.to_string()).collect()
}

/// Pauses the user's schedules first, so that they submit no jobs after the cancellation.
async fn stop_user_work(context: &CliContext, tokens: &[TokenView], user: &str) -> Result<(), CliError> {
    let paused = pause_schedules(context, user).await?;
    let canceled = cancel_user_jobs(context, user).await?;

    let is_known = canceled > 0 || !paused.is_empty() || tokens.iter().any(|token| *token.user == *user);
    if is_known {
        let paused = if paused.is_empty() { String::new() } else { format!(", paused: {}", paused.join(", ")) };
        context.output.note(&format!("{} of {user} canceled{paused}", pluralize(canceled, "job")));
    } else {
        // The name may be misspelled, so the output must not suggest that access was revoked.
        context
            .output
            .note(&format!("{user} has no tokens, jobs or schedules; list the users with `raftq token list`"));
    }
    Ok(())
}

fn note_dependent_work(context: &CliContext, id: &str, work: &DependentWork) {
    let mut parts = Vec::new();
    if work.job_count > 0 || work.is_partial {
        let ids: Vec<String> = work.jobs.iter().map(ToString::to_string).collect();
        let more = if work.job_count > work.jobs.len() as u64 || work.is_partial { ", ..." } else { "" };
        let at_least = if work.is_partial { "at least " } else { "" };
        parts.push(format!("{at_least}{} ({}{more})", pluralize(work.job_count, "unfinished job"), ids.join(", ")));
    }
    if !work.schedules.is_empty() {
        parts.push(format!("{} ({})", pluralize(work.schedules.len() as u64, "schedule"), work.schedules.join(", ")));
    }

    if !parts.is_empty() {
        context.output.note(&format!(
            "this work of token {id} keeps running, but can no longer call raftq or submit jobs: {}; restore its rights \
             with `raftq token revoke {id} --hand-over-to OTHER`, or stop all of its user's work with --cancel-jobs",
            parts.join(" and ")
        ));
    }
}

/// Returns the work that has lost its rights, by token.
async fn revoke_tokens<'a>(
    context: &CliContext,
    ids: &[&'a String],
    request: &RevokeRequest,
) -> Result<Vec<(&'a String, DependentWork)>, CliError> {
    let mut affected = Vec::new();
    for id in ids {
        let revoked = context.request(RevokeToken((*id).clone())).body(request).send().await?;
        affected.extend(revoked.work.map(|work| (*id, work)));
        if context.output.is_terminal() {
            context.output.line(&format!("Revoked token {id}."))?;
        }
    }
    Ok(affected)
}

/// Returns the user's schedules that are not paused.
async fn user_schedules(context: &CliContext, user: &str) -> Result<Vec<String>, CliError> {
    let known = context.request(ListSchedules).send().await?.schedules;
    let active = known.into_iter().filter(|schedule| *schedule.created_by == *user && !schedule.paused);
    Ok(active.map(|schedule| schedule.name.to_string()).collect())
}

async fn pause_schedules(context: &CliContext, user: &str) -> Result<Vec<String>, CliError> {
    let names = user_schedules(context, user).await?;
    for name in &names {
        context.request(PauseSchedule(name.clone())).send_json().await?;
    }
    Ok(names)
}

/// Cancels all of the user's unfinished jobs and returns their number.
async fn cancel_user_jobs(context: &CliContext, user: &str) -> Result<u64, CliError> {
    let select = Map::from_iter([("filter".to_owned(), format!("submitted_by = {}", json!(user)).into())]);
    let reason = Some("the token of its submitter was revoked".into());
    let request =
        Operation::Cancel(CancelRequest { kill: true, reason, ..CancelRequest::default() }).bulk_request(select);
    context.bulk(request).try_fold(0, async |canceled, done| Ok(canceled + done.changed)).await
}

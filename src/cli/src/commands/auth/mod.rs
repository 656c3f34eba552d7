//! `raftq auth`: shows the caller's identity and permissions, whether tokens are required, and rejected requests.

mod denials;

use raftq_api::{
    AuthRequest, AuthResponse, DenialView, DeniedRequestView, UserView,
    endpoints::{SetAuth, ShowAuth},
};

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::confirm,
    parse::units,
};

#[derive(Debug, clap::Args)]
pub struct AuthArgs {
    /// `off` allows all requests, `observe` also records the requests that would be denied, and `require` denies
    /// requests without a valid token [default: show the current mode]
    #[arg(value_parser = ["off", "observe", "require"])]
    mode: Option<String>,
    /// Allow commands to run as the node's user, which lets jobs read the node's files
    #[arg(long)]
    same_user: bool,
    /// Skip the confirmation prompt before opening a reachable cluster to unauthenticated clients. Scripts are never
    /// prompted
    #[arg(long, short = 'y')]
    yes: bool,
}

/// Prompts before opening the cluster to unauthenticated clients, if other machines can reach the cluster.
async fn confirm_open_access(context: &CliContext) -> Result<bool, CliError> {
    let response = context.request(ShowAuth).send().await?;
    match response.reachable {
        Some(address) => {
            confirm::confirm_prompt(context, &format!("let anyone who can connect to {address} run commands"))
        }
        None => Ok(true),
    }
}

pub async fn auth(context: &CliContext, args: AuthArgs) -> CliResult {
    let Some(mode) = args.mode else { return show(context).await };
    if mode == "off" && !args.yes && confirm::is_interactive() && !confirm_open_access(context).await? {
        return Ok(ExitKind::Failed);
    }

    let request = AuthRequest { mode: mode.into(), same_user: args.same_user };
    context.request(SetAuth).body(&request).send().await?;
    if &*request.mode == "require" {
        context.output.note(
            "tokens are now required, so workers without one exit; create theirs with \
             `raftq token create NAME --role work`",
        );
    }
    Ok(ExitKind::Ok)
}

async fn show(context: &CliContext) -> CliResult {
    let response = denials::fetch_cluster_denials(context).await?;
    if context.output.is_json() {
        context.output.json(&response)?;
        return Ok(ExitKind::Ok);
    }

    let view: AuthResponse = serde_json::from_value(response).map_err(anyhow::Error::from)?;
    let mut record = vec![("tokens", view.mode.clone())];
    record.extend(view.you.iter().flat_map(describe_identity));
    context.output.record(&record)?;
    if view.you.as_ref().is_some_and(is_queue_restricted) {
        context.output.note("this token cannot set limits or change other settings that apply to all queues");
    }

    let refused = view.refused.unwrap_or_default();
    if !refused.is_empty() {
        context.output.note(if view.mode == "require" { "refused" } else { "would be refused" });
        let rows: Vec<Vec<String>> = refused.iter().map(denial_row).collect();
        context.output.rows(&["user", "request", "reason", "times", "last"], &rows)?;
    }
    Ok(ExitKind::Ok)
}

fn denial_row(denial: &DenialView) -> Vec<String> {
    let DenialView { request, times } = denial;
    let DeniedRequestView { user, method, path, reason, .. } = request;
    let last = units::format_time(times.last_at.0);
    vec![user.clone(), format!("{method} {path}"), reason.clone(), times.count.to_string(), last]
}

/// Returns whether the token's queue scope restricts its role.
fn is_queue_restricted(you: &UserView) -> bool {
    let operates = you.roles.iter().any(|role| matches!(&**role, "operate" | "admin"));
    operates && !you.queues.is_empty() && you.queues.iter().all(|queue| &**queue != "*")
}

/// Describes the caller's identity and permissions.
fn describe_identity(you: &UserView) -> Vec<(&'static str, String)> {
    let end = you.expires_at.map_or_else(|| "never".to_owned(), |at| units::format_time(at.0));
    let queues = if you.queues.is_empty() { "*".to_owned() } else { you.queues.join(",") };
    vec![
        ("user", you.user.to_string()),
        ("token", you.token.to_string()),
        ("roles", you.roles.join(",")),
        ("queues", queues),
        ("ends", end),
        ("may", you.may().collect::<Vec<_>>().join("\n")),
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_restricted_role_is_detected() {
        for (role, queues, expected) in [
            ("operate", &["build"][..], true),
            ("admin", &["build"], true),
            ("operate", &["*"], false),
            ("operate", &[], false),
            ("submit", &["build"], false),
        ] {
            let queues = queues.iter().map(|queue| (*queue).into()).collect();
            let roles = vec![role.into()];
            let you = UserView { token: "t".into(), user: "ann".into(), roles, queues, expires_at: None };
            assert_eq!(is_queue_restricted(&you), expected, "{you:?}");
        }
    }
}

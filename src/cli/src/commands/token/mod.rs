//! `raftq token`: API tokens and their permissions (docs/operations/tokens.md).

mod revoke;

use std::{sync::Arc, time::Duration};

use clap::Subcommand;
use serde_json::json;

use raftq_api::{
    EditTokenRequest, RenewRequest, TokenRequest, TokenView, WallMs,
    endpoints::{CreateToken, DeleteToken, EditToken, ListTokens, RenewToken},
};

use raftq_common::{clock::Clock, token::Secret};

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    parse::units,
    requests::list_entry,
};

#[derive(Debug, clap::Args)]
pub struct TokenArgs {
    #[command(subcommand)]
    command: Option<TokenCommand>,
}

#[derive(Debug, Subcommand)]
enum TokenCommand {
    /// Create a token and print its secret
    #[command(after_help = "The cluster does not store the secret, so you cannot display the secret again.\n\n\
                            Examples:\n  \
                            raftq token create ops --role admin\n  \
                            raftq token create ci --role submit --queue build --expires 90d")]
    Create(CreateArgs),
    /// Generate a bootstrap token for a new cluster
    #[command(after_help = "Pass the token's file to the nodes in RAFTQ_BOOTSTRAP_TOKEN_FILE.\n\n\
                            Examples:\n  raftq token draw > first-token")]
    Draw,
    /// List tokens
    #[command(alias = "ls", after_help = "Examples:\n  raftq token list")]
    List,
    /// Show a token's permissions and lifetime
    #[command(after_help = "Examples:\n  raftq token show k3f9x2ab")]
    Show {
        /// Token ID from `raftq token list`
        #[arg(value_parser = units::parse_name)]
        id: String,
    },
    /// Revoke tokens immediately, or revoke all of a user's access
    #[command(
        after_help = "Examples:\n  raftq token revoke k3f9x2ab\n  raftq token revoke k3f9x2ab --hand-over-to zd5eptwo\n  \
                            raftq token revoke --user ann"
    )]
    Revoke(revoke::RevokeArgs),
    /// Change the permissions of tokens without changing their secrets
    #[command(after_help = "Examples:\n  \
                            raftq token set k3f9x2ab --role submit,read\n  \
                            raftq token set k3f9x2ab --queue '*'")]
    #[command(alias = "edit")]
    Set(EditArgs),
    /// Give a token a new secret
    #[command(
        after_help = "The new secret has its own ID. The token's jobs and schedules continue, even if you revoke or \
                            delete the old ID.\n\n\
                            Examples:\n  raftq token renew k3f9x2ab --overlap 24h > new-token"
    )]
    Renew {
        /// ID of the token to renew
        #[arg(value_parser = units::parse_name)]
        id: String,
        /// Time for which the old secret remains valid
        #[arg(long, value_name = "TIME", default_value = "24h", value_parser = units::parse_duration)]
        overlap: Duration,
        /// Lifetime of the new secret, or `never`
        #[arg(long, value_name = "TIME", default_value = "365d", value_parser = parse_lifetime)]
        expires: TokenLifetime,
    },
    /// Delete expired or revoked tokens from the list
    #[command(
        after_help = "Deleting a token does not change the rights of its jobs, and you can no longer revoke or renew it.\n\n\
                      Examples:\n  raftq token delete k3f9x2ab"
    )]
    Delete {
        /// Token IDs from `raftq token list`
        #[arg(required = true, value_parser = units::parse_name)]
        ids: Vec<String>,
    },
}

#[derive(Debug, clap::Args)]
struct CreateArgs {
    /// Name that describes the token's purpose
    #[arg(value_parser = units::parse_name)]
    name: String,
    /// Role to grant: read, submit, work, operate, admin or backup. Repeatable
    #[arg(long, required = true, value_delimiter = ',', value_name = "ROLE")]
    role: Vec<Box<str>>,
    /// Restrict the token to this queue, or to a prefix such as `build-*`. Repeatable [default: all queues]
    #[arg(long, value_delimiter = ',', value_name = "QUEUE")]
    queue: Vec<String>,
    /// User who owns the token's jobs and idempotency keys [default: the token's name]
    #[arg(long, value_name = "NAME")]
    user: Option<String>,
    /// Allow requests on behalf of any user, for a gateway that serves several people
    #[arg(long)]
    speaks_for_others: bool,
    /// Run the token's jobs as this system user, if the worker allows that user [default: the worker's configured user]
    #[arg(long, value_name = "USER")]
    run_as: Option<String>,
    /// Give all of the token's jobs this tenant [default: each job chooses]
    #[arg(long, value_name = "NAME", value_parser = units::parse_name)]
    tenant: Option<String>,
    /// Lifetime of the token, or `never`
    #[arg(long, value_name = "TIME", default_value = "365d", value_parser = parse_lifetime)]
    expires: TokenLifetime,
}

#[derive(Debug, clap::Args)]
struct EditArgs {
    /// Token IDs from `raftq token list`
    #[arg(required = true, value_parser = units::parse_name)]
    ids: Vec<String>,
    /// Replace the token's roles. Repeatable [default: unchanged]
    #[arg(long, value_delimiter = ',', value_name = "ROLE")]
    role: Vec<Box<str>>,
    /// Replace the token's queues. `*` allows all queues. Repeatable [default: unchanged]
    #[arg(long, value_delimiter = ',', value_name = "QUEUE")]
    queue: Vec<String>,
    /// Rename the token [default: unchanged]
    #[arg(long, value_parser = units::parse_name)]
    name: Option<String>,
    /// Run the token's jobs as this system user, if the worker allows that user [default: unchanged]
    #[arg(long, value_name = "USER")]
    run_as: Option<String>,
    /// Run the token's jobs as the worker's configured user
    #[arg(long, conflicts_with = "run_as")]
    no_run_as: bool,
    /// Give all of the token's jobs this tenant [default: unchanged]
    #[arg(long, value_name = "NAME", value_parser = units::parse_name)]
    tenant: Option<String>,
    /// Let each job choose its tenant
    #[arg(long, conflicts_with = "tenant")]
    no_tenant: bool,
}

/// The lifetime of a token. `None` means that the token never expires.
#[derive(Clone, Copy, Debug)]
struct TokenLifetime(Option<Duration>);

fn parse_lifetime(text: &str) -> Result<TokenLifetime, String> {
    match text {
        "never" => Ok(TokenLifetime(None)),
        text => match units::parse_duration(text)? {
            Duration::ZERO => {
                Err("the token would expire immediately; specify a longer duration, such as 90d, or `never`".to_owned())
            }
            life => Ok(TokenLifetime(Some(life))),
        },
    }
}

impl TokenLifetime {
    fn expires_at(self) -> Option<WallMs> {
        self.0.map(time_from_now)
    }
}

fn time_from_now(time: Duration) -> WallMs {
    WallMs(Clock::system().wall_ms().saturating_add(u64::try_from(time.as_millis()).unwrap_or(u64::MAX)))
}

pub async fn token(context: &CliContext, args: TokenArgs) -> CliResult {
    match args.command.unwrap_or(TokenCommand::List) {
        TokenCommand::Create(args) => create(context, args).await,
        TokenCommand::List => list(context).await,
        TokenCommand::Show { id } => {
            let list = context.request(ListTokens).send_json().await?;
            context.output.document(list_entry::find(&list["tokens"], "token", &id)?)?;
            Ok(ExitKind::Ok)
        }
        TokenCommand::Draw => {
            crate::output::private_stdout::make_stdout_private()?;
            context.output.line(Secret::draw().reveal())?;
            Ok(ExitKind::Ok)
        }
        TokenCommand::Revoke(args) => revoke::revoke(context, args).await,
        TokenCommand::Set(args) => edit(context, args).await,
        TokenCommand::Renew { id, overlap, expires } => renew(context, &id, overlap, expires).await,
        TokenCommand::Delete { ids } => {
            for id in ids {
                context.request(DeleteToken(id)).send().await?;
            }
            Ok(ExitKind::Ok)
        }
    }
}

async fn create(context: &CliContext, args: CreateArgs) -> CliResult {
    let CreateArgs { name, role, queue, user, speaks_for_others, run_as, tenant, expires } = args;
    let request = TokenRequest {
        id: "".into(),
        name: name.into(),
        user: user.map(Into::into),
        roles: role,
        queues: queue.into_iter().map(Into::into).collect(),
        speaks_for_others,
        run_as: run_as.map(Into::into),
        sha256: "".into(),
        expires_at: expires.expires_at(),
    };
    issue_token(context, request, tenant.map(Into::into)).await
}

/// Generates a token, registers its digest with the cluster, and prints the token.
async fn issue_token(context: &CliContext, request: TokenRequest, tenant: Option<Arc<str>>) -> CliResult {
    crate::output::private_stdout::make_stdout_private()?;
    let secret = Secret::draw();
    let request = TokenRequest { id: secret.id().into(), sha256: secret.hexadecimal_digest().into(), ..request };
    context.request(CreateToken).body(&request).send().await?;

    // Nobody has the secret yet, so the token is never used without its tenant.
    if tenant.is_some() {
        let edit = EditTokenRequest { tenant: Some(tenant), ..EditTokenRequest::default() };
        context.request(EditToken(secret.id().to_string())).body(&edit).send().await?;
    }
    print_secret(context, &secret)
}

fn print_secret(context: &CliContext, secret: &Secret) -> CliResult {
    if context.output.is_json() {
        context.output.json(&json!({ "id": secret.id(), "token": secret.reveal() }))?;
    } else {
        context.output.line(secret.reveal())?;
    }
    context.output.note("store the token in a file that only its user can read; it cannot be shown again");
    Ok(ExitKind::Ok)
}

async fn fetch_tokens(context: &CliContext) -> Result<Vec<TokenView>, CliError> {
    Ok(context.request(ListTokens).send().await?.tokens.into_iter().map(|record| record.token).collect())
}

async fn list(context: &CliContext) -> CliResult {
    let list = context.request(ListTokens).send().await?;
    if context.output.is_json() {
        context.output.json(&json!(list))?;
        return Ok(ExitKind::Ok);
    }

    let (tokens, tenants): (Vec<_>, Vec<_>) =
        list.tokens.into_iter().map(|record| (record.token, record.tenant)).unzip();
    let now = WallMs(Clock::system().wall_ms());
    let mut rows: Vec<Vec<String>> = tokens.iter().map(|token| row(token, now)).collect();
    let mut headers = vec!["id", "name", "user", "roles", "queues", "runs as", "ends", "last used"];
    if context.output.is_terminal() && tenants.iter().any(Option::is_some) {
        headers.push("tenant");
        rows.iter_mut().zip(tenants).for_each(|(row, tenant)| row.push(tenant.as_deref().unwrap_or("-").to_owned()));
    }

    if context.output.is_terminal() && tokens.iter().any(|token| token.successor.is_some()) {
        headers.push("successor");
        let successors = tokens.iter().map(|token| token.successor.as_deref().unwrap_or("-").to_owned());
        rows.iter_mut().zip(successors).for_each(|(row, successor)| row.push(successor));
    }

    context.output.rows(&headers, &rows)?;
    for note in restricted_tokens_note(&tokens) {
        context.output.note(&note);
    }
    Ok(ExitKind::Ok)
}

/// Lists the tokens whose queue scope restricts their role.
fn restricted_tokens_note(tokens: &[TokenView]) -> Vec<String> {
    let warnings = [
        (
            "admin",
            "admin rights for some queues only, which allows little more than pausing them; grant all rights with \
             `raftq token set ID --queue '*'`",
        ),
        (
            "operate",
            "operate rights for some queues only, which does not allow setting limits, because limits apply to all \
             queues",
        ),
    ];

    let mut notes = Vec::new();
    for (role, warning) in warnings {
        let affected = tokens.iter().filter(|token| has_restricted_role(token, role));
        let ids: Vec<&str> = affected.map(|token| &*token.id).collect();
        if !ids.is_empty() {
            notes.push(format!("{}: {warning}", ids.join(", ")));
        }
    }
    notes
}

/// Returns whether the token is not revoked, and has `role` for only some queues.
fn has_restricted_role(token: &TokenView, role: &str) -> bool {
    let is_restricted = !token.queues.is_empty() && token.queues.iter().all(|queue| &**queue != "*");
    token.revoked_at.is_none() && is_restricted && token.roles.iter().any(|granted| **granted == *role)
}

fn row(token: &TokenView, now: WallMs) -> Vec<String> {
    let end = match (token.revoked_at, token.expires_at) {
        (Some(_), _) => "revoked".to_owned(),
        (None, Some(end)) if end <= now => "ended".to_owned(),
        (None, Some(end)) => units::format_time(end.0),
        (None, None) => "never".to_owned(),
    };
    let queues = if token.queues.is_empty() { "*".to_owned() } else { token.queues.join(",") };
    let used = token.last_used_at.map_or_else(|| "-".to_owned(), |at| units::format_time(at.0));
    let run_as = token.run_as.as_deref().unwrap_or("-").to_owned();
    let roles = token.roles.join(",");
    vec![token.id.to_string(), token.name.to_string(), token.user.to_string(), roles, queues, run_as, end, used]
}

async fn edit(context: &CliContext, args: EditArgs) -> CliResult {
    let EditArgs { ids, role, queue, name, run_as, no_run_as, tenant, no_tenant } = args;
    let run_as = run_as.map(|user| Some(user.into()));
    let queues = queue.into_iter().map(Into::into).collect::<Vec<_>>();
    let request = EditTokenRequest {
        name: name.map(Into::into),
        roles: Some(role).filter(|roles| !roles.is_empty()),
        queues: Some(queues).filter(|queues| !queues.is_empty()),
        run_as: if no_run_as { Some(None) } else { run_as },
        tenant: if no_tenant { Some(None) } else { tenant.map(|tenant| Some(tenant.into())) },
    };

    if request == EditTokenRequest::default() {
        return Err(CliError::usage(
            "nothing to change; specify --role, --queue, --name, --run-as or --tenant".to_owned(),
        ));
    }
    for id in ids {
        context.request(EditToken(id)).body(&request).send().await?;
    }
    Ok(ExitKind::Ok)
}

async fn renew(context: &CliContext, id: &str, overlap: Duration, expires: TokenLifetime) -> CliResult {
    crate::output::private_stdout::make_stdout_private()?;
    let secret = Secret::draw();
    let request = RenewRequest {
        id: secret.id().into(),
        sha256: secret.hexadecimal_digest().into(),
        expires_at: expires.expires_at(),
        overlap_ms: u64::try_from(overlap.as_millis()).unwrap_or(u64::MAX),
    };
    context.request(RenewToken(id.to_owned())).body(&request).send().await?;
    print_secret(context, &secret)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Create {
        #[command(flatten)]
        args: CreateArgs,
    }

    #[test]
    fn token_expires_after_one_year_by_default() {
        for (flags, days) in
            [(&[][..], Some(365)), (&["--expires", "90d"][..], Some(90)), (&["--expires", "never"][..], None)]
        {
            let create = Create::parse_from([&["create", "ci", "--role", "submit"][..], flags].concat());
            assert_eq!(create.args.expires.0, days.map(|days| Duration::from_secs(days * 86_400)));
        }
    }

    #[test]
    fn queue_restricted_tokens_are_reported() {
        let token = |id: &str, role: &str, queue: &str| -> TokenView {
            let token = json!({
                "id": id, "name": "n", "user": "u", "roles": [role], "queues": [queue], "speaks_for_others": false,
                "created_at": 0, "created_by": "root", "expires_at": null, "revoked_at": null, "last_used_at": null,
            });
            serde_json::from_value(token).unwrap()
        };
        let tokens = [("a", "admin", "q"), ("b", "operate", "q"), ("c", "operate", "*"), ("d", "submit", "q")];
        let notes = restricted_tokens_note(&tokens.map(|(id, role, queue)| token(id, role, queue)));
        let begins = notes.iter().map(|note| note.split(" rights").next().unwrap_or_default()).collect::<Vec<_>>();
        assert_eq!(begins, ["a: admin", "b: operate"]);
    }

    #[test]
    fn immediately_expiring_token_is_rejected() {
        for (text, is_life) in [("0", false), ("0d", false), ("1s", true), ("never", true)] {
            assert_eq!(parse_lifetime(text).is_ok(), is_life, "{text}");
        }
    }
}

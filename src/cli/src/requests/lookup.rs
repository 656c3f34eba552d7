//! Reports the name of a queue, group, limit group or schedule that does not exist, and suggests the nearest name.
//!
//! The API accepts most unknown names, because the first job creates a queue or a group. A command whose success lets a
//! script proceed requires the name. Other commands have nothing to do, and only warn unless they have `--strict`.

use raftq_api::{
    ErrorBody, Field, JobRecord, closest,
    endpoints::{
        GroupListQuery, JobListQuery, LimitListQuery, ListGroups, ListLimits, ListQueues, ListSchedules, ListWorkers,
        ShowGroup, ShowLimit, ShowPool,
    },
};
use raftq_types::error_code::ErrorCode;

use super::{batches, pagination::PAGE_MAX};
use crate::{context::CliContext, error::CliError, parse::selector::SelectorArgs};

/// If there are too many names to read, those that share this many leading characters are the candidates.
const PREFIX_CHARS: usize = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameKind {
    Queue,
    Group,
    Limit,
    Schedule,
}

impl NameKind {
    fn label(self) -> &'static str {
        match self {
            Self::Limit => "limit group",
            Self::Queue | Self::Group | Self::Schedule => self.command(),
        }
    }

    fn command(self) -> &'static str {
        match self {
            Self::Queue => "queue",
            Self::Group => "group",
            Self::Limit => "limit",
            Self::Schedule => "schedule",
        }
    }
}

/// Checks the queue and the group of a selection.
pub async fn check_selection(context: &CliContext, selection: &SelectorArgs) -> Result<(), CliError> {
    for (kind, name) in names_in(selection) {
        check(context, kind, name).await?;
    }
    Ok(())
}

/// Fails if the queue or the group of a selection is unknown.
pub async fn require_selection(context: &CliContext, selection: &SelectorArgs) -> Result<(), CliError> {
    for (kind, name) in names_in(selection) {
        require(context, kind, name).await?;
    }
    Ok(())
}

fn names_in(selection: &SelectorArgs) -> impl Iterator<Item = (NameKind, &str)> {
    let names = [(NameKind::Queue, &selection.queue), (NameKind::Group, &selection.group)];
    names.into_iter().filter_map(|(kind, name)| Some((kind, name.as_deref()?)))
}

/// Fails if the cluster would reject a dependency on the group.
pub async fn require_awaited_group(context: &CliContext, name: &str) -> Result<(), CliError> {
    match batches::read_last_results(context, name).await {
        Ok(page) if page.unknown_group => {}
        Err(failure) if failure.rejection().is_none() => return Err(failure),
        _ => return Ok(()),
    }

    Err(CliError::usage(match Box::pin(nearest(context, NameKind::Group, name)).await {
        Some(meant) => format!("invalid --depends: there is no group `{name}`; did you mean `{meant}`?"),
        None => format!("invalid --depends: {}", raftq_api::unknown_group(name)),
    }))
}

/// Warns and returns false if the name is unknown. With `--strict`, fails instead.
pub async fn check(context: &CliContext, kind: NameKind, name: &str) -> Result<bool, CliError> {
    match Box::pin(describe_absence(context, kind, name)).await {
        Ok(None) => Ok(true),
        Ok(Some(message)) => context.warn_or_fail(not_found(message)).map(|()| false),
        // A narrow token may reject the lookup, and still accept the command.
        Err(failure) if failure.rejection().is_some() && !context.is_strict() => Ok(true),
        Err(failure) => Err(failure),
    }
}

/// Fails if the name is unknown.
pub async fn require(context: &CliContext, kind: NameKind, name: &str) -> Result<(), CliError> {
    Box::pin(describe_absence(context, kind, name)).await?.map_or(Ok(()), |message| Err(not_found(message)))
}

/// Adds the nearest name to the cluster's own rejection of an unknown name.
pub async fn explain(context: &CliContext, kind: NameKind, name: &str, failure: CliError) -> CliError {
    let Some(error) = failure.rejection().filter(|error| error.code == ErrorCode::NotFound) else { return failure };
    match Box::pin(describe_absence(context, kind, name)).await {
        Ok(Some(message)) => CliError::Rejected(ErrorBody { message, ..error.clone() }),
        _ => failure,
    }
}

/// Warns before a setting creates a name that resembles another. Scripts get no warning, because they often create a
/// series of similar names.
pub async fn warn_of_similar(context: &CliContext, kind: NameKind, name: &str) {
    if context.output.is_terminal()
        && matches!(Box::pin(exists(context, kind, name)).await, Ok(false))
        && let Some(meant) = Box::pin(nearest(context, kind, name)).await
    {
        context.output.note(&format!("{} `{name}` is new; did you mean `{meant}`?", kind.label()));
    }
}

pub fn not_found(message: String) -> CliError {
    CliError::Rejected(ErrorBody::new(ErrorCode::NotFound.as_str(), message))
}

/// Returns the report of an unknown name, or `None` if the name exists.
async fn describe_absence(context: &CliContext, kind: NameKind, name: &str) -> Result<Option<String>, CliError> {
    // This settles the usual case with one small request, which needs no more permissions than a selection.
    let has_jobs = has_jobs(context, kind, name).await?;
    if has_jobs == Some(true) {
        return Ok(None);
    }

    let label = kind.label();
    match exists(context, kind, name).await {
        Ok(true) => return Ok(None),
        Ok(false) => {}
        Err(failure) if has_code(&failure, ErrorCode::Forbidden) => {
            if kind == NameKind::Group && batches::read_last_results(context, name).await?.empty_batch {
                return Ok(None);
            }
            return Ok(has_jobs.map(|_| format!("there is no {label} `{name}` with jobs that your token can read")));
        }
        Err(failure) => return Err(failure),
    }

    let hint = match nearest(context, kind, name).await {
        Some(meant) => format!("did you mean `{meant}`?"),
        None => format!("see `raftq {} list`", kind.command()),
    };
    Ok(Some(format!("there is no {label} `{name}`; {hint}")))
}

/// Returns whether the token can read a job with this queue or group, or `None` if one request cannot tell.
async fn has_jobs(context: &CliContext, kind: NameKind, name: &str) -> Result<Option<bool>, CliError> {
    let first = JobListQuery {
        fields: Some(Field::join(&[Field::Id])),
        limit: Some(1),
        archived: Some(true),
        ..JobListQuery::default()
    };
    let query = match kind {
        NameKind::Queue => JobListQuery { queue: Some(name.to_owned()), ..first },
        NameKind::Group => JobListQuery { group: Some(name.to_owned()), ..first },
        NameKind::Limit | NameKind::Schedule => return Ok(None),
    };

    let page = context.read_job_page::<JobRecord>(&query).await?;
    Ok(if page.jobs.is_empty() { page.next.is_none().then_some(false) } else { Some(true) })
}

pub async fn exists(context: &CliContext, kind: NameKind, name: &str) -> Result<bool, CliError> {
    // An unset shell variable gives an empty name, which cannot be part of a path.
    if name.is_empty() {
        return Ok(false);
    }

    match kind {
        NameKind::Queue => {
            let list = context.request(ListQueues).send().await?;
            // Only a limited number of idle queues are listed.
            let may_have_had_jobs = list.other_totals.is_some() || list.queues.iter().any(|queue| &*queue.name == name);
            Ok(may_have_had_jobs || served_queues(context).await?.iter().any(|served| served == name))
        }
        NameKind::Group => match context.request(ShowGroup(name.to_owned())).send_json().await {
            Err(failure) if has_code(&failure, ErrorCode::NotFound) => Ok(false),
            response => response.map(|_| true),
        },
        NameKind::Limit => {
            let limit = context.request(ShowLimit(name.to_owned())).send().await?;
            Ok(limit.max.is_some() || limit.rate.is_some() || limit.blocked_until.is_some() || limit.running > 0)
        }
        NameKind::Schedule => Ok(list_names(context, kind, "").await?.iter().any(|known| known == name)),
    }
}

/// Ignores read errors, because the report is useful without a suggestion.
async fn nearest(context: &CliContext, kind: NameKind, name: &str) -> Option<String> {
    let mut names = list_names(context, kind, "").await.ok()?;
    if names.len() == PAGE_MAX {
        let prefix: String = name.chars().take(PREFIX_CHARS).collect();
        names.extend(list_names(context, kind, &prefix).await.unwrap_or_default());
    }

    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let differs_in_case = names.iter().copied().find(|known| known.eq_ignore_ascii_case(name));
    differs_in_case.or_else(|| closest(name, &names)).map(str::to_owned)
}

/// Lists the names, or one page of them that starts at `prefix` if the list has pages.
async fn list_names(context: &CliContext, kind: NameKind, prefix: &str) -> Result<Vec<String>, CliError> {
    Ok(match kind {
        NameKind::Queue => {
            let mut names = served_queues(context).await?;
            names.extend(context.request(ListQueues).send().await?.queues.iter().map(|queue| queue.name.to_string()));
            names
        }
        NameKind::Group => {
            let query =
                GroupListQuery { prefix: prefix.to_owned(), limit: Some(PAGE_MAX), ..GroupListQuery::default() };
            context.request(ListGroups).query(&query).send().await?.groups.into_iter().map(|group| group.name).collect()
        }
        NameKind::Limit => {
            let query = LimitListQuery { after: Some(prefix.to_owned()), limit: Some(PAGE_MAX), names: None };
            let list = context.request(ListLimits).query(&query).send().await?;
            list.limits.iter().map(|limit| limit.name.to_string()).collect()
        }
        NameKind::Schedule => {
            let list = context.request(ListSchedules).send().await?;
            list.schedules.iter().map(|schedule| schedule.name.to_string()).collect()
        }
    })
}

/// A queue that the pool or a worker serves exists before its first job.
async fn served_queues(context: &CliContext) -> Result<Vec<String>, CliError> {
    let pool = context.request(ShowPool).send().await?;
    let workers = context.request(ListWorkers).send().await?.workers;
    let of_workers = workers.iter().flat_map(|worker| worker.queues.iter().flatten()).cloned();
    Ok(pool.queues.iter().map(ToString::to_string).chain(of_workers).collect())
}

fn has_code(failure: &CliError, code: ErrorCode) -> bool {
    failure.rejection().is_some_and(|error| error.code == code)
}

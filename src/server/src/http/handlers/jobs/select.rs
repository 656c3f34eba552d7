//! GET /v1/selection, and the `select` field of a bulk request.

use raftq_api::endpoints::{SelectPurpose, SelectQuery, SelectResponse};
use raftq_raft::StateView;
use raftq_types::{ids::JobId, refusal::Refusal};
use serde_json::{Map, Value};

use crate::{
    http::{
        error::ApiError,
        request::{
            ApiRequest,
            params::QueryParams,
            response::{JsonResponse, JsonResult},
        },
    },
    views::jobs::{
        list::LIMIT_MAX,
        select::{IdCursor, JobSelector, Purpose, Selection, SelectionForm, SelectorParams, Treatment, parse_ids},
    },
};

/// The selection's fields that take several values.
const LIST_FIELDS: [&str; 5] = ["ids", "among", "state", "status", "index"];

pub async fn select(QueryParams(query): QueryParams<SelectQuery>, call: ApiRequest) -> JsonResult<SelectResponse> {
    let purpose = match query.purpose {
        SelectPurpose::Show => Purpose::Show,
        SelectPurpose::Logs => Purpose::Logs,
        SelectPurpose::Wait | SelectPurpose::StrictWait => Purpose::Wait,
        SelectPurpose::Rerun => Purpose::Rerun,
    };
    let after = query.after.as_deref().unwrap_or("0").parse();
    let after = after.map_err(|_| ApiError::invalid("after", "expected the `next` value of the previous response"))?;

    let params = SelectorParams {
        state: query.state,
        status: query.status,
        queue: query.queue,
        group: query.group,
        name: query.name,
        tenant: query.tenant,
        index: query.index,
        worker: query.worker,
        unique: query.unique,
        key: query.key,
        words: query.words,
        filter: query.filter,
        archived: query.archived,
        ..SelectorParams::default()
    };
    let mut selection = build_selection(&call, params, purpose)?;

    let view = call.view().await?;
    call.run_reader(view, move |view| {
        selection.resolve_group(view)?;
        Ok(read_page(view, &selection, JobId(after)))
    })
    .await
}

/// Parses the `select` field of a request. Also returns the IDs that it lists.
pub(super) fn parse_selection(
    call: &ApiRequest,
    fields: &Map<String, Value>,
    purpose: Purpose,
) -> Result<(Selection, Option<Vec<JobId>>), ApiError> {
    let params = parse_selector(fields)?;
    if params.ids.is_some() && params.among.is_some() {
        return Err(ApiError::invalid("select.among", "cannot be combined with `ids`"));
    }
    let ids = params.ids.as_deref().or(params.among.as_deref()).map(parse_ids).transpose()?;
    Ok((build_selection(call, params, purpose)?, ids))
}

fn build_selection(call: &ApiRequest, params: SelectorParams, purpose: Purpose) -> Result<Selection, ApiError> {
    let (has_ids, states_archived) = (params.ids.is_some(), params.archived.is_some());
    let conditions = call.with_times(|times| Ok(params.parse(times)?))?;

    let archived = (states_archived || conditions.archived).then_some(conditions.archived);
    let form = if has_ids { SelectionForm::Ids } else { SelectionForm::Conditions { archived } };
    let selector = JobSelector { scope: call.read_scope(), redaction: call.redaction(), ..conditions };
    Ok(Selection::new(purpose, form, selector, call.requester()?))
}

fn read_page(view: &StateView, selection: &Selection, after: JobId) -> JsonResponse<SelectResponse> {
    let page = selection.current_selector().page(view, IdCursor::After(after), LIMIT_MAX, &[]);
    let mut response = SelectResponse { next: page.next.map(|id| id.to_string()), ..SelectResponse::default() };

    for job in page.jobs.iter().map(|parts| &parts.job) {
        match selection.treatment(&*page.rows, job) {
            Treatment::Apply | Treatment::ReportUnchanged => response.ids.push(job.id),
            Treatment::Skip(reason) => reason.count_in(&mut response.skipped),
            Treatment::Ignore => {}
        }
    }

    // These reads come last, so that they find a job that has finished since the first page.
    if page.next.is_none() {
        let newest = selection.newest_match(view);
        response.ids.extend(newest);
        response.skipped.add(selection.count_skipped_history(view, newest));
    }
    JsonResponse::json(&response).at_index(page.index)
}

/// Parses `select`, which has the same field names as a list request's query string, but JSON values.
fn parse_selector(fields: &Map<String, Value>) -> Result<SelectorParams, ApiError> {
    let params = fields.iter().map(|(name, value)| Ok((name.clone(), param(name, value)?)));
    let params = params.collect::<Result<Map<String, Value>, ApiError>>()?;
    let bytes = serde_json::to_vec(&params).expect("JSON values encode");
    raftq_api::decode(&bytes).map_err(|refusal| match refusal {
        Refusal::Invalid { field, message } => ApiError::invalid(&format!("select.{field}"), &message),
        other => other.into(),
    })
}

fn param(name: &str, value: &Value) -> Result<Value, ApiError> {
    Ok(match value {
        // A client may send `null` for a missing value, and that must not select every job.
        Value::Null => {
            return Err(ApiError::invalid(
                &format!("select.{name}"),
                "expected a value instead of null; omit the field to match any value",
            ));
        }
        Value::Array(items) if LIST_FIELDS.contains(&name) => {
            items.iter().map(to_plain_string).collect::<Vec<_>>().join(",").into()
        }
        Value::Number(_) => to_plain_string(value).into(),
        Value::Array(_) | Value::Object(_) | Value::Bool(_) | Value::String(_) => value.clone(),
    })
}

fn to_plain_string(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

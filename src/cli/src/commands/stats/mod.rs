//! `raftq stats`: totals, rates and learned resource usage. `--history` covers the last hour, day, week or year.

mod chart;

use raftq_api::HistoryResponse;
use raftq_client::{Method, path_segment};
use serde_json::{Value, json};

use crate::{
    context::CliContext,
    error::{CliResult, ExitKind},
    parse::units,
};

#[derive(Debug, clap::Args)]
pub struct StatsArgs {
    /// Chart the connected node's history over this period. Without a value, charts the last hour
    #[arg(long, value_name = "hour|day|week|year", num_args = 0..=1, default_missing_value = "hour", conflicts_with = "forget")]
    history: Option<HistoryRange>,
    /// Delete this resource group and its learned resource usage
    #[arg(long, value_name = "RESOURCE_GROUP", value_parser = units::parse_name)]
    forget: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum HistoryRange {
    Hour,
    Day,
    Week,
    Year,
}

impl HistoryRange {
    fn name(self) -> &'static str {
        match self {
            HistoryRange::Hour => "hour",
            HistoryRange::Day => "day",
            HistoryRange::Week => "week",
            HistoryRange::Year => "year",
        }
    }

    fn milliseconds(self) -> u64 {
        match self {
            HistoryRange::Hour => 3_600_000,
            HistoryRange::Day => 86_400_000,
            HistoryRange::Week => 604_800_000,
            HistoryRange::Year => 366 * 86_400_000,
        }
    }
}

pub async fn stats(context: &CliContext, args: StatsArgs) -> CliResult {
    if let Some(range) = args.history {
        return history(context, range).await;
    }
    let answer: Value = match &args.forget {
        Some(group) => {
            let path = format!("/v1/stats/groups/{}", path_segment(group));
            context.write(Method::DELETE, &path, &json!({})).await?
        }
        None => context.read("/v1/stats", &[]).await?,
    };
    context.output.document(&answer)?;
    Ok(ExitKind::Ok)
}

async fn history(context: &CliContext, range: HistoryRange) -> CliResult {
    let answer: Value = context.read("/v1/stats/history", &[("range", range.name().to_owned())]).await?;
    let output = &context.output;
    if output.is_json() {
        output.json(&answer)?;
        return Ok(ExitKind::Ok);
    }
    let history: HistoryResponse = serde_json::from_value(answer).map_err(anyhow::Error::from)?;
    match output.is_terminal() {
        true => output.raw(chart::draw(&history, range, output.render_context()).as_bytes())?,
        false => output.rows(&[], &rows(&history))?,
    }
    Ok(ExitKind::Ok)
}

/// Returns a row per data point: time, submitted, succeeded, failed, waiting, and the longest wait in milliseconds.
fn rows(history: &HistoryResponse) -> Vec<Vec<String>> {
    let HistoryResponse { at, submitted, succeeded, failed, waiting, oldest_ms, .. } = history;
    let values = [submitted, succeeded, failed, waiting, oldest_ms];
    let value = |values: &Vec<u64>, point: usize| values.get(point).copied().unwrap_or_default().to_string();
    let row = |(point, at): (usize, &u64)| {
        std::iter::once(units::format_time(*at)).chain(values.iter().map(|values| value(values, point))).collect()
    };
    at.iter().enumerate().map(row).collect()
}

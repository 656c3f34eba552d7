//! `raftq worker list`: lists the workers with their state, capacity and current jobs.

use raftq_api::{
    Field, JobRecord, JobStatus, PoolView, WorkerListResponse, WorkerView,
    endpoints::{JobListQuery, ListWorkers, ShowPool},
};

use super::devices;
use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::{
        format::{Cell, ColumnWidth, RenderContext, Style, relative_time, render_columns},
        humanize,
        vocabulary::describe_failure,
    },
    requests::{decoded::Decoded, pagination::PAGE_MAX, workers::is_pool},
};

const PIPED_FIELDS: [&str; 7] = ["id", "kind", "host", "version", "slots", "last_seen_at", "held"];
/// The minimum terminal width for showing hosts, versions and heartbeats.
const WIDE_LAYOUT_WIDTH: usize = 110;
/// The number of job IDs to show for each worker.
const JOB_IDS_MAX: usize = 3;

type WorkerJson = Decoded<WorkerView>;

#[derive(Debug, clap::Args)]
pub struct WorkersArgs {
    /// List every GPU with its jobs, instead of the workers
    #[arg(long)]
    pub gpus: bool,
}

/// What the table shows in addition to the registry entries.
#[derive(Default)]
struct WorkerActivity {
    pool: Option<PoolView>,
    running: Vec<JobRecord>,
    /// The workers that are paused but not registered. They stay paused when they return.
    absent: Vec<String>,
}

pub async fn workers(context: &CliContext, args: WorkersArgs) -> CliResult {
    let response: Decoded<WorkerListResponse<WorkerJson>> = context.request(ListWorkers).send_as().await?;
    if args.gpus && !context.output.is_json() {
        print_devices(context, &response.workers)?;
        return Ok(ExitKind::Ok);
    }

    let is_absent = |name: &&String| response.workers.iter().all(|worker| worker.id != **name);
    let absent: Vec<String> = response.paused_workers.iter().filter(is_absent).cloned().collect();
    if context.output.is_terminal() {
        print_table(context, &response.workers, absent).await?;
    } else {
        context.output.listing(&PIPED_FIELDS, &response.raw, "workers")?;
        for name in absent.iter().filter(|_| !context.output.is_json()) {
            context.output.note(&format!("worker {name} is paused, but not registered"));
        }
    }

    for worker in &response.workers {
        note_problems(context, worker);
    }
    Ok(ExitKind::Ok)
}

fn note_problems(context: &CliContext, worker: &WorkerJson) {
    if is_silent(worker) {
        let advice = raftq_api::eviction_advice(&worker.id);
        context.output.note(&format!("worker {} is silent, and {advice}", worker.id));
    }
    if let Some(problem) = describe_problem(worker) {
        context.output.note(&format!("worker {} is unhealthy: {problem}", worker.id));
    }
}

fn print_devices(context: &CliContext, workers: &[WorkerJson]) -> std::io::Result<()> {
    let devices = devices::all(workers.iter().map(|worker| &worker.typed));
    if !context.output.is_terminal() {
        return context.output.rows(&[], &devices.iter().map(devices::piped_row).collect::<Vec<_>>());
    }
    if devices.is_empty() {
        return context.output.line("No worker reports its GPUs.");
    }
    context.output.raw(devices::render(&devices, context.output.render_context()).as_bytes())
}

async fn print_table(context: &CliContext, workers: &[WorkerJson], absent: Vec<String>) -> Result<(), CliError> {
    if workers.is_empty() && absent.is_empty() {
        return Ok(context.output.line("No workers. Start a worker with `raftq worker --queue NAME`.")?);
    }

    let query = JobListQuery {
        status: Some(JobStatus::join(&JobStatus::LEASED)),
        fields: Some(Field::join(&[Field::Id, Field::Worker])),
        limit: Some(PAGE_MAX),
        ..JobListQuery::default()
    };
    // The table is useful without these details, which a restricted token may not provide.
    let running = context.read_job_page(&query).await.map_or_default(|page| page.jobs);
    let activity = WorkerActivity { pool: context.request(ShowPool).send().await.ok(), running, absent };
    Ok(context.output.raw(render(workers, &activity, context.output.render_context()).as_bytes())?)
}

fn describe_problem(worker: &WorkerView) -> Option<String> {
    let Some(unhealthy) = &worker.unhealthy else { return worker.trouble.clone() };
    let cause = unhealthy.error.clone().unwrap_or_else(|| describe_failure(Some(&unhealthy.reason), None, None));
    Some(format!("job {} failed to start there but started elsewhere: {cause}", unhealthy.job))
}

fn render(workers: &[WorkerJson], activity: &WorkerActivity, render_context: RenderContext) -> String {
    let devices = devices::all(workers.iter().map(|worker| &worker.typed));
    let layout = TableLayout { has_gpus: !devices.is_empty(), is_wide: render_context.width >= WIDE_LAYOUT_WIDTH };

    let registered = workers.iter().map(|worker| layout.row(worker, activity, render_context.now));
    let absent = activity.absent.iter().map(|name| vec![Cell::from(name), Cell::new("paused, offline", Style::Held)]);
    let rows: Vec<Vec<Cell>> = registered.chain(absent).collect();
    render_columns(&layout.headings(), &rows, render_context) + &devices::render_section(&devices, render_context)
}

/// Which optional columns the table has.
#[derive(Clone, Copy)]
struct TableLayout {
    has_gpus: bool,
    is_wide: bool,
}

impl TableLayout {
    fn headings(self) -> Vec<(&'static str, ColumnWidth)> {
        let mut headings = ["WORKER", "STATUS", "SLOTS", "JOBS"].map(|name| (name, ColumnWidth::Content)).to_vec();
        if self.has_gpus {
            headings.push(("GPUS", ColumnWidth::Content));
        }
        headings.extend([("QUEUES", ColumnWidth::Capped), ("RESOURCES", ColumnWidth::Fill)]);
        if self.is_wide {
            headings.extend([("HOST", ColumnWidth::Capped), ("VERSION", ColumnWidth::Capped)]);
            headings.push(("LAST SEEN", ColumnWidth::Optional));
        }
        headings
    }

    fn row(self, worker: &WorkerJson, activity: &WorkerActivity, now: u64) -> Vec<Cell> {
        let pool = activity.pool.as_ref().filter(|_| is_pool(worker));
        // A worker that prefetches holds more jobs than it has slots.
        let slots = worker
            .slots
            .map_or_else(|| worker.held.to_string(), |slots| format!("{}/{slots}", worker.held.min(slots.into())));
        let queues = match pool {
            Some(pool) => pool.queues.join(", "),
            None => humanize::value("", &worker.raw["metadata"]["queues"]),
        };
        let mut resources = humanize::named_resources(&worker.raw["named_resources"]);
        resources.extend(humanize::capacity(&worker.raw["resources"]));

        let mut row = vec![Cell::from(&worker.id), status(worker, pool), slots.into()];
        row.push(job_ids(&worker.id, &activity.running).into());
        if self.has_gpus {
            row.push(devices::summarize(&worker.gpus).into());
        }
        row.extend([queues, resources.join(", ")].map(Cell::from));
        if self.is_wide {
            row.extend(["host", "version"].map(|name| Cell::from(humanize::value(name, &worker.raw[name]))));
            let last_seen = worker.raw["last_seen_at"].as_u64().map(|at| relative_time(at, now));
            row.push(Cell::new(last_seen.unwrap_or_default(), Style::Dim));
        }
        row
    }
}

fn is_silent(worker: &WorkerJson) -> bool {
    worker.raw["silent"] == true
}

fn status(worker: &WorkerJson, pool: Option<&PoolView>) -> Cell {
    if is_silent(worker) {
        Cell::new("silent", Style::Bad)
    } else if worker.paused {
        Cell::new("paused", Style::Held)
    } else if pool.is_some_and(|pool| !pool.active) {
        Cell::new("off", Style::Dim)
    } else if worker.raw["on_leader"] == false {
        Cell::new("not leader", Style::Dim)
    } else if worker.unhealthy.is_some() || worker.trouble.is_some() {
        Cell::new("unhealthy", Style::Bad)
    } else if worker.held > 0 {
        Cell::new("busy", Style::Busy)
    } else {
        Cell::new("idle", Style::Good)
    }
}

fn job_ids(worker: &str, running: &[JobRecord]) -> String {
    let jobs = running.iter().filter(|job| job.worker.as_deref() == Some(worker));
    let mut ids: Vec<String> = jobs.take(JOB_IDS_MAX + 1).map(|job| job.id.to_string()).collect();
    if let Some(overflow) = ids.get_mut(JOB_IDS_MAX) {
        *overflow = "…".to_owned();
    }
    if ids.is_empty() { "-".to_owned() } else { ids.join(",") }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::requests::decoded::sample;

    #[test]
    fn render_workers_shows_state_jobs_and_devices() {
        let workers = [
            json!({ "id": "gpu-1", "slots": 4, "held": 1, "paused": true, "named_resources": { "gpu": [1, 1] },
                    "resources": { "cores": 8 }, "metadata": { "queues": ["etl"] } }),
            json!({ "id": "w\u{7}", "unhealthy": { "job": 9, "reason": "not_found" } }),
        ];
        let workers: [WorkerJson; 2] = workers.map(sample);
        let activity = WorkerActivity {
            running: vec![sample(json!({ "id": 17, "worker": "gpu-1" })).typed],
            ..Default::default()
        };
        let expected = "WORKER  STATUS     SLOTS  JOBS  QUEUES  RESOURCES\n\
                        gpu-1   paused     1/4    17    etl     gpu (2 devices), 8 cores\n\
                        w\\x07   unhealthy  0      -     -\n";
        assert_eq!(render(&workers, &activity, RenderContext { width: 80, color: false, now: 0 }), expected);
        let problem = describe_problem(&workers[1]);
        assert_eq!(problem.as_deref(), Some("job 9 failed to start there but started elsewhere: program not found"));
    }
}

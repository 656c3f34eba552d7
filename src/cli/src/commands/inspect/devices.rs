//! The GPUs in `raftq worker list`.

use raftq_api::{GpuView, WorkerView};

use crate::output::format::{Cell, ColumnWidth, RenderContext, Style, pluralize, render_columns};

/// With more devices than this, the list of workers shows only the devices that need attention.
const LISTED_MAX: usize = 16;

/// A device and the ID of its worker.
pub type WorkerDevice<'a> = (&'a str, &'a GpuView);

pub fn all<'a>(workers: impl Iterator<Item = &'a WorkerView>) -> Vec<WorkerDevice<'a>> {
    workers.flat_map(|worker| worker.gpus.iter().map(|device| (worker.id.as_str(), device))).collect()
}

/// Summarizes a worker's devices, such as `3/8 busy, 1 paused`.
pub fn summarize(devices: &[GpuView]) -> String {
    if devices.is_empty() {
        return "-".to_owned();
    }
    let count = |is_counted: fn(&GpuView) -> bool| devices.iter().filter(|device| is_counted(device)).count();
    let others =
        [(count(|device| device.paused), "paused"), (count(|device| device.suspected_failures > 0), "suspected")];
    let others = others.into_iter().filter(|(count, _)| *count > 0).map(|(count, label)| format!("{count} {label}"));
    let busy = format!("{}/{} busy", count(|device| !device.jobs.is_empty()), devices.len());
    [busy].into_iter().chain(others).collect::<Vec<_>>().join(", ")
}

/// Renders the section that follows the table of workers.
pub fn render_section(devices: &[WorkerDevice], context: RenderContext) -> String {
    let is_listed =
        |(_, device): &WorkerDevice| devices.len() <= LISTED_MAX || device.paused || device.suspected_failures > 0;
    let listed: Vec<WorkerDevice> = devices.iter().copied().filter(is_listed).collect();
    let table = if listed.is_empty() { String::new() } else { format!("\n{}", render(&listed, context)) };
    match devices.len() - listed.len() {
        0 => table,
        omitted => format!("{table}{}: raftq worker list --gpus\n", pluralize(omitted as u64, "more GPU")),
    }
}

pub fn render(devices: &[WorkerDevice], context: RenderContext) -> String {
    let row = |(worker, device): &WorkerDevice| {
        let (status, style) = status(device);
        let note = match device.suspected_failures {
            0 => String::new(),
            jobs => format!("{} failed here and succeeded elsewhere", pluralize(jobs.into(), "job")),
        };
        vec![Cell::from(worker), Cell::from(&device.id), Cell::new(status, style), job_ids(device).into(), note.into()]
    };
    let mut headings = ["WORKER", "GPU", "STATUS"].map(|name| (name, ColumnWidth::Content)).to_vec();
    headings.extend([("JOBS", ColumnWidth::Fill), ("", ColumnWidth::Fill)]);
    render_columns(&headings, &devices.iter().map(row).collect::<Vec<_>>(), context)
}

/// Returns the worker, the device, its status, its jobs, and the number of suspected failures.
pub fn piped_row((worker, device): &WorkerDevice) -> Vec<String> {
    let status = status(device).0.to_owned();
    vec![(*worker).to_owned(), device.id.clone(), status, job_ids(device), device.suspected_failures.to_string()]
}

fn status(device: &GpuView) -> (&'static str, Style) {
    match device {
        GpuView { paused: true, .. } => ("paused", Style::Held),
        GpuView { suspected_failures: 1.., .. } => ("suspected", Style::Bad),
        GpuView { jobs, .. } if jobs.is_empty() => ("idle", Style::Good),
        GpuView { .. } => ("busy", Style::Busy),
    }
}

fn job_ids(device: &GpuView) -> String {
    let ids: Vec<String> = device.jobs.iter().map(ToString::to_string).collect();
    if ids.is_empty() { "-".to_owned() } else { ids.join(",") }
}

//! `raftq queue show`, `raftq worker show` and `raftq node show`: print one entry of the noun's list.

use raftq_api::endpoints::{ListQueues, ListWorkers};

use crate::{
    context::CliContext,
    error::{CliError, CliResult, ExitKind},
    output::queue_table,
    requests::{
        list_entry,
        lookup::{self, NameKind},
        node_statuses::collect_statuses,
    },
};

/// The entry to show, by its name or ID.
#[derive(Debug)]
pub enum ListEntry {
    Queue(String),
    Worker(String),
    Node(u64),
}

pub async fn run(context: &CliContext, entry: ListEntry) -> CliResult {
    match entry {
        ListEntry::Queue(name) => show_queue(context, &name).await?,
        ListEntry::Worker(id) => {
            let list = context.request(ListWorkers).send_json().await?;
            context.output.document(list_entry::find(&list["workers"], "worker", &id)?)?;
        }
        ListEntry::Node(id) => {
            let cluster = collect_statuses(context).await?.raw;
            context.output.document(list_entry::find(&cluster["members"], "node", &id.to_string())?)?;
        }
    }
    Ok(ExitKind::Ok)
}

async fn show_queue(context: &CliContext, name: &str) -> Result<(), CliError> {
    let output = &context.output;
    let mut list = context.request(ListQueues).send_decoded().await?;
    let queue = match list_entry::find(&list.raw["queues"], "queue", name) {
        Ok(queue) => queue,
        Err(failure) => return Err(lookup::explain(context, NameKind::Queue, name, failure).await),
    };

    if output.is_terminal() {
        list.typed.queues.retain(|queue| &*queue.name == name);
        return Ok(output.raw(queue_table::render_all(&list.typed, output.render_context()).as_bytes())?);
    }

    // The entry has only the queue's own pause.
    if list.paused {
        output.note("all queues are paused");
    }
    Ok(output.document(queue)?)
}

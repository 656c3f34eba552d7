//! Warns if no worker serves a new job's queue. With a misspelled queue name, the job would wait silently.

use raftq_api::{
    Field, JobRecord, PoolView, WaitCause, endpoints::ShowPool, near, spec::exec_args::format_command_line,
};

use crate::context::CliContext;

/// Warns only on a terminal, because a program can legitimately submit jobs before its workers start.
pub async fn warn_if_unserved(context: &CliContext, id: u64, queue: Option<&str>) {
    let Some(queue) = queue.filter(|_| context.output.is_terminal()) else { return };
    // The job is already submitted, so ignore read errors.
    let Ok(job) = context.read_job(id, &[Field::WaitReasons, Field::Ops]).await else {
        return;
    };
    let Ok(pool) = context.request(ShowPool).send().await else { return };
    if let Some(remark) = unserved_warning(queue, &job, &pool) {
        context.output.note(&remark);
    }
}

fn unserved_warning(queue: &str, job: &JobRecord, pool: &PoolView) -> Option<String> {
    let is_unserved = job.wait_reasons.iter().any(|reason| reason.cause == WaitCause::NoWorker);
    if !is_unserved {
        return None;
    }
    if let Some(function) = job.ops.first().and_then(|op| raftq_api::function_name(&op.kind)) {
        return Some(format!("no worker runs {function} in queue `{queue}`: start the application's worker"));
    }

    let served: Vec<&str> = pool.queues.iter().map(|name| &**name).collect();
    let then = match near(queue, &served) {
        Some(meant) => format!("did you mean {meant}?"),
        None => format!("start one with `raftq worker --queue {}`", format_command_line([queue])),
    };
    Some(format!("no worker serves queue `{queue}`: {then}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queue_without_workers_warns_with_suggestion() {
        let pool = PoolView { queues: vec!["default".into(), "mail".into()], ..PoolView::default() };
        let unserved = JobRecord { wait_reasons: vec![WaitCause::NoWorker.into()], ..JobRecord::default() };
        assert_eq!(
            unserved_warning("defualt", &unserved, &pool).as_deref(),
            Some("no worker serves queue `defualt`: did you mean `default`?")
        );
        let other = unserved_warning("warehouse", &unserved, &pool).unwrap();
        assert!(other.ends_with("`raftq worker --queue warehouse`"), "{other}");
        assert!(unserved_warning("x$(date)", &unserved, &pool).unwrap().ends_with("--queue 'x$(date)'`"));
        assert_eq!(unserved_warning("mail", &JobRecord::default(), &pool), None);
    }
}

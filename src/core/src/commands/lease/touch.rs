//! The `start` and `touch` calls, which renew a lease.

use std::sync::Arc;

use raftq_types::{
    applied::Effect,
    command::NewLogEntry,
    ids::{ClusterMs, JobId},
    job::{Job, Json, Lease, LeaseOwner, OpStatus},
};

use crate::{
    context::{ApplyContext, authorized_job::AuthorizedJob, job_log, writer::JobRowWriter},
    rows::keys,
};

/// What a holder sends along with a renewal.
pub struct TouchReport<'a> {
    /// The kind and the text of each line.
    pub log: &'a [(Box<str>, Box<str>)],
    pub log_seq: Option<u64>,
    pub progress: Option<&'a Json>,
    pub checkpoint: Option<&'a Json>,
}

/// Moves a reserved op to running. For a running op, the call reports the start of a prefetched job, or updates the
/// host and process ID. Below feature level 12, it then does not renew the lease.
pub fn start(context: &mut ApplyContext, target: AuthorizedJob, host: Option<&str>, pid: Option<u32>) {
    let job = context.live_job(target.id()).expect("a job under a lease is live");
    if matches!(job.current_op().status, OpStatus::Reserved(_)) {
        context.change(target, |job, writer| {
            job.start(writer.clocks.wall);
            set_holder(job, host, pid);
            renew(current_lease(job), writer.clocks.cluster);
            job.start_time_limit(writer.clocks.cluster);
        });
    } else if context.state.rules().offers {
        context.change_silently(target, |job, writer| {
            let was_prefetched = current_lease(job).is_prefetched();
            set_holder(job, host, pid);
            renew(current_lease(job), writer.clocks.cluster);

            // The time that a prefetched job spent waiting for a slot does not count toward its limit.
            if was_prefetched {
                job.start_time_limit(writer.clocks.cluster);
            }
        });
    } else if host.is_some() || pid.is_some() || job.lease().is_some_and(|lease| lease.holder.prefetched) {
        context.change_silently(target, |job, _| set_holder(job, host, pid));
    }
}

pub fn current_lease(job: &mut Job) -> &mut Lease {
    job.current_op_mut().status.lease_mut().expect("a running or reserved op has a lease")
}

fn set_holder(job: &mut Job, host: Option<&str>, pid: Option<u32>) {
    let lease = current_lease(job);
    let host = host.map_or_else(|| lease.holder.host.clone(), Into::into);
    let holder =
        LeaseOwner { host, pid: pid.unwrap_or(lease.holder.pid), prefetched: false, ..(*lease.holder).clone() };

    // The jobs of a claim share their holder for as long as it is unchanged.
    if holder != *lease.holder {
        lease.holder = Arc::new(holder);
    }
}

/// Renews the lease. The new deadline is measured from now, not from the old deadline.
pub fn touch(context: &mut ApplyContext, target: AuthorizedJob, report: &TouchReport) {
    let id = target.id();
    let has_new_lines = context.change_silently(target, |job, writer| {
        renew(current_lease(job), writer.clocks.cluster);
        add_log(job, writer, report.log, report.log_seq)
    });

    if let Some(progress) = report.progress {
        context.state.changes.put(keys::Progress(id), progress.clone());
    }
    if let Some(checkpoint) = report.checkpoint {
        context.state.changes.put(keys::Checkpoint(id), checkpoint.clone());
    }

    // Renewals are frequent, so the job's readers wake only if there is something new to show.
    if has_new_lines || report.progress.is_some() {
        wake_readers(context, id);
    }
}

/// Appends log entries that include emitted values, unless they are duplicates.
pub fn add_entries(context: &mut ApplyContext, target: AuthorizedJob, entries: &[NewLogEntry], seq: Option<u64>) {
    if context.change_silently(target, |job, writer| append_once(job, writer, entries.iter().cloned(), seq)) {
        wake_readers(context, target.id());
    }
}

fn wake_readers(context: &mut ApplyContext, id: JobId) {
    let job = context.live_job(id).expect("a job under a lease is live");
    let queue = job.shape.queue.clone();
    let status = job.status();
    let state = job.state();
    context.emit(Effect::Changed { job: id, queue, was: status, status, state });
}

/// Resets a lease's deadline. A pool lease has no deadline while its node is the leader, and the deadline that it
/// receives afterward cannot be extended (docs/guides/retries.md, Lost workers).
pub fn renew(lease: &mut Lease, now: ClusterMs) {
    if lease.holder.leader_term.is_none() {
        lease.deadline = Some(now.after(lease.length_ms));
    }
}

/// Appends log lines unless they are duplicates. Returns whether any lines were appended.
pub fn add_log(job: &mut Job, writer: &mut JobRowWriter, lines: &[(Box<str>, Box<str>)], seq: Option<u64>) -> bool {
    let entries = lines.iter().cloned().map(|(kind, text)| NewLogEntry::Line { kind, text });
    append_once(job, writer, entries, seq)
}

fn append_once(
    job: &mut Job,
    writer: &mut JobRowWriter,
    entries: impl ExactSizeIterator<Item = NewLogEntry>,
    seq: Option<u64>,
) -> bool {
    // A holder that missed a response sends the same entries again, with the same sequence number.
    let lease = current_lease(job);
    if let Some(seq) = seq {
        if seq < lease.log_next {
            return false;
        }
        lease.log_next = seq.saturating_add(1);
    }

    let has_entries = entries.len() > 0;
    job_log::append(job, writer, entries);
    has_entries
}

//! The thread that writes long outputs to files. Only this thread waits for the disk.

use std::{
    collections::BTreeSet,
    io::{self, Read},
    os::unix::net::UnixStream,
    sync::Arc,
    thread,
};

use raftq_output::{AttemptId, OutputStore, StoreError};

use super::RunnerInner;
use crate::protocol::{
    FromSupervisor,
    output_frame::{FrameHeader, FrameKind, HEADER_BYTES},
};

/// The maximum chunk size. The supervisor forwards each read as a separate chunk.
const CHUNK_BYTES_MAX: u64 = 1 << 20;

/// Starts a thread that stores a supervisor's output until the socket closes.
pub fn spawn_writer(shared: &Arc<RunnerInner>, socket: UnixStream, outputs: Arc<OutputStore>) {
    let shared = Arc::clone(shared);
    let started = thread::Builder::new().name("output".to_owned()).spawn(move || {
        let mut open = BTreeSet::new();
        if let Err(error) = store_frames(&shared, socket, &outputs, &mut open) {
            tracing::warn!(%error, "cannot decode command output; the output files are truncated");
        }
        // The commands are gone with their supervisor.
        open.into_iter().for_each(|run| outputs.close_attempt(run));
    });
    if let Err(error) = started {
        tracing::error!(%error, "cannot store long command output");
    }
}

/// Stores frames until the supervisor closes the socket. `open` tracks the attempts whose end has not arrived.
fn store_frames(
    shared: &RunnerInner,
    mut socket: UnixStream,
    outputs: &OutputStore,
    open: &mut BTreeSet<AttemptId>,
) -> io::Result<()> {
    let mut header = [0; HEADER_BYTES];
    let mut bytes = Vec::new();
    loop {
        match socket.read_exact(&mut header) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            read => read?,
        }
        let Some(FrameHeader { run, kind }) = FrameHeader::decode(&header) else {
            return Err(io::ErrorKind::InvalidData.into());
        };

        match kind {
            FrameKind::Chunk { stream, offset, bytes: length } if length <= CHUNK_BYTES_MAX => {
                bytes.resize(length as usize, 0);
                socket.read_exact(&mut bytes)?;

                open.insert(run);
                let stored = outputs.put(run, stream, offset, &bytes);
                outputs.mark_local(run);
                if let Err(StoreError { error, is_news }) = stored {
                    outputs.record_lost_bytes(length);
                    if is_news {
                        tracing::warn!(job = run.job.0, %error, "cannot store output");
                        log_to_job(shared, run, &error);
                    }
                }
            }
            FrameKind::Chunk { .. } => return Err(io::ErrorKind::InvalidData.into()),
            FrameKind::End => {
                open.remove(&run);
                outputs.close_attempt(run);
            }
        }
    }
}

/// Adds a line to the job's log, as if its command had written it.
fn log_to_job(shared: &RunnerInner, run: AttemptId, error: &str) {
    let lines = vec![format!("log cannot store part of the output: {error}")];
    shared.deliver(FromSupervisor::Lines { lease: run.lease.0, lines, dropped: 0 });
}

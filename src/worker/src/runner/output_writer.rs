//! The thread that writes long outputs to files. Only this thread waits for the disk.

use std::{
    collections::BTreeSet,
    io::{self, Read},
    os::unix::net::UnixStream,
    sync::Arc,
    thread,
};

use raftq_common::output_store::{NotKept, Outputs, Run};

use super::Shared;
use crate::protocol::{
    FromSupervisor,
    output_frame::{HEAD_BYTES, Head, What},
};

/// The maximum chunk size. The supervisor forwards each read as a separate chunk.
const PIECE_BYTES_MAX: u64 = 1 << 20;

/// Starts a thread that stores a supervisor's output until the socket closes.
pub fn keep(shared: &Arc<Shared>, socket: UnixStream, outputs: Arc<Outputs>) {
    let shared = Arc::clone(shared);
    let started = thread::Builder::new().name("output".to_owned()).spawn(move || {
        let mut open = BTreeSet::new();
        if let Err(error) = take(&shared, socket, &outputs, &mut open) {
            tracing::warn!(%error, "output of commands not understood; their files end here");
        }
        // The commands are gone with their supervisor.
        open.into_iter().for_each(|run| outputs.end(run));
    });
    if let Err(error) = started {
        tracing::error!(%error, "long outputs of commands are not kept");
    }
}

fn take(shared: &Shared, mut socket: UnixStream, outputs: &Outputs, open: &mut BTreeSet<Run>) -> io::Result<()> {
    let (mut head, mut bytes) = ([0; HEAD_BYTES], Vec::new());
    loop {
        match socket.read_exact(&mut head) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(()),
            read => read?,
        }
        let Some(Head { run, what }) = Head::decode(&head) else { return Err(io::ErrorKind::InvalidData.into()) };
        match what {
            What::Piece { stream, offset, bytes: length } if length <= PIECE_BYTES_MAX => {
                bytes.resize(length as usize, 0);
                socket.read_exact(&mut bytes)?;
                open.insert(run);
                let stored = outputs.put(run, stream, offset, &bytes);
                outputs.mark_local(run);
                if let Err(NotKept { error, is_news }) = stored {
                    outputs.lose(length);
                    if is_news {
                        tracing::warn!(job = run.job.0, %error, "output not kept");
                        tell(shared, run, &error);
                    }
                }
            }
            What::Piece { .. } => return Err(io::ErrorKind::InvalidData.into()),
            What::End => {
                open.remove(&run);
                outputs.end(run);
            }
        }
    }
}

/// Adds a line to the job's log, as if its command had written it.
fn tell(shared: &Shared, run: Run, error: &str) {
    let lines = vec![format!("log a part of the output is not kept: {error}")];
    shared.deliver(FromSupervisor::Lines { lease: run.lease.0, lines, dropped: 0 });
}

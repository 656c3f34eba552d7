//! Serves one connection by reading commands and sending the responses in order.

use std::{io, sync::Arc};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;

use super::{Session, state::BridgeState};
use crate::{
    protocol::{
        command::{Command, ParseError, PutArgs},
        framing::{FramedStream, InputLine},
        response::{CommandResult, ErrorResponse, line},
    },
    reserve::{WaitResult, WakeReason},
};

const BAD_FORMAT: ErrorResponse = ErrorResponse::Status("BAD_FORMAT");
/// The CRLF that follows a body.
const TRAILER: &[u8] = b"\r\n";

/// Serves a client until it disconnects or the process stops, and then releases the client's jobs.
pub async fn serve<S: AsyncRead + AsyncWrite + Unpin>(bridge: Arc<BridgeState>, stream: S, stop: CancellationToken) {
    let mut session = Session::new(Arc::clone(&bridge));
    let mut wire = FramedStream::new(stream);
    let ended = Box::pin(stop.run_until_cancelled(serve_commands(&mut wire, &mut session))).await;
    if let Some(Err(error)) = ended {
        tracing::debug!(%error, session = session.number, "connection failed");
    }
    let released = bridge.release_all(session.number);
    // Close the connection before the client's jobs become available to other clients.
    drop(wire);
    released.await;
}

async fn serve_commands<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut FramedStream<S>,
    session: &mut Session,
) -> io::Result<()> {
    while let Some(sent) = wire.read_line().await? {
        let reply = match parse(&sent) {
            Ok((verb, command)) => {
                session.bridge.counters.record_command(verb);
                tracing::debug!(session = session.number, ?verb, "command");
                match command {
                    Command::Quit => return Ok(()),
                    Command::Put(put) => match receive_put(wire, session, put).await? {
                        Some(reply) => reply,
                        None => return Ok(()),
                    },
                    Command::Reserve => reserve(wire, session, None).await,
                    Command::ReserveWithTimeout { timeout_s } => reserve(wire, session, Some(timeout_s)).await,
                    command => session.execute(command).await,
                }
            }
            Err(refusal) => Err(refusal),
        };

        match reply {
            Ok(answer) => wire.send(&answer).await?,
            Err(ErrorResponse::Status(word)) => wire.send(&line(word.to_owned())).await?,
            Err(ErrorResponse::Disconnect) => return Ok(()),
        }
    }
    Ok(())
}

fn parse(line: &InputLine) -> Result<(crate::protocol::command::CommandName, Command), ErrorResponse> {
    let InputLine::Complete(line) = line else { return Err(BAD_FORMAT) };
    Command::parse(line).map_err(|fault| match fault {
        ParseError::BadFormat => BAD_FORMAT,
        ParseError::Unknown => ErrorResponse::Status("UNKNOWN_COMMAND"),
    })
}

/// Reads the body of a `put` and submits the job. Returns `None` if the connection closes partway through the body.
async fn receive_put<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut FramedStream<S>,
    session: &mut Session,
    put: PutArgs,
) -> io::Result<Option<CommandResult>> {
    if put.size > session.bridge.options.job_bytes_max {
        let is_whole = wire.skip(u64::from(put.size) + TRAILER.len() as u64).await?;
        return Ok(is_whole.then_some(Err(ErrorResponse::Status("JOB_TOO_BIG"))));
    }
    if put.has_trailing_garbage {
        return Ok(Some(Err(BAD_FORMAT)));
    }

    session.mark_producer();
    let size = put.size as usize;
    let Some(body): Option<Bytes> = wire.read_body(size + TRAILER.len()).await? else { return Ok(None) };
    if &body[size..] != TRAILER {
        return Ok(Some(Err(ErrorResponse::Status("EXPECTED_CRLF"))));
    }

    Ok(Some(session.put(put, body.slice(..size)).await))
}

/// Waits for a job. If the client closes its sending side, the wait is treated as timed out.
async fn reserve<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut FramedStream<S>,
    session: &mut Session,
    timeout_s: Option<u32>,
) -> CommandResult {
    session.bridge.wait_for_releases().await;
    let (mut waiting, _in_line) = session.reserve(timeout_s);
    let end = tokio::select! {
        end = waiting.wait() => end,
        () = wire.wait_for_eof() => waiting.cancel().unwrap_or(WaitResult::NoJob(WakeReason::TimedOut)),
    };
    session.reserve_response(end)
}

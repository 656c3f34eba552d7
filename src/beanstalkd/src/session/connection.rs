//! Serves one connection by reading commands and sending the responses in order.

use std::{io, sync::Arc};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio_util::sync::CancellationToken;

use super::{Session, state::Door};
use crate::{
    protocol::{
        command::{Command, Fault, Put},
        framing::{Line, Wire},
        response::{Refusal, Reply, line},
    },
    reserve::{End, Why},
};

const BAD_FORMAT: Refusal = Refusal::Word("BAD_FORMAT");
/// The CRLF that follows a body.
const TRAILER: &[u8] = b"\r\n";

/// Serves a client until it disconnects or the process stops, and then releases the client's jobs.
pub async fn serve<S: AsyncRead + AsyncWrite + Unpin>(door: Arc<Door>, stream: S, stop: CancellationToken) {
    let mut session = Session::new(Arc::clone(&door));
    let mut wire = Wire::new(stream);
    let ended = stop.run_until_cancelled(converse(&mut wire, &mut session)).await;
    if let Some(Err(error)) = ended {
        tracing::debug!(%error, session = session.number, "a connection broke");
    }
    // Close the connection before the client's jobs become available to other clients.
    drop(wire);
    door.release_all(session.number).await;
}

async fn converse<S: AsyncRead + AsyncWrite + Unpin>(wire: &mut Wire<S>, session: &mut Session) -> io::Result<()> {
    while let Some(sent) = wire.line().await? {
        let reply = match parse(&sent) {
            Ok((verb, command)) => {
                session.door.counters.command(verb);
                tracing::debug!(session = session.number, ?verb, "command");
                match command {
                    Command::Quit => return Ok(()),
                    Command::Put(put) => match receive(wire, session, put).await? {
                        Some(reply) => reply,
                        None => return Ok(()),
                    },
                    Command::Reserve => reserve(wire, session, None).await,
                    Command::ReserveWithTimeout { timeout_s } => reserve(wire, session, Some(timeout_s)).await,
                    command => session.act(command).await,
                }
            }
            Err(refusal) => Err(refusal),
        };
        match reply {
            Ok(answer) => wire.send(&answer).await?,
            Err(Refusal::Word(word)) => wire.send(&line(word.to_owned())).await?,
            Err(Refusal::Hangup) => return Ok(()),
        }
    }
    Ok(())
}

fn parse(line: &Line) -> Result<(crate::protocol::command::Verb, Command), Refusal> {
    let Line::Whole(line) = line else { return Err(BAD_FORMAT) };
    Command::parse(line).map_err(|fault| match fault {
        Fault::BadFormat => BAD_FORMAT,
        Fault::Unknown => Refusal::Word("UNKNOWN_COMMAND"),
    })
}

/// Reads the body of a `put` and submits the job. Returns `None` if the connection closes partway through the body.
async fn receive<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut Wire<S>,
    session: &mut Session,
    put: Put,
) -> io::Result<Option<Reply>> {
    if put.size > session.door.options.job_bytes_max {
        let is_whole = wire.skip(u64::from(put.size) + TRAILER.len() as u64).await?;
        return Ok(is_whole.then_some(Err(Refusal::Word("JOB_TOO_BIG"))));
    }
    if put.has_rubbish {
        return Ok(Some(Err(BAD_FORMAT)));
    }
    session.becomes_producer();
    let size = put.size as usize;
    let Some(body): Option<Bytes> = wire.body(size + TRAILER.len()).await? else { return Ok(None) };
    if &body[size..] != TRAILER {
        return Ok(Some(Err(Refusal::Word("EXPECTED_CRLF"))));
    }
    Ok(Some(session.put(put, body.slice(..size)).await))
}

/// Waits for a job. If the client closes its sending side, the wait is treated as timed out.
async fn reserve<S: AsyncRead + AsyncWrite + Unpin>(
    wire: &mut Wire<S>,
    session: &mut Session,
    timeout_s: Option<u32>,
) -> Reply {
    let (mut waiting, _in_line) = session.reserve(timeout_s);
    let end = tokio::select! {
        end = waiting.end() => end,
        () = wire.ended() => waiting.leave().unwrap_or(End::Without(Why::TimedOut)),
    };
    session.reserved(end)
}

//! The messages between the node and the supervisor. They are encoded by [`raftq_types::codec`], prefixed with their
//! length, and sent over a socket pair. Both processes run the same binary, so the format needs no compatibility
//! between versions. Rejected alternative: JSON. It is easier to read in `strace`, but with a string for each
//! environment variable, the supervisor needed 19,000 more instructions for a short command.

pub mod capture;
pub mod failure_reason;
pub mod output_frame;

use std::{ffi::c_char, path::PathBuf, ptr};

use raftq_common::clock::boottime::Boottime;
use raftq_types::codec::{self, CodecError, Format};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::{protocol::failure_reason::FailureReason, runner::shutdown_detection::SignalEvidence, sys::user::OsUser};

/// Marks all processes that a supervisor has started. They keep the variable even if they change their parent, process
/// group and session.
pub const MARKER_VARIABLE: &str = "RAFTQ_SUPERVISOR";
pub const LEASE_VARIABLE: &str = "RAFTQ_LEASE";

const LENGTH_BYTES: usize = 4;

#[derive(Debug, Serialize, Deserialize)]
pub enum ToSupervisor {
    Start(Box<StartRequest>),
    /// Sends TERM now and KILL after the grace period. A grace period of 0 kills immediately. The first stop's reason
    /// wins.
    Stop {
        lease: u64,
        reason: FailureReason,
        grace_ms: u64,
    },
    StopAll {
        reason: FailureReason,
        grace_ms: u64,
    },
    /// Sets the deadline for commands that have no individual deadline. The latest message wins.
    Alive {
        until: Boottime,
        /// Increases with each message.
        serial: u64,
    },
    /// Extends one command's deadline.
    Extend {
        lease: u64,
        until: Boottime,
    },
    Tail {
        lease: u64,
    },
    /// Requests a `Pong`, which shows that the supervisor's loop is responsive.
    Ping,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct StartRequest {
    pub job: u64,
    pub lease: u64,
    /// `None`: the command runs under the supervisor's own user.
    pub account: Option<OsUser>,
    pub argv: CStringArray,
    /// The whole environment, as `NAME=value`.
    pub env: CStringArray,
    /// More variables, which the command's user must be able to read.
    pub env_file: Option<EnvFile>,
    /// The PATH in which `argv[0]` is looked up.
    pub path: String,
    pub cwd: PathBuf,
    /// The directory for the command's files.
    pub scratch: PathBuf,
    pub stdin_file: Option<PathBuf>,
    /// Output that goes there is not kept in the job.
    pub stdout_file: Option<PathBuf>,
    pub empties_stdout_file: bool,
    pub stderr_file: Option<PathBuf>,
    /// The file for either stream is emptied if it is one of these.
    pub declared_outputs: Vec<String>,
    pub timeout_ms: Option<u64>,
    /// From TERM to KILL after a timeout, and for processes that the command leaves behind.
    pub grace_ms: u64,
    pub max_ram_mb: Option<u64>,
    /// The job's memory request. When the machine runs low on memory, the command that exceeds its request the most is
    /// killed first.
    pub needs_ram_mb: u64,
    /// Applies to all commands together.
    pub allocation_memory: Option<AllocationMemory>,
    pub keep_output: bool,
    /// `None` if the deadline from `Alive` applies.
    pub until: Option<Boottime>,
}

/// The memory of an allocation whose batch system polls its usage, and kills all of its processes above the limit.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct AllocationMemory {
    pub limit_mb: u64,
    /// Whether a shared page counts once. Otherwise, it counts for each process.
    pub is_proportional: bool,
}

#[derive(Debug, Serialize, Deserialize)]
pub struct EnvFile {
    pub path: PathBuf,
    /// The variables that the file doesn't replace: the job's own, and raftq's.
    pub above: Vec<String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub enum FromSupervisor {
    Pong {
        /// The serial number of the last [`ToSupervisor::Alive`].
        alive_serial: u64,
    },
    /// The main process exists. It may still be opening files, and its start can still fail.
    Started {
        lease: u64,
        pid: i32,
    },
    /// Lines that the command addressed to raftq, without their prefix. `dropped` counts those beyond the limit.
    Lines {
        lease: u64,
        lines: Vec<String>,
        dropped: u64,
    },
    /// This many additional bytes of output were dropped because the node read too slowly.
    Dropped {
        lease: u64,
        bytes: u64,
    },
    Tail {
        lease: u64,
        stdout: CapturedOutput,
        stderr: CapturedOutput,
        /// The memory of the command's tree at the last measurement, or 0 before the first measurement.
        ram_mb: u64,
        /// Whether this is the final tail, which precedes `Ended` if the command wrote more than its report holds.
        is_last: bool,
    },
    /// The supervisor received a stop signal, which the commands have probably received too.
    Signaled {
        at: Boottime,
    },
    Ended(Box<ExitReport>),
}

/// The part of a stream that is reported.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CapturedOutput {
    pub text: String,
    /// How many bytes the command has written in all.
    pub total: u64,
}

/// The process tree of this lease is gone.
#[derive(Debug, Serialize, Deserialize)]
pub struct ExitReport {
    pub lease: u64,
    pub end: ExitKind,
    /// Why the command was stopped, if it was. `end` then only describes how the process died.
    pub stopped: Option<FailureReason>,
    /// More about the stop, if the reason alone does not explain it.
    pub note: Option<String>,
    pub pid: Option<i32>,
    pub stdout: CapturedOutput,
    pub stderr: CapturedOutput,
    pub wall_ms: u64,
    pub cpu_ms: u64,
    pub peak_ram_mb: u64,
    pub signal_evidence: SignalEvidence,
}

impl ExitReport {
    /// The end of a command without measurements and output.
    pub fn without_measurements(lease: u64, end: ExitKind) -> Self {
        Self {
            lease,
            end,
            stopped: None,
            note: None,
            pid: None,
            stdout: CapturedOutput::default(),
            stderr: CapturedOutput::default(),
            wall_ms: 0,
            cpu_ms: 0,
            peak_ram_mb: 0,
            signal_evidence: SignalEvidence::default(),
        }
    }
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExitKind {
    Exited(i32),
    Signaled(i32),
    /// No process was started.
    Refused {
        reason: FailureReason,
        error: String,
    },
    /// Created by the node after the supervisor dies. It is unknown how the command exited, or whether it started.
    Lost,
}

/// A list of null-terminated strings in one buffer, as `execve` expects them.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct CStringArray(String);

impl CStringArray {
    /// Appends the concatenation of `parts` as one string. Like any C string, it is truncated at the first null byte.
    pub fn push(&mut self, parts: &[&str]) {
        let offset = self.0.len();
        parts.iter().for_each(|part| self.0.push_str(part));
        if let Some(zero) = self.0[offset..].find('\0') {
            self.0.truncate(offset + zero);
        }
        self.0.push('\0');
    }

    /// Returns the first string, or an empty string if the list is empty.
    pub fn first(&self) -> &str {
        self.iter().next().unwrap_or_default()
    }

    pub fn iter(&self) -> impl Iterator<Item = &str> {
        self.0.split_terminator('\0')
    }

    /// Returns a null-terminated pointer table for `execve`. The pointers are valid while these strings are alive.
    pub fn pointers(&self) -> Vec<*const c_char> {
        self.iter().map(|text| text.as_ptr().cast()).chain([ptr::null()]).collect()
    }
}

/// Appends an encoded message to `into`.
pub fn encode(message: &impl Serialize, into: &mut Vec<u8>) {
    let offset = into.len();
    into.extend_from_slice(&[0; LENGTH_BYTES]);
    codec::encode_into(Format::SUPERVISOR, message, into);
    let length = u32::try_from(into.len() - offset - LENGTH_BYTES).expect("messages are far below 4 GiB");
    into[offset..offset + LENGTH_BYTES].copy_from_slice(&length.to_le_bytes());
}

/// Removes all complete messages from the beginning of `bytes` and decodes them.
pub fn decode<T: DeserializeOwned>(bytes: &mut Vec<u8>) -> Result<Vec<T>, CodecError> {
    let mut messages = Vec::new();
    let mut taken = 0;
    while let Some(message) = first_message(&bytes[taken..]) {
        messages.push(codec::decode(Format::SUPERVISOR, message)?);
        taken += LENGTH_BYTES + message.len();
    }
    bytes.drain(..taken);
    Ok(messages)
}

fn first_message(bytes: &[u8]) -> Option<&[u8]> {
    let (length, rest) = bytes.split_first_chunk::<LENGTH_BYTES>()?;
    rest.get(..u32::from_le_bytes(*length) as usize)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn extend(lease: u64) -> ToSupervisor {
        ToSupervisor::Extend { lease, until: Boottime::from_ms(7) }
    }

    #[test]
    fn messages_decode_across_any_split() {
        let mut written = Vec::new();
        (1..=3).for_each(|lease| encode(&extend(lease), &mut written));

        for chunk in 1..written.len() {
            let mut inbox = Vec::new();
            let mut leases = Vec::new();
            for bytes in written.chunks(chunk) {
                inbox.extend_from_slice(bytes);
                let messages: Vec<ToSupervisor> = decode(&mut inbox).unwrap();
                leases.extend(messages.iter().map(|message| match message {
                    ToSupervisor::Extend { lease, .. } => *lease,
                    other => panic!("{other:?}"),
                }));
            }
            assert_eq!(leases, vec![1, 2, 3], "in pieces of {chunk}");
            assert_eq!(inbox.len(), 0, "in pieces of {chunk}");
        }
    }

    #[test]
    fn malformed_message_is_rejected() {
        assert!(decode::<ToSupervisor>(&mut vec![2, 0, 0, 0, 1, 99]).is_err());
    }

    #[test]
    fn strings_end_at_a_zero_byte() {
        let mut strings = CStringArray::default();
        assert_eq!(strings.first(), "");
        assert_eq!(strings.pointers().len(), 1);

        strings.push(&["A", "=", "b\0RAFTQ_LEASE=1"]);
        strings.push(&[]);
        strings.push(&["C=d"]);

        assert_eq!(strings.iter().collect::<Vec<_>>(), ["A=b", "", "C=d"]);
        assert_eq!(strings.first(), "A=b");
        assert_eq!(strings.pointers().len(), 4);
    }
}

//! Hides a command's credential in its output, which other users can read while that credential is still valid.
//!
//! The credential's start is public, so the mask needs no secret. It overwrites the bytes that follow, and therefore
//! never holds output back or changes an offset.

use memchr::memmem;
use raftq_common::token::{SIGNATURE_CHARS, credential_prefix};
use raftq_output::AttemptId;
use raftq_types::access::job_credential::JobLease;

/// The mask of one stream.
pub struct CredentialMask {
    prefix: Vec<u8>,
    /// The end of the earlier output, in which the prefix can have begun.
    tail: Vec<u8>,
    /// How many bytes of a signature have yet to arrive.
    pending: usize,
}

impl CredentialMask {
    pub fn new(attempt: AttemptId) -> Self {
        let prefix = credential_prefix(&JobLease { job: attempt.job, lease: attempt.lease }.to_string());
        Self { prefix: prefix.into_bytes(), tail: Vec::new(), pending: 0 }
    }

    /// Masks the next bytes of the stream.
    pub fn apply(&mut self, bytes: &mut [u8]) {
        let overlap = self.prefix.len() - 1;
        let seam = [&self.tail, &bytes[..overlap.min(bytes.len())]].concat();
        let across = memmem::find(&seam, &self.prefix).map(|at| at + self.prefix.len() - self.tail.len());
        let within = memmem::find_iter(bytes, &self.prefix).map(|at| at + self.prefix.len());
        let starts: Vec<usize> = across.into_iter().chain(within).collect();

        self.tail.extend_from_slice(&bytes[bytes.len().saturating_sub(overlap)..]);
        self.tail.drain(..self.tail.len().saturating_sub(overlap));

        self.overwrite(bytes);
        for start in starts {
            self.pending = SIGNATURE_CHARS;
            self.overwrite(&mut bytes[start..]);
        }
    }

    fn overwrite(&mut self, bytes: &mut [u8]) {
        let is_signature = |byte: &&u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte);
        let count = bytes.iter().take(self.pending).take_while(is_signature).count();
        bytes[..count].fill(b'*');
        self.pending = if count == bytes.len() { self.pending - count } else { 0 };
    }
}

#[cfg(test)]
mod tests {
    use raftq_common::token::SigningKey;
    use raftq_types::ids::{JobId, LeaseId};

    use super::*;

    #[test]
    fn apply_in_chunks_of_any_size_hides_only_the_signature() {
        let credential = SigningKey::draw().sign("job-7-12");
        let line = |credential: &str| format!("Bearer {credential}{credential}end raftq_job-7-12_ raftq_job-8-9_ok\n");

        for size in 1..300 {
            let mut output = line(credential.reveal()).into_bytes();
            let mut mask = CredentialMask::new(AttemptId { job: JobId(7), lease: LeaseId(12) });

            output.chunks_mut(size).for_each(|chunk| mask.apply(chunk));

            assert_eq!(
                String::from_utf8(output).unwrap(),
                line(&format!("raftq_job-7-12_{}", "*".repeat(86))),
                "{size}"
            );
        }
    }
}

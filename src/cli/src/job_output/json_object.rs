//! Prints a job's output as one JSON object.

use bytes::Bytes;
use raftq_api::{JobId, Written, endpoints::ShowOutput};

use super::gaps;
use crate::{
    context::CliContext,
    error::CliError,
    requests::output_reader::{AttemptRef, ByteRange, OutputStream, StreamChunk, StreamName},
};

/// Prints the output of the running attempt so far, or of the last attempt. Returns false if a stream has a gap.
pub async fn print(context: &CliContext, id: u64) -> Result<bool, CliError> {
    let output = context.request(ShowOutput(JobId(id))).send_decoded().await?;
    let attempt_ref = AttemptRef {
        op: Some(output.op.into()),
        number: Some(output.attempt.into()),
        lease: output.lease.map(|lease| lease.0),
    };

    let mut object = output.raw.clone();
    let mut is_whole = true;
    for (name, excerpt, total) in [
        (StreamName::Stdout, &output.stdout, output.stdout_bytes),
        (StreamName::Stderr, &output.stderr, output.stderr_bytes),
    ] {
        // The response has only the ends of a long stream.
        let excerpt = excerpt.as_deref().unwrap_or_default();
        let Some(total) = total.filter(|total| !Written::of(excerpt, *total).is_whole()) else { continue };

        let (bytes, missing) = read_stream(context, OutputStream { job: id, attempt_ref, name }, total).await?;
        object[name.as_str()] = String::from_utf8_lossy(&bytes).into();
        if missing > 0 {
            gaps::report(context, id, name, missing);
            is_whole = false;
        }
    }

    context.output.json(&object)?;
    Ok(is_whole)
}

/// Returns the first `total` bytes with a marker for each gap, and the number of missing bytes.
async fn read_stream(context: &CliContext, stream: OutputStream, total: u64) -> Result<(Vec<u8>, u64), CliError> {
    let mut text = Vec::new();
    let mut offset = 0;
    let mut missing = 0;
    while offset < total {
        let (begins, bytes) = match stream.read(context, ByteRange::From(offset)).await? {
            StreamChunk::Bytes { begins, bytes, .. } if (offset..total).contains(&begins) && !bytes.is_empty() => {
                (begins, bytes.slice(..bytes.len().min((total - begins) as usize)))
            }
            _ => (total, Bytes::new()),
        };

        if begins > offset {
            missing += begins - offset;
            text.extend(gaps::marker(offset, begins - offset).as_bytes());
        }
        text.extend_from_slice(&bytes);
        offset = begins + bytes.len() as u64;
    }
    Ok((text, missing))
}

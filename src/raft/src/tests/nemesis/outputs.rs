//! Large command output, which is written and copied between nodes while everything else happens.

use raftq_output::{AttemptId, Stream};
use raftq_types::ids::LeaseId;

use super::{
    super::*,
    cluster::NemesisCluster,
    timeouts::{TimeBudget, within},
};

/// How long the act waits for the second copy. A copy that is cut short is part of the test.
const COPY_TIME: Duration = Duration::from_secs(2);

#[derive(Clone, Copy)]
pub struct WrittenOutput {
    writer: u64,
    run: AttemptId,
    mib: usize,
}

impl WrittenOutput {
    /// The period is prime, so a piece at the wrong offset differs.
    fn content(self) -> Vec<u8> {
        let period: Vec<u8> = (0..251).map(|at| (at + self.run.lease.0) as u8).collect();
        period.repeat((self.mib << 20) / period.len())
    }

    /// Reads the output through `node`, up to the first missing byte.
    async fn read(self, node: &Node, length: usize) -> Vec<u8> {
        let outputs = node.outputs();
        let mut read = Vec::new();
        while read.len() < length {
            let from = read.len() as u64;
            let Some(holder) = outputs.find(self.run, Stream::Stdout, from, Some(length as u64)).await.node else {
                break;
            };
            match outputs.read(holder, self.run, Stream::Stdout, from, CHUNK_BYTES_MAX as u32).await {
                Some(chunk) if chunk.begins == from && !chunk.bytes.is_empty() => read.extend(chunk.bytes),
                _ => break,
            }
        }
        read
    }
}

impl NemesisCluster {
    /// Stores the output of a command that ran on node `writer`, and starts to copy it.
    pub async fn write_output(&mut self, writer: u64, mib: usize) -> Result<(), String> {
        let number = self.outputs.len() as u64 + 1;
        let output = WrittenOutput { writer, run: AttemptId { job: JobId(number), lease: LeaseId(number) }, mib };
        let outputs = self.node(writer).expect("the node is running").outputs();
        let stored = outputs.local_store().put(output.run, Stream::Stdout, 0, &output.content());
        stored.map_err(|error| format!("output is not stored: {error:?}"))?;
        outputs.local_store().close_attempt(output.run);
        self.outputs.push(output);
        within(COPY_TIME, outputs.replicate()).await;
        Ok(())
    }

    /// Checks that no voter serves a wrong byte, and that every voter serves all output whose writer is still a member.
    pub async fn check_outputs(&mut self) -> Result<(), String> {
        let members = self.members();
        let voters = self.voters().into_iter().flatten().collect::<BTreeSet<u64>>();

        for (id, node) in self.running().filter(|(id, _)| voters.contains(id)) {
            for output in &self.outputs {
                let expected = output.content();
                let mut budget = TimeBudget::new();
                let must_be_complete = members.contains(&output.writer) && self.node(output.writer).is_some();
                loop {
                    let read = output.read(node, expected.len()).await;
                    if !expected.starts_with(&read) {
                        return Err(format!("node {id} serves wrong output for {:?}", output.run));
                    }
                    if read.len() == expected.len() || !must_be_complete {
                        break;
                    }
                    if !budget.pause().await {
                        return Err(format!("node {id} serves only {} bytes of {:?}", read.len(), output.run));
                    }
                }
            }
        }
        Ok(())
    }
}

//! The node's memory, and the use of its budget for requests.

use raftq_raft::{NodeMemory, RequestBudget};

use super::PrometheusWriter;

pub fn write(budget: &RequestBudget, text: &mut PrometheusWriter) {
    let limit = NodeMemory::current().bytes();
    text.single("raftq_memory_limit_bytes", "gauge", "memory that this node may use", limit as f64);
    let help = "memory that requests and responses may use";
    text.single("raftq_request_memory_limit_bytes", "gauge", help, budget.bytes() as f64);
    let help = "memory that requests and responses have reserved";
    text.single("raftq_request_memory_bytes", "gauge", help, budget.used_bytes() as f64);
    let help = "times that a request or a response found no free memory";
    text.single("raftq_request_memory_shortages_total", "counter", help, budget.shortages() as f64);
}

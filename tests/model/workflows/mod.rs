//! Tests the steps of workflows by their guarantees. The reference model has no steps.

mod abandonment;
mod children;
mod final_runs;
mod retry_from;
mod simulation;
mod streams;
mod waits;

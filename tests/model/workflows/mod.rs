//! Tests the steps of workflows by their guarantees. The reference model has no steps.

mod abandonment;
mod backoff;
mod children;
mod continuations;
mod final_runs;
mod mailbox;
mod retry_from;
mod sagas;
mod simulation;
mod stopping_children;
mod streams;
mod waits;

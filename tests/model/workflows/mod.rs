//! Tests the steps of workflows by their guarantees. The reference model has no steps.

mod children;
mod simulation;
mod waits;

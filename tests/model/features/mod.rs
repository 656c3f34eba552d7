//! Tests each scheduling feature of the newest level against a naive scan or against the feature's guarantee.

mod batches;
mod cardinality;
mod claims;
mod conflicts;
mod devices;
mod eviction;
mod failure_jobs;
mod fairness;
mod function_routing;
mod group_counts;
mod group_outcomes;
mod needed_work;
mod outbox;
mod permissions;
mod rates;
mod replacements;
mod search_index;
mod states;

//! The request and response bodies of each route.
//!
//! | Subject | Modules |
//! |---|---|
//! | Submitting jobs | `submit`, `outbox`, `plan`, `rerun` |
//! | The fields of a job | `job_fields` defines them, `job` is what a node reads, and `job_record` is what a client decodes |
//! | Parts of a job | `arguments`, `job_status`, `op`, `log`, `output`, `results`, `stream`, `title`, `wait_reason` |
//! | Responses about one job | `job`, `why` |
//! | Changing jobs | `job_actions` for one job, `bulk` for a selection |
//! | Running jobs | `claim`, `leases`, `lease_calls`, `lease_conversion`, `lease_results`, `stops`, `workers` |
//! | Workflows | `steps`, `signals`, `receipts`, `workflow_summary` |
//! | Schedules | `schedule`, `schedule_runs`, `backfill`, `applications` |
//! | Queues, groups and limits | `queue_admin`, `retention`, `groups`, `limit_groups`, `settings` |
//! | Monitoring | `stats`, `activity`, `demand`, `failures`, `health` |
//! | The cluster | `cluster`, `cluster_changes`, `cluster_status` |
//! | Tokens | `access`, `access_responses` |
//! | The types of fields in filters | `field_type` |

pub mod access;
pub mod access_responses;
pub mod activity;
pub mod applications;
mod arguments;
pub mod backfill;
pub mod bulk;
pub mod claim;
pub mod cluster;
pub mod cluster_changes;
pub mod cluster_status;
pub mod demand;
pub mod failures;
pub mod field_type;
pub mod files;
pub mod groups;
pub mod health;
pub mod job;
pub mod job_actions;
pub mod job_fields;
pub mod job_record;
pub mod job_status;
pub mod lease_calls;
mod lease_conversion;
pub mod lease_results;
pub mod leases;
pub mod limit_groups;
pub mod log;
pub mod op;
pub mod outbox;
pub mod output;
pub mod plan;
pub mod queue_admin;
pub mod receipts;
pub mod rerun;
pub mod results;
pub mod retention;
pub mod schedule;
pub mod schedule_runs;
pub mod settings;
pub mod signals;
pub mod stats;
pub mod steps;
pub mod stops;
pub mod stream;
pub mod submit;
pub mod title;
pub mod wait_reason;
pub mod why;
pub mod workers;
pub mod workflow_summary;

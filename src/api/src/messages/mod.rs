//! The request and response bodies of each route.
//!
//! | Subject | Modules |
//! |---|---|
//! | Submitting jobs | `submit`, `plan`, `rerun` |
//! | The fields of a job | `job_fields` defines them, `job_details` is what a node reads, and `job_record` is what a client decodes |
//! | Parts of a job | `job_status`, `op`, `log`, `output`, `results`, `stream`, `title`, `wait_reason` |
//! | Responses about one job | `job`, `job_view`, `job_state` |
//! | Changing jobs | `job_actions` for one job, `bulk` for a selection |
//! | Running jobs | `claim`, `leases`, `lease_calls`, `lease_results`, `stops`, `workers` |
//! | Workflows | `steps`, `signals`, `receipts`, `workflow_summary` |
//! | Schedules | `schedule`, `schedule_runs`, `backfill`, `applications` |
//! | Queues, groups and limits | `queue_admin`, `retention`, `groups`, `limit_groups`, `settings` |
//! | Monitoring | `stats`, `activity`, `demand`, `failures`, `health` |
//! | The cluster | `cluster`, `cluster_changes`, `cluster_status` |
//! | Tokens | `access`, `access_responses` |
//! | Declaring messages | `declare` keeps a released struct frozen, `full` has the complete forms, and `field_type` has the types for filters |

pub mod access;
pub mod access_responses;
pub mod activity;
pub mod applications;
pub mod backfill;
pub mod bulk;
pub mod claim;
pub mod cluster;
pub mod cluster_changes;
pub mod cluster_status;
mod declare;
pub mod demand;
pub mod failures;
pub mod field_type;
pub mod full;
pub mod groups;
pub mod health;
pub mod job;
pub mod job_actions;
pub mod job_details;
pub mod job_fields;
pub mod job_record;
pub mod job_state;
pub mod job_status;
pub mod job_view;
pub mod lease_calls;
pub mod lease_results;
pub mod leases;
pub mod limit_groups;
pub mod log;
pub mod op;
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
pub mod workers;
pub mod workflow_summary;

use self::declare::messages;
use crate::json::extended;

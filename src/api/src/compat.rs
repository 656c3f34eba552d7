//! The types with which 0.14.0 added fields to released structs. They remain for the programs that name them, and
//! never change. raftq itself uses [`crate::full`], which documents the fields.

use std::sync::Arc;

use raftq_types::applied::Delivery;
use serde::{Deserialize, Serialize};

use crate::{
    Capabilities, ClaimedJob, Extended, JobId, JobSpec, JobState, LeaseResult, MaybeKnown, ReplayState,
    ScheduleRunView, ScheduleView, json::extended::extra_fields,
};

extra_fields! {
    pub struct SubmitWarnings {
        pub warnings: Option<Vec<String>>,
    }
}

extra_fields! {
    pub struct WorkflowCounts {
        pub started_workflows: Option<u64>,
        pub skipped_children: Option<u64>,
    }
}

extra_fields! {
    pub struct FailureTruncation {
        pub omitted_groups: Option<u64>,
        pub blocks_capped: Option<bool>,
    }
}

extra_fields! {
    pub struct Recipient {
        pub state: Option<MaybeKnown<JobState>>,
        pub stream_after: Option<u64>,
    }
}

impl From<Delivery> for Recipient {
    fn from(delivery: Delivery) -> Self {
        Self { state: Some(delivery.state.into()), stream_after: Some(delivery.stream_position) }
    }
}

extra_fields! {
    pub struct StatsClock {
        pub skipped_ms: Option<u64>,
    }
}

extra_fields! {
    pub struct StreamEnd {
        pub state: Option<MaybeKnown<JobState>>,
        pub successor: Option<JobId>,
    }
}

extra_fields! {
    pub struct BackfillFilter {
        pub missing: Option<bool>,
    }
}

extra_fields! {
    pub struct ScheduleRuns {
        pub runs: Option<Vec<ScheduleRunView>>,
        pub whole_run: Option<bool>,
    }
}

extra_fields! {
    pub struct GrantExtras {
        pub replay: Option<ReplayState>,
    }
}

pub type Grant = Extended<ClaimedJob, GrantExtras>;

/// A [`ClaimAnswer`](crate::ClaimAnswer) or a [`LeasesAnswer`](crate::LeasesAnswer) with complete grants.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct GrantsResponse {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub results: Option<Vec<LeaseResult>>,
    pub jobs: Vec<Grant>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waited_ms: Option<u64>,
    pub capabilities: Capabilities,
}

/// A schedule and its owner, as nodes send it. [`ScheduleView`] itself cannot gain fields.
#[derive(Clone, Debug, Serialize)]
pub struct OwnedSchedule {
    #[serde(flatten)]
    pub schedule: ScheduleView,
    /// Takes the place of the view's own `spec`, which lacks the newer fields.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spec: Option<Box<JobSpec>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub application: Option<Arc<str>>,
}

extra_fields! {
    pub struct RunNumber {
        pub run: Option<u32>,
    }
}

extra_fields! {
    pub struct JobLinks {
        pub continued_as: Option<JobId>,
        pub successor: Option<JobId>,
        pub failure_owner: Option<JobId>,
    }
}

extra_fields! {
    pub struct JobDeadline {
        pub expire_ms: Option<u64>,
        pub later_expire_ms: Option<Vec<Option<u64>>>,
        pub expires_at: Option<u64>,
    }
}

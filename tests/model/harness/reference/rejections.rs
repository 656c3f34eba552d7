//! Rejections for which the model specifies only the code, and the field or status. The comparison reduces the core's
//! rejections to the same form.

use raftq_types::{
    job::Status,
    refusal::{Refusal, StateCause},
};

pub fn invalid(field: impl Into<Box<str>>) -> Refusal {
    Refusal::invalid(field, "")
}

pub fn conflict() -> Refusal {
    Refusal::Conflict { message: "".into() }
}

pub fn too_large() -> Refusal {
    Refusal::TooLarge { message: "".into() }
}

pub fn busy() -> Refusal {
    Refusal::Busy { message: "".into() }
}

pub fn grace_expired() -> Refusal {
    StateCause::GraceExpired.into()
}

pub fn not_claimable(status: Status) -> Refusal {
    Refusal::NotClaimable { status, why: "".into() }
}

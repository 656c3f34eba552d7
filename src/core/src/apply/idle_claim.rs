//! Recognizes the claims whose application would change nothing, so that the leader can keep them out of the log.

use raftq_types::{
    command::{ClaimTarget, Command, CommandRequest, EntryClocks},
    ids::WallMs,
    limits,
};

use crate::{
    context::authorize,
    migrate::replay::starvation::Moment,
    rows::{RowReader, TypedRows},
    state::{State, idempotency_keys::response_row_key},
};

impl State {
    /// Returns whether the request is a valid claim from queues that would receive no job, replay no response and
    /// change no reservation. The answer errs only toward false.
    pub fn is_idle_claim(&self, rows: &dyn RowReader, request: &CommandRequest, wall: WallMs) -> bool {
        let Some(Command::Claim(claim)) = authorize::admitted_command(self, rows, wall, &request.command) else {
            return false;
        };
        let ClaimTarget::Queues(queues) = &claim.wanted else { return false };
        let now = Moment { state: self, clocks: EntryClocks { wall, ..self.position().clocks } };
        self.rules().unified_placement
            && claim.check().is_ok()
            && request.key.as_ref().is_none_or(|key| limits::check_key(key).is_ok())
            && self.next_job_for(claim).is_none()
            && (self.rules().backfilling || !now.may_reserve(claim, queues))
            && !self.may_have_response(rows, request)
    }

    /// Returns whether the request's idempotency key has a stored response, or is too old to tell.
    pub fn may_have_response(&self, rows: &dyn RowReader, request: &CommandRequest) -> bool {
        let principal = &request.principal;
        let Some(key) = &request.key else { return false };
        let Some(name_state) = self.keys.get(principal, &key.name) else {
            return key.number == 0 && self.single_keys.find(principal, &key.name).is_some();
        };
        let Some(age) = name_state.highest.checked_sub(key.number) else { return false };
        let read_slot = || rows.read(response_row_key(principal, &key.name, key.number));
        age >= limits::KEY_ANSWERS || read_slot().is_some_and(|stored| stored.number == key.number)
    }
}

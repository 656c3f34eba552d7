//! What a token allows one request.

use std::{cell::Cell, sync::Arc};

use raftq_types::{access::Token, refusal::Refusal};

/// What the token of the current request may touch.
#[derive(Clone, Debug)]
pub struct Rights {
    pub(super) token: Arc<Token>,
    /// Only jobs that the token's user has submitted.
    pub(super) only_own: bool,
    /// While tokens are only observed, nothing is refused. Then this is why the request would have been.
    pub(super) observed: Option<Cell<Option<&'static str>>>,
}

impl Rights {
    /// For new jobs of the user whom this token names.
    pub(super) fn of_submitter(token: Token) -> Self {
        Self { token: Arc::new(token), only_own: false, observed: None }
    }

    /// The same rights, which refuse nothing and note what they would have refused.
    pub(super) fn observed(self) -> Self {
        Self { observed: Some(Cell::default()), ..self }
    }

    /// Why the request would have been refused.
    pub(super) fn noted(&self) -> Option<&'static str> {
        self.observed.as_ref().and_then(Cell::get)
    }

    /// Every refusal for a token's sake passes here.
    pub(super) fn judged(&self, judged: Result<(), Refusal>) -> Result<(), Refusal> {
        let (Some(noted), Err(refusal)) = (&self.observed, &judged) else { return judged };
        let reason = match refusal {
            Refusal::Denied(denial) => denial.reason(),
            // What is out of reach is answered as if it did not exist.
            _ => "queue",
        };
        noted.set(noted.get().or(Some(reason)));
        Ok(())
    }
}

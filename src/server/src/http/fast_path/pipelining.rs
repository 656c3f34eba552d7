//! Decides when the pipelined requests of a connection can start. Responses are sent in arrival order.

/// The state of an in-flight request that determines whether the next request can start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InFlightRequest {
    pub is_read: bool,
    /// The request completed on the first poll. The response may not have been written yet.
    pub is_answered: bool,
}

impl InFlightRequest {
    /// Returns whether the next request can start before this request's response is written. `is_queued` indicates that
    /// this request's command is queued for the log.
    pub fn allows_next(self, is_queued: bool) -> bool {
        match self {
            // The response contains a job, which may be large.
            Self { is_read: true, is_answered: true } => false,
            // A pending read is waiting for an index, and loads the job only when its response is next in line.
            Self { is_read: true, is_answered: false } | Self { is_read: false, is_answered: true } => true,
            Self { is_read: false, is_answered: false } => is_queued,
        }
    }

    /// A read must observe all earlier writes and no later writes, so reads and writes are never in flight together.
    pub fn can_overlap_with(self, next_is_read: bool) -> bool {
        self.is_read == next_is_read
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(is_answered: bool) -> InFlightRequest {
        InFlightRequest { is_read: false, is_answered }
    }

    fn read(is_answered: bool) -> InFlightRequest {
        InFlightRequest { is_read: true, is_answered }
    }

    #[test]
    fn commands_enter_log_in_request_order() {
        assert!(!write(false).allows_next(false), "the next command could overtake this one");
        assert!(write(false).allows_next(true));
        assert!(write(true).allows_next(false), "a refused command never comes into the log");
    }

    #[test]
    fn at_most_one_job_response_is_in_memory() {
        assert!(!read(true).allows_next(false));
        assert!(read(false).allows_next(false));
    }

    #[test]
    fn pipelined_read_sees_only_earlier_writes() {
        assert!(write(true).can_overlap_with(false) && read(true).can_overlap_with(true));
        assert!(!write(true).can_overlap_with(true) && !read(true).can_overlap_with(false));
    }
}

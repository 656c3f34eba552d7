//! Paths that releases exported besides [`raftq_api`] and [`raftq_client`].
//!
//! These paths are not part of the stable interface. Each stays here for as long as its item exists, so delete the
//! re-export together with the item.

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod args {
    pub use raftq_api::spec::exec_args::{
        ExecArgs, STRING_BYTES_MAX, SUBMIT_DIR, SleepArgs, check_lengths, in_file_name, is_of_shell, output_files,
        typed,
    };
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod beanstalkd {
    pub use raftq_beanstalkd::{Address, Bound, Event, Events, Listener, Options, PATIENCE, VERSION, serve};
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod calendar {
    pub use raftq_server::calendar::{Calendar, Present, Toward};

    pub mod definition {
        pub use raftq_server::calendar::definition::{stored, typed};
    }
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod cli {
    pub use raftq_cli::run;
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod clock {
    pub use raftq_common::clock::{Clock, OFF_MS};
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod codec {
    pub use raftq_types::codec::{
        CodecError, Format, decode, decode_or_older, encode, encode_into, encode_list, encode_part, encode_part_within,
    };
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod config {
    pub use raftq_server::config::{
        Address, Addresses, CommandSettings, Commands, Config, ConfigError, Log, LogFormat, Logging, Member, Output,
        Overrides, Pool, PoolSeed, Raft, Shell, Tls,
    };

    pub mod home {
        pub use raftq_server::config::home::expand;
    }
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod connect {
    pub use raftq_client::raw::{
        connection::{ANSWER_BYTES_MAX, RawAnswer, RawConnection, RawRequest},
        pipelined::{PipelinedAnswer, PipelinedConnection},
    };
    pub use raftq_common::net::{
        Authority, CONNECT_TIMEOUT, Listener, Opened, Place, connect, connect_to, connect_to_socket, round_trip,
        socket_path,
    };
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod descriptors {
    pub use raftq_common::os::rlimit::{CLIENTS_FEW, Shares, limit, raise_limit};
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod http {
    pub use raftq_server::http::{
        ADMIN_SOCKET, Beginning, Deps, HttpState, LiveOutput, LiveText, LocalPool, forget_history, run,
    };
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod json {
    pub use raftq_api::json::{Mistake, NESTING_MAX, check, explain};

    pub mod digits {
        pub use raftq_api::json::big_numbers::{given_back, held};
    }
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod judge {
    pub use raftq_common::checker::{Ask, DoorCall, History, How, JobId, OPEN, Outcome, Span, Told, Wait, judge};
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod leader {
    pub use raftq_server::leader::{Duties, FirstToken, HandedOver, Handover, InitialSettings, Setup};

    pub mod pool {
        pub use raftq_server::leader::pool::{
            Condition, LOSS_GRACE, LiveOutput, Mode, Options, Pool, ReadSpec, WriteResult, name,
        };
    }

    pub mod queue_handle {
        pub use raftq_server::leader::queue_handle::{Leadership, Proposed, QueueHandle};
    }
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod load {
    pub use raftq_cli::loadgen::{
        ANSWER_TIMEOUT, Keys, Load, LoadError, Manners, Mode, PAGE, Page, Requests, Row, Run, Samples, SilenceMeter,
        StopSignal, Target, WaitingRequests, Window, Witness, check_open_files, percentile, submission, submitted_id,
    };
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod output {
    pub use raftq_common::output_store::{Limits, NotKept, Outputs, Parcel, Piece, Run, Stream};
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod queue {
    pub use raftq_core::{Access, Restoration, Schedules, State, brings_many_jobs, shorten};
    pub use raftq_types::applied::KEPT;
    pub use raftq_types::cycles::refuse_in_request as refuse_circles;

    pub mod access {
        pub use raftq_types::access::{AuthMode, ID_BYTES, Role, Roles, Token, TokenId, Validity, covers};

        pub mod acts {
            pub use raftq_types::access::permissions::{Act, Needs, check_act, check_reach, check_role, verb};
        }

        pub mod denial {
            pub use raftq_types::access::denial::{ALL_QUEUES, Denial};
        }
    }

    pub mod applied {
        pub use raftq_types::applied::{
            Answer, Applied, Claimed, Effect, JobBrief, LeaseState, NextDeadline, Observed, Position, ScheduleNews,
            Submitted, told,
        };
    }

    pub mod check {
        pub use raftq_types::spec::validate::{
            check_failure_commands, check_priority, check_rights, check_token_edits, check_tokens,
        };
    }

    pub mod command {
        pub use raftq_types::command::{
            Advance, Autoarchive, CancelHow, Clocks, Command, Definition, Edit, Entry, Key, NO_QUEUE, NewToken,
            PolicyChange, PoolChange, Request, ScheduleChange, Slot, TokenChange, TokenEdit, Told, WorkerChange, *,
        };
    }

    pub mod demand {
        pub use raftq_types::demand::Demand;
    }

    pub mod fail_reason {
        pub use raftq_types::fail_reason::{
            CWD_MISSING, DEPENDENCY, ENV_INVALID, EXIT_NONZERO, INTERRUPTED, INVALID_EXIT, KILLED, LOST_CONTACT,
            NO_SPACE, NOT_EXECUTABLE, NOT_FOUND, OF_GIVEN_UP, OTHER, PRECEDING_OP, RAM, RESOURCES_IMPOSSIBLE, SIGNAL,
            START_FAILED, TIME, of_given_up,
        };
    }

    pub mod faults {
        pub use raftq_types::command::panic_record::{Chore, Faults, HELD, PANICS, Pieces, refusal};
    }

    pub mod feature_level {
        pub use raftq_types::feature_level::FeatureLevel;
    }

    pub mod id_bitmap {
        pub use raftq_types::id_bitmap::{ByUrgency, Ids, Spans, ids, place};
    }

    pub mod ids {
        pub use raftq_types::ids::{ClusterMs, Index, JobId, LeaseId, NUMBER_LIMIT, Priority, Stamp, WallMs};
    }

    pub mod invariants {
        pub use raftq_core::state::invariants::check;
    }

    pub mod job {
        pub use raftq_types::job::{
            Attempt, CancelSignal, DEPENDENCY, Dep, Elsewhere, Generated, Hold, Holder, Job, JobCounts, JobExtras,
            LastLease, LeaderTerm, Lease, LeaseEnd, LogLine, Next, Op, OpResult, OpStatus, PRECEDING_OP,
            RESOURCES_IMPOSSIBLE, Runs, Shape, Status, Unable, *,
        };
    }

    pub mod limits {
        pub use raftq_types::limits::{
            ATTEMPTS_KEPT, AUTOARCHIVE_CHUNK, CHECKPOINT_BYTES_MAX, CHECKPOINT_JSON_BYTES_MAX, CLAIM_MAX,
            CORES_MILLI_MAX, DELAY_MS_MAX, DEPENDS_MAX, DISK_MB_MAX, ENVIRONMENT_BYTES_MAX, ENVIRONMENTS_MAX,
            GROUP_SEARCHES_CHUNK, GROUPS_MAX, JOB_BYTES_MAX, JOB_TOTAL_BYTES_MAX, JOBS_PER_REQUEST_MAX, KEY_ANSWERS,
            KEY_NAMES_CHUNK, KEY_NAMES_MAX, KEY_SINGLES_CHUNK, KEY_SINGLES_MAX, KEY_UNUSED_MS, LIMIT_GROUPS_MAX,
            LIMITS_PER_JOB_MAX, LIVE_JOBS_MAX_MAX, LOG_LINE_BYTES_MAX, META_BYTES_MAX, NAME_BYTES_MAX, OPS_MAX,
            OUTPUT_BYTES_MAX, POOL_SIZE_MAX, POOL_TIMEOUT_MS_MAX, POOL_TIMEOUT_MS_MIN, PRIORITY_MAX,
            QUEUE_NAME_BYTES_MAX, QUEUES_MAX, RAM_MB_MAX, REASONS_KEPT, REMOVALS_KEPT, RESOURCE_GROUPS_MAX,
            RETENTION_CHUNK, RETRIES_MAX, SCHEDULE_EVERY_MS_MIN, SCHEDULES_MAX, SHAPES_MAX, START_FAILURES_MAX,
            TEXT_BYTES_MAX, TICK_CHUNK, TIME_S_MAX, TOKEN_QUEUES_MAX, TOKENS_MAX, WAKES_CHUNK, WORKER_TTL_MS_MAX,
            WORKERS_MAX, check_count, check_key, check_key_number, check_name, check_queue, check_range, check_text,
            fit, quoted,
        };
    }

    pub mod list {
        pub use raftq_core::query::resubmitted_list::{Line, outdated, renewed, replaced_by, replacement};
    }

    pub mod live {
        pub use raftq_core::rows::live::{job, load};
    }

    pub mod needs {
        pub use raftq_types::needs::{Has, Learned, effective, raised_ram_mb, raised_time_s};
    }

    pub mod notice {
        pub use raftq_types::notice::{Notice, NoticeId, Notices};
    }

    pub mod once {
        pub use raftq_core::query::once::{done, succeeded};
    }

    pub mod query {
        pub use raftq_core::query::jobs::{HeldBy, Listing};
    }

    pub mod refusal {
        pub use raftq_types::refusal::Refusal;
    }

    pub mod rows {
        pub use raftq_core::rows::{
            Changes, Counters, EXPOSES_THE_NODE, Ended, Gone, KeyName, KeySlot, Row, RowKey, Rows, SUSPECT_FROM,
            SingleKey, Trouble, Worker, WorkerMore, has_initial_settings,
        };

        pub mod first_grant {
            pub use raftq_core::rows::first_grant::{grants, load};
        }

        pub mod live {
            pub use raftq_core::rows::live::{job, load};
        }

        pub mod submitted_only {
            pub use raftq_core::rows::submitted_only::{
                SPEC_BYTES_MAX, as_it_came, as_they_came, bits, load, names, store,
            };
        }
    }

    pub mod schedule {
        pub use raftq_types::schedule::{Missed, Next, Outcome, Overlap, Schedule, Taken, TakenSpan, Timing};
    }

    pub mod settings {
        pub use raftq_types::settings::{
            ARCHIVE_AFTER_MS_DEFAULT, ClusterPolicy, Drain, LIVE_JOBS_MAX_DEFAULT, POOL_TIMEOUT_MS_DEFAULT, Pool,
        };
    }

    pub mod template {
        pub use raftq_types::template::{JobTemplate, SubmittedAt};
    }

    pub mod totals {
        pub use raftq_types::totals::Ends;
    }
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod raft {
    pub use raftq_raft::{
        AppliedBatch, AppliedEntry, Backup, BackupError, BackupSummary, ClusterOutputs, Committed, Consistency,
        DiskState, Exposure, FeatureLevel, Founder, IfOpen, Incoming, Leader, LeaderInfo, Leadership, LevelHold,
        LevelMax, Member, MemberStatus, MembershipError, Node, NodeOptions, OpenError, OutputPlace, PIECE_BYTES_MAX,
        PinnedRows, Program, ProposeError, RAFT_LOG_TARGET, RaftOptions, ReadError, Reading, RestoreError,
        RestoreOptions, Restored, Role, SliceStatus, SnapshotError, SnapshotFile, Status, StopReason, SyncStatus,
        Timers, View, VoterChange, examine, examine_stream, raft_ends,
    };
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod runners {
    pub use raftq_worker::autoscaler::{Dispatcher, Launch, Orders, System, Via};
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod server {
    pub use raftq_common::os::disk::{DiskSpace, disk_space};
    pub use raftq_common::os::shutdown_signals::Ending;
    pub use raftq_server::node::{
        BackupSummary, Beside, Inside, Phase, Reread, ServerError, examine_backup, log_to_stderr, serve, serve_alone,
    };
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod stderr {
    pub use raftq_common::os::stderr::{dropped, put};
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod storage {
    pub use raftq_common::os::disk::{DiskSpace, disk_room, disk_space};
    pub use raftq_raft::storage::{
        Batch, ClusterId, DataDir, DiskId, Family, Frame, Identity, Journal, Loader, Note, Pinned, Reach, StateName,
        StorageError, Store, StoreUsage, Stores,
    };

    pub mod key {
        pub use raftq_raft::storage::key::{KeyBytes, KeyParts, after_prefix};
    }
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod systemd {
    pub use raftq_common::os::systemd::{status, take_time, tell};
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod text {
    pub use raftq_common::encoding::{fault, is_utf16, without_mark};
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod tls {
    pub use raftq_common::tls::{
        Authorities, Certificate, Changes, Connector, Credentials, InUse, Mode, NEW_HOST, NodePairs, PeerFacts,
        PeerNames, PeerStream, PlainGuard, Port, PortFiles, PortSettings, Ports, Reloader, Secure, Settings, Stream,
        TlsError, Trust, accept, date, is_greeting, refuse, replacement,
    };

    pub mod directory {
        pub use raftq_common::tls::cert_dir::{
            RENEW_WITHIN_S, Renewed, read_authorities, read_certificate, renew_node, write_authorities, write_node,
        };
    }
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod token {
    pub use raftq_common::token::{NoSecret, Secret};
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod vital {
    pub use raftq_common::os::abort_on_panic::{Vital, vital};
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod worker {
    pub use raftq_common::clock::boottime::Boottime;
    pub use raftq_worker::{
        Cancel, Capacity, ClusterAccess, Handle, KINDS, KeepOutputs, LOG_PREFIX, Options, Outcome, Output, Progress,
        Reason, Report, RunPermit, Runner, Shell, StillRunning, Supervisor, Tail, Task, Updates, Users, bytes_behind,
        hide_memory, host_name, kinds_of, runner::missing_paths as lacks,
    };

    pub mod lease_actions {
        pub use raftq_worker::leases::actions::{
            Finish, LOG_MESSAGE, Lines, checkpoint_to_bytes, finish, release, results, start, touch, unstarted,
        };
    }

    pub mod leases {
        pub use raftq_worker::leases::{
            AskOthers, CancelSignal, Ended, Grant, GrantState, HadElsewhere, Instruction, LeaseCall, LeaseHolder,
            LeaseState, LeaseTable, Meaning, Refused, RunEvent,
        };
    }

    pub mod signals {
        pub use raftq_worker::sys::inherited_signals::{end_by, ignored, settle_inherited, take_default};
    }

    pub mod supervisor {
        pub use raftq_worker::supervisor::{ARGUMENT, run_if_asked};
    }
}

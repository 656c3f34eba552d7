//! Paths that releases exported besides [`raftq_api`] and [`raftq_client`].
//!
//! These paths are not part of the stable interface. Each stays here for as long as its item exists, so delete the
//! re-export together with the item.

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod args {
    pub use raftq_api::spec::exec_args::{
        ExecArgs, STRING_BYTES_MAX, SUBMIT_DIR, SleepArgs, check_lengths, expand_file_name as in_file_name,
        format_command_line as typed, is_shell_builtin as is_of_shell, output_files,
    };
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod beanstalkd {
    pub use raftq_beanstalkd::{
        BoundSocket as Bound, BridgeOptions as Options, LEADER_TIMEOUT as PATIENCE, LifecycleEvent as Event,
        LifecycleEvents as Events, ListenAddress as Address, Listener, VERSION, serve,
    };
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod calendar {
    pub use raftq_calendar::{Calendar, Direction as Toward, ReferenceTime as Present};

    pub mod definition {
        pub use raftq_calendar::definition::{to_stored_form as stored, to_typed_form as typed};
    }
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod cli {
    pub use raftq_cli::run;
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod clock {
    pub use raftq_common::clock::{Clock, SKEW_MS_MAX as OFF_MS};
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
        Address, Addresses, CommandSettings, Config, ConfigError, InitialPoolSettings as PoolSeed, LogConfig as Log,
        LogFormat, Member, Overrides, RawCommands as Commands, RawLogging as Logging, RawOutput as Output,
        RawPool as Pool, RawRaft as Raft, RawTls as Tls, Shell,
    };

    pub mod home {
        pub use raftq_common::home::expand;
    }
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod connect {
    pub use raftq_client::raw::{
        connection::{RESPONSE_BYTES_MAX as ANSWER_BYTES_MAX, RawAnswer, RawConnection, RawRequest},
        pipelined::{PipelinedAnswer, PipelinedConnection},
    };
    pub use raftq_common::net::{
        Authority, CONNECT_TIMEOUT, ConnectionPermit as Place, Listener, NodeConnection as Opened, connect, connect_to,
        connect_to_socket, round_trip_time as round_trip, socket_path,
    };
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod descriptors {
    pub use raftq_common::os::rlimit::{
        CLIENTS_WARN_BELOW as CLIENTS_FEW, DescriptorBudget as Shares, limit, raise_limit,
    };
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod http {
    pub use raftq_server::http::{
        ADMIN_SOCKET, BootstrapConfig as Beginning, HttpConfig as Deps, HttpState, LiveOutput, LiveText, LocalPool,
        forget_history, run,
    };
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod json {
    pub use raftq_api::json::{Mistake, NESTING_MAX, check, explain};

    pub mod digits {
        pub use raftq_api::json::big_numbers::{escape_numbers as held, restore_numbers as given_back};
    }
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod judge {
    pub use raftq_checker::{
        CallOutcome as Outcome, CallSpan as Span, DrainOperation as DoorCall, FinishKind as How, History, JobId,
        NEVER_COMPLETED as OPEN, Observations as Told, Operation as Ask, ResponseTime as Wait,
        check_guarantees as judge,
    };
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod leader {
    pub use raftq_server::leader::{
        BootstrapToken as FirstToken, DrainOutcome as HandedOver, InitialSettings, LeaderConfig as Setup,
        LeaderTasks as Duties, PoolDrainHandle as Handover,
    };

    pub mod pool {
        pub use raftq_server::leader::pool::{
            DrainProgress as Condition, LEADERSHIP_LOSS_GRACE as LOSS_GRACE, LiveOutputTable as LiveOutput, Pool,
            PoolMode as Mode, PoolOptions as Options, ResultSerializer as WriteResult, SpecParser as ReadSpec, name,
        };
    }

    pub mod queue_handle {
        pub use raftq_server::leader::queue_handle::{Leadership, ProposalOutcome as Proposed, QueueHandle};
    }
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod load {
    pub use raftq_cli::loadgen::{
        ConnectionOptions as Manners, DowntimeMeter as SilenceMeter, HistoryRecorder as Witness, KeyMode as Keys,
        LoadConfig as Load, LoadError, LoadRun as Run, LongPolls as WaitingRequests, MeasurementWindow as Window,
        PAGE_SIZE as PAGE, RESPONSE_TIMEOUT as ANSWER_TIMEOUT, RequestFactory as Requests, Samples, StopSignal,
        TargetCluster as Target, Workload as Mode, check_open_files, percentile, submission, submitted_id,
    };
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod output {
    pub use raftq_output::{
        AttemptId as Run, OutputChunk as Piece, OutputLimits as Limits, OutputStore as Outputs, StoreError as NotKept,
        Stream, UploadChunk as Parcel,
    };
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod queue {
    pub use raftq_core::{
        AccessState as Access, RestorePoint as Restoration, Schedules, State, is_large_batch as brings_many_jobs,
        rewrite_large_batch as shorten,
    };
    pub use raftq_types::cycles::reject_in_request as refuse_circles;
    pub use raftq_types::job::DEFERRED_CODE as KEPT;

    pub mod access {
        pub use raftq_types::access::{
            AuthMode, ID_BYTES, Role, Roles, Token, TokenId, TokenValidity as Validity, matches_queue_pattern as covers,
        };

        pub mod acts {
            pub use raftq_types::access::permissions::{
                AccessAction as Act, Requirement as Needs, check_action as check_act, check_queue_scope as check_reach,
                check_role, command_name as verb,
            };
        }

        pub mod denial {
            pub use raftq_types::access::denial::{ALL_QUEUES, Denial};
        }
    }

    pub mod applied {
        pub use raftq_types::applied::{
            ApplyResult as Applied, ClaimGrant as Claimed, CommandResponse as Answer, Effect,
            EntryPosition as Position, JobBrief, LeaseState, NextDeadline, ObservedDenial as Observed,
            ScheduleEvent as ScheduleNews, Submitted, to_child_results as told,
        };
    }

    pub mod check {
        pub use raftq_types::spec::validate::{
            check_failure_commands, check_priority, check_token_edits, check_token_permissions as check_rights,
            check_tokens,
        };
    }

    pub mod command {
        pub use raftq_types::command::{
            Autoarchive, CancelHow, Command, CommandRequest as Request, Definition, DueSlot as Slot,
            EntryClocks as Clocks, IdempotencyKey as Key, JobEdit as Edit, NO_QUEUE, NewToken, Notification as Told,
            PolicyChange, PoolChange, QueueEntry as Entry, ScheduleAdvance as Advance, ScheduleChange, TokenChange,
            TokenEdit, WorkerChange, *,
        };
    }

    pub mod demand {
        pub use raftq_types::demand::Demand;
    }

    pub mod fail_reason {
        pub use raftq_types::fail_reason::{
            CWD_MISSING, DEPENDENCY, ENV_INVALID, EXIT_NONZERO, INTERRUPTED, INVALID_EXIT, KILLED, LOST_CONTACT,
            NO_SPACE, NOT_EXECUTABLE, NOT_FOUND, OTHER, PRECEDING_OP, RAM, RESOURCES_IMPOSSIBLE, SIGNAL, START_FAILED,
            TIME,
        };

        /// The length is a part of the released type, so newer reasons count as `OTHER`.
        pub const OF_GIVEN_UP: [&str; 14] = [
            EXIT_NONZERO,
            SIGNAL,
            RAM,
            TIME,
            NOT_EXECUTABLE,
            NOT_FOUND,
            INVALID_EXIT,
            KILLED,
            CWD_MISSING,
            ENV_INVALID,
            START_FAILED,
            LOST_CONTACT,
            RESOURCES_IMPOSSIBLE,
            OTHER,
        ];

        pub fn of_given_up(reason: &str) -> &'static str {
            OF_GIVEN_UP.into_iter().find(|known| *known == reason).unwrap_or(OTHER)
        }
    }

    pub mod faults {
        pub use raftq_types::command::panic_record::{
            ApplyUnits as Pieces, BackgroundTask as Chore, PANIC_TEST_QUEUE as PANICS, PanicRecord as Faults,
            SUSPENDED_MESSAGE as HELD, panic_rejection as refusal,
        };
    }

    pub mod feature_level {
        pub use raftq_types::feature_level::FeatureLevel;
    }

    pub mod id_bitmap {
        pub use raftq_types::id_bitmap::{
            JobIdSet as Ids, PersistentIdSet as Spans, PriorityJobSet as ByUrgency, ids, span_and_bit as place,
        };
    }

    pub mod ids {
        pub use raftq_types::ids::{
            ClusterMs, Index, JobId, LeaseId, NUMBER_LIMIT, OptionalWallMs as Stamp, Priority, WallMs,
        };
    }

    pub mod invariants {
        pub use raftq_core::state::invariants::check;
    }

    pub mod job {
        pub use raftq_types::job::{
            Attempt, CancelSignal, CapacityReservation as Next, ChildResult as Generated, DEPENDENCY,
            Dependency as Dep, ExcludedWorkers as Unable, Job, JobCounts, JobExtras, JobShape as Shape, LastLease,
            LeaderTerm, Lease, LeaseEnd, LeaseOwner as Holder, LogLine, Op, OpResult, OpStatus, PRECEDING_OP,
            RESOURCES_IMPOSSIBLE, RunStats as Runs, Status, *,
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
            RETENTION_CHUNK, RETRIES_MAX, SCHEDULE_EVERY_MS_MIN, SCHEDULES_MAX, START_FAILURES_MAX, TEXT_BYTES_MAX,
            TICK_CHUNK, TIME_S_MAX, TOKEN_QUEUES_MAX, TOKENS_MAX, WAKES_CHUNK, WORKER_TTL_MS_MAX, WORKERS_MAX,
            check_count, check_key, check_key_number, check_name, check_queue, check_range, check_text,
            truncate_for_quote as quoted, truncate_text as fit,
        };
    }

    pub mod list {
        pub use raftq_core::query::resubmitted_list::{
            LineOutcome as Line, outdated_jobs as outdated, replacement_reason as replaced_by, updated_spec as renewed,
        };
    }

    pub mod live {
        pub use raftq_core::rows::live::{load, read_job as job};
    }

    pub mod needs {
        pub use raftq_types::needs::{
            LearnedUsage as Learned, ResourceSelector as Has, effective, raised_ram_mb, raised_time_s,
        };
    }

    pub mod notice {
        pub use raftq_types::notice::{FailureNotice as Notice, NoticeId, PendingNotices as Notices};
    }

    pub mod once {
        pub use raftq_core::query::once::{find_completed as done, find_succeeded as succeeded};
    }

    pub mod query {
        pub use raftq_core::query::{jobs::LiveJobFilter as Listing, wait_reasons::WaitReason as HeldBy};
    }

    pub mod refusal {
        pub use raftq_types::refusal::Refusal;
    }

    pub mod rows {
        pub use raftq_core::rows::{
            Counters, DepartedWorker as Gone, EXPOSES_THE_NODE, FinishedJob as Ended, KeyNameRecord as KeyName, Row,
            RowChanges as Changes, RowKey, RowReader as Rows, SingleUseKey as SingleKey, StartFailureStreak as Trouble,
            StoredResponse as KeySlot, WorkerDetails as WorkerMore, WorkerRecord as Worker, has_initial_settings,
        };

        pub mod first_grant {
            pub use raftq_core::rows::first_grant::{grants_from_row as grants, load};
        }

        pub mod live {
            pub use raftq_core::rows::live::{load, read_job as job};
        }

        pub mod submitted_only {
            pub use raftq_core::rows::submitted_only::{
                SPEC_BYTES_MAX, bits, is_submitted_only as names, load, rebuild_job as as_it_came,
                rebuild_jobs as as_they_came, store,
            };
        }
    }

    pub mod schedule {
        pub use raftq_types::schedule::{
            Missed, NextSlot as Next, Overlap, Schedule, SlotOutcome as Outcome, Taken, TakenSpan, Timing,
        };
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
        AppliedBatch, AppliedEntry, Backup, BackupError, BackupSummary, CHUNK_BYTES_MAX as PIECE_BYTES_MAX,
        ClusterOutputs, CommittedResponse as Committed, Consistency, DiskState, Exposure, FatalError as StopReason,
        FeatureLevel, InitialMember as Founder, InsecurePolicy as IfOpen, JointConfig as VoterChange,
        KnownLeader as Leader, LeaderInfo, Leadership, LevelLimit as LevelMax, LevelPin as LevelHold, Member,
        MemberStatus, MembershipError, Node, NodeOptions, OpenError, OutputLocation as OutputPlace, PinnedRows,
        ProposeError, RAFT_LOG_TARGET, RaftOptions, RaftRole as Role, RaftStatus as Status,
        RangeHashStatus as SliceStatus, ReadError, ReadGuard as Reading, RecoveryPolicy as Program, RestoreError,
        RestoreOptions, RestoreOutcome as Restored, SnapshotError, SnapshotFile, StateView as View, SyncStatus,
        TempSnapshotFile as Incoming, Timers, is_raft_shutting_down as raft_ends, verify_backup as examine,
        verify_backup_stream as examine_stream,
    };
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod runners {
    pub use raftq_worker::autoscaler::{
        Autoscaler as Dispatcher, AutoscalerConfig as Orders, Backend as System, BackendKind as Via,
        WorkerTemplate as Launch,
    };
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod server {
    pub use raftq_common::os::disk::{DiskSpace, disk_space};
    pub use raftq_common::os::shutdown_signals::TerminationSignals as Ending;
    pub use raftq_server::node::{
        BackupSummary, ConfigLoader as Reread, EmbeddedNode as Inside, ServerError, ShutdownPhase as Phase,
        Sidecar as Beside, examine_backup, log_to_stderr, serve, serve_embedded as serve_alone,
    };
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod stderr {
    pub use raftq_common::os::stderr::{dropped_line_count as dropped, write_or_drop as put};
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod storage {
    pub use raftq_common::os::disk::{DiskSpace, disk_space, usable_disk_space as disk_room};
    pub use raftq_raft::storage::{
        AppliedIndexReader as Reach, Batch, BulkLoader as Loader, ClusterId, ColumnFamilySpec as Family, DataDir,
        DiskId, DiskIdentity as Identity, Frame, Journal, MetadataKey as Note, StorageError, Store,
        StoreGeneration as StateName, StoreSnapshot as Pinned, StoreUsage, Stores,
    };

    pub mod key {
        pub use raftq_raft::storage::key::{
            KeyDecoder as KeyParts, KeyEncoder as KeyBytes, prefix_upper_bound as after_prefix,
        };
    }
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod systemd {
    pub use raftq_common::os::systemd::{notify as tell, set_status as status, with_extended_timeout as take_time};
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod text {
    pub use raftq_common::encoding::{decode_with_bom as without_mark, is_utf16, utf8_error_message as fault};
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod tls {
    pub use raftq_common::tls::{
        ActiveCertificate as InUse, CertReloader as Reloader, CertificateInfo as Certificate,
        ClusterCas as Authorities, Connector, Credentials, MaybeTlsStream as Stream, NEW_HOST_HINT as NEW_HOST,
        NodeCertificates as NodePairs, PeerIdentity as PeerFacts, PeerNamePattern as PeerNames, PeerStream,
        PlaintextGuard as PlainGuard, PortConfigWatch as Changes, PortFiles, PortSettings, PortTlsMode as Mode,
        TlsError, TlsPort as Port, TlsPorts as Ports, TlsSettings as Settings, TlsTcpStream as Secure,
        TrustStore as Trust, accept, format_date as date, is_client_hello as is_greeting, renewal_hint as replacement,
        send_no_tls_alert as refuse,
    };

    pub mod directory {
        pub use raftq_common::tls::cert_dir::{
            RENEW_WITHIN_S, RenewalScope as Renewed, read_authorities, read_certificate, renew_node, write_authorities,
            write_node,
        };
    }
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod token {
    pub use raftq_common::token::{NoSecret, Secret};
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod vital {
    pub use raftq_common::os::abort_on_panic::{AbortOnPanic as Vital, abort_on_panic as vital};
}

#[deprecated = "only raftq::api and raftq::client are stable"]
pub mod worker {
    pub use raftq_common::clock::boottime::Boottime;
    pub use raftq_worker::{
        AttemptOutcome as Outcome, AttemptReport as Report, CancelMode as Cancel, Capacity, CapturedOutput as Output,
        ClusterAccess, FailureReason as Reason, KINDS, KillTimeoutError as StillRunning, LOG_PREFIX, LiveTail as Tail,
        OutputSink as KeepOutputs, Progress, RunAsPolicy as Users, RunPermit, Runner, Shell,
        SupervisorHandle as Supervisor, SupervisorOptions as Options, Task, TaskHandle as Handle,
        TaskUpdates as Updates, claimable_kinds as kinds_of, host_name, runner::missing_paths as lacks,
        set_non_dumpable as hide_memory, source_byte_count as bytes_behind,
    };

    pub mod lease_actions {
        pub use raftq_worker::leases::actions::{
            FinishCall as Finish, LOG_MESSAGE, LogLines as Lines, checkpoint_to_bytes,
            encode_earlier_results as results, finish, release, start, touch, unstarted_outcome as unstarted,
        };
    }

    pub mod leases {
        pub use raftq_worker::leases::{
            CancelSignal, FinishedTasks as Ended, FoundOnPeer as HadElsewhere, GrantState,
            HolderInstruction as Instruction, LeaseCall, LeaseGrant as Grant, LeaseHolder, LeaseRejection as Refused,
            LeaseState, LeaseTable, PeerFileProbe as AskOthers, RejectionKind as Meaning, TaskEvent as RunEvent,
        };
    }

    pub mod signals {
        pub use raftq_common::os::signals::{exit_with_signal as end_by, reset_inherited as settle_inherited};
        pub use raftq_worker::sys::inherited_signals::{ignored, set_default_action as take_default};
    }

    pub mod supervisor {
        pub use raftq_worker::supervisor::{ARGUMENT, run_if_supervisor as run_if_asked};
    }
}

//! Runs golden scripts by applying their commands and comparing the responses and states with the expected output.
//!
//! `UPDATE_GOLDENFILES=1` regenerates the expected output. Review the diff before you commit it.

use std::{error::Error, iter::from_fn, sync::Arc};

use goldenscript::{Argument, Context};
use raftq_types::feature_level::FeatureLevel;
use raftq_types::{
    command::{
        AttemptFacts, Autoarchive, BatchItem, CancelHow, Command, FinishReport, Free, IdempotencyKey, JobEdit,
        LeaseAction, LeaseActionModifier, LeaseItem, Notification, PolicyChange, PoolChange, WorkerCapabilities,
        WorkerChange, WorkerRegistration,
    },
    demand::Demand,
    ids::{Index, JobId, LeaseId, Priority, WallMs},
    job::{Json, LeaderTerm, Needs, Status},
    notice::NoticeId,
};

use crate::{
    commands::admin::restore::RestorePoint,
    query::{demand::DemandPrecision, jobs::LiveJobFilter, limits::LimitStatus},
    rows::{Row, RowKey, RowReader},
    testing::{
        TestReplica, schedules,
        script_args::{self, ParseKey, ParseResult, ScriptArgs},
        trace,
    },
};

mod scripts {
    use std::path::Path;

    use super::Script;

    macro_rules! scripts {
        ($($name:ident),* $(,)?) => {
            $(#[test]
            fn $name() {
                let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/testscripts").join(stringify!($name));
                goldenscript::run(&mut Script::default(), path).expect("the script's trace is as expected");
            })*
        };
    }

    scripts!(
        submit,
        claim,
        demand,
        leases,
        success,
        failure,
        release,
        expire,
        recover,
        restore,
        cancel,
        requeue,
        hold,
        priority,
        archive,
        delete,
        edit,
        settings,
        keys,
        depends,
        children,
        needs,
        notices,
        workers,
        impossible,
        environments,
        schedules,
        reads,
        reasons,
        remove,
        once,
        groups,
        elsewhere,
        exclusions,
        resources,
        rates,
        fairness,
        batches,
        conflicts,
        stops,
    );
}

#[derive(Default)]
struct Script {
    replica: TestReplica,
}

impl goldenscript::Runner for Script {
    type Command = goldenscript::Command;

    fn run(&mut self, command: &Self::Command, _: &Context) -> Result<String, Box<dyn Error>> {
        let mut args = command.consume_args();
        if let Some(text) = self.run_query(&command.name, &mut args)? {
            args.reject_next()?;
            return Ok(text);
        }
        let by = args.take_key("by").unwrap_or("tester");
        let key = key(&mut args)?;
        let command = self.command(&command.name, &mut args)?;
        args.reject_next()?;
        Ok(trace::format_applied(&self.replica.apply(by, key, command)))
    }
}

impl Script {
    /// Runs a command that only reads the state or advances the clocks. These commands do not create an entry.
    fn run_query(&mut self, name: &str, args: &mut ScriptArgs) -> ParseResult<Option<String>> {
        Ok(Some(match name {
            "advance" => {
                self.replica.advance(number(args)?);
                String::new()
            }
            "wall" => {
                self.replica.clocks.wall = WallMs(number(args)?);
                String::new()
            }
            "leader" => {
                let term = number(args)?;
                let node = number(args)?;
                let incarnation = number(args)?;
                self.replica.leader_term = LeaderTerm { term, node, incarnation };
                String::new()
            }
            "level" => {
                self.replica.state.set_level(FeatureLevel(text(args)?.parse()?));
                String::new()
            }
            "group" => {
                let counts =
                    self.replica.state.group(&self.replica.rows, &text(args)?, |_| true).unwrap_or_default().counts;
                let live = counts.live();
                let failed = counts.failures();
                let outcome = counts.outcome();
                format!(
                    "total {} live {live} failed {failed} on hold {} outcome {outcome:?}\n",
                    counts.total(),
                    counts.on_hold
                )
            }
            "unhealthy" => {
                let state = &self.replica.state;
                let unhealthy = state.workers().iter().filter(|(_, worker)| state.unhealthy(worker).is_some());
                format!("{:?}\n", unhealthy.map(|(name, _)| name).collect::<Vec<_>>())
            }
            "restore" => {
                let point = self.restore_point(args)?;
                format!("{} leases ended\n", self.replica.restore(&point))
            }
            "recover" => {
                let point = self.restore_point(args)?;
                self.replica.recover(&point);
                "recovered\n".to_owned()
            }
            "job" => self.jobs(&script_args::ids(&text(args)?)?),
            "jobs" => self.jobs(&self.replica.state.ids(LiveJobFilter::default(), JobId(0), 100)),
            "list" => self.list(args)?,
            "rows" => self.rows(JobId(number(args)?)),
            "why" => self
                .replica
                .state
                .wait_reasons(JobId(number(args)?))
                .iter()
                .map(|reason| format!("{reason}\n"))
                .collect(),
            "stops" => {
                let stops = self.replica.state.stop_requests(&text(args)?, None);
                format!("{:?}\n", stops.iter().map(|(job, _, request)| (job.0, request)).collect::<Vec<_>>())
            }
            "counts" => self.counts(),
            "demand" => self.demand(args)?,
            "notices" => self.notices(),
            "schedules" => schedules::format_schedules(self.replica.state.schedules()),
            "next" => {
                let next = self.replica.state.next_deadline();
                format!("cluster {:?} wall {:?}\n", next.cluster.map(|at| at.0), next.wall.map(|at| at.0))
            }
            _ => return Ok(None),
        }))
    }

    fn restore_point(&self, args: &mut ScriptArgs) -> ParseResult<RestorePoint> {
        Ok(RestorePoint {
            index: Index(number(args)?),
            wall: self.replica.clocks.wall,
            last_job: JobId(args.parse_key("last_job")?.unwrap_or(0)),
            last_lease: LeaseId(args.parse_key("last_lease")?.unwrap_or(0)),
            paused: args.parse_key("paused")?.unwrap_or(false),
        })
    }

    fn jobs(&self, ids: &[JobId]) -> String {
        ids.iter().map(|id| self.job(*id)).collect()
    }

    fn job(&self, id: JobId) -> String {
        if let Some(job) = self.replica.state.job(id) {
            return trace::format_job(&self.replica.state, job);
        }
        let ended = [RowKey::Ended(id), RowKey::Archived(id)].into_iter().find_map(|key| self.replica.rows.get(&key));
        match ended.and_then(Row::into_finished).map(|ended| ended.job) {
            Some(job) if job.archived => format!("archived {}", trace::format_job(&self.replica.state, &job)),
            Some(job) => trace::format_job(&self.replica.state, &job),
            None => format!("no job {id}\n"),
        }
    }

    fn list(&self, args: &mut ScriptArgs) -> ParseResult<String> {
        let queue = args.take_key("queue").map(|queue| queue.to_owned());
        let status = args.take_key("status").map(|status| status.to_owned());
        let status = status.and_then(|name| Status::ALL.into_iter().find(|candidate| candidate.name() == name));
        let after = JobId(args.parse_key("after")?.unwrap_or(0));
        let limit = args.parse_key("limit")?.unwrap_or(100);
        let ids = self.replica.state.ids(LiveJobFilter { queue: queue.as_deref(), status }, after, limit);
        Ok(format!("{:?}\n", ids.iter().map(|id| id.0).collect::<Vec<_>>()))
    }

    fn demand(&self, args: &mut ScriptArgs) -> ParseResult<String> {
        let names = |arg: Option<&str>| arg.map(|arg| arg.split(',').map(Arc::from).collect::<Vec<_>>());
        let queues = names(args.take_key("queues"));
        let kinds = names(args.take_key("kinds"));
        let holders: Vec<_> = self.replica.state.busy_workers(&text(args).unwrap_or_default()).collect();
        let demand = self.replica.state.demand(queues.as_deref(), kinds.as_deref(), None, DemandPrecision::Rounded);
        let lines = demand.iter().map(|Demand { queue, limits, needs, jobs, work_s, .. }| {
            let Needs { cores_milli, ram_mb, disk_mb, time_s } = needs;
            format!("{queue} {limits:?} {cores_milli}/{ram_mb}/{disk_mb}/{time_s}: {jobs} jobs, {work_s} s\n")
        });
        Ok(lines.collect::<String>() + &format!("busy {holders:?}\n"))
    }

    fn rows(&self, id: JobId) -> String {
        let rows = self.replica.rows.rows.iter().filter(|(key, _)| key.job() == Some(id));
        rows.filter_map(|(key, row)| trace::format_row(key, row)).map(|line| line + "\n").collect()
    }

    fn notices(&self) -> String {
        let notices = self.replica.state.notices().iter();
        notices.map(|(id, notice)| format!("{}/{} {notice:?}\n", id.index, id.number)).collect()
    }

    /// Builds the notification job for the specified notice, or for the oldest notice by default.
    fn notification(&self, args: &mut ScriptArgs) -> ParseResult<Notification> {
        let named = args.take_key("notice").map(|id| id.to_owned());
        let notice = match named.as_deref().and_then(|id| id.split_once('/')) {
            Some((index, number)) => NoticeId { index: Index(index.parse()?), number: number.parse()? },
            None => self.replica.state.notices().keys().next().copied().unwrap_or_default(),
        };
        let is_there = args.parse_key("job")?.unwrap_or(true);
        let job = is_there.then(|| script_args::spec(&rest(args))).transpose()?.map(Arc::new);
        Ok(Notification { notice, job })
    }

    fn counts(&self) -> String {
        let state = &self.replica.state;
        let counters = state.counters();
        let mut text = format!(
            "live {} ended {} archived {} succeeded {} failed {} canceled {} names {}\n",
            state.live_count(),
            state.ended_count(),
            counters.archived,
            counters.ends.success,
            counters.ends.error,
            counters.ends.canceled,
            state.idempotency_name_count()
        );
        for (queue, counts) in state.queues() {
            text += &format!("{queue} {counts:?}\n");
        }
        for (name, LimitStatus { max, running, .. }) in state.limits() {
            text += &format!("limit {name} {max:?} running {running}\n");
        }
        text
    }

    fn command(&self, name: &str, args: &mut ScriptArgs) -> ParseResult<Command> {
        if let Some(change) = schedules::parse_change(name, args, self.replica.state.schedules())? {
            return Ok(Command::Schedule(change));
        }

        let reason = if name == "batch" || name == "submit" { None } else { args.take_key("reason") };
        let reason: Option<Box<str>> = reason.map(Into::into);

        Ok(match name {
            "tick" => Command::Tick { hold_wall: args.parse_key("hold_wall")?.unwrap_or(false) },
            "submit" => Command::Submit { jobs: vec![Ok(Arc::new(script_args::spec(&rest(args))?))], atomic: false },
            "batch" => {
                let atomic = args.parse_key("atomic")?.unwrap_or(false);
                let once: bool = args.parse_key("once")?.unwrap_or(false);
                let jobs = members(args)?;
                if once { Command::SubmitOnce { jobs, atomic } } else { Command::Submit { jobs, atomic } }
            }
            "claim" => Command::Claim(script_args::claim(&rest(args))?),
            "start" | "touch" | "success" | "success-keeping" | "failure" | "release" | "give-up" => {
                let claim = args.take_key("then").map(|claim| script_args::claim(&split(claim))).transpose()?;
                Command::Leases { items: vec![self.item(name, args, reason)?], claim }
            }
            "cancel" => Command::Cancel { ids: ids(args)?, how: how(args)?, reason },
            "requeue-piece" => {
                let ids = ids(args)?;
                let next = args.parse_key("next")?.map(JobId);
                let versions = args.take_key("versions").map(|versions| script_args::ids(versions)).transpose()?;
                let versions = versions.unwrap_or_default().into_iter().map(|id| Index(id.0)).collect();
                Command::Chunk { command: Box::new(Command::Requeue { ids: ids.clone() }), ids, versions, next }
            }
            "requeue" => Command::Requeue { ids: ids(args)? },
            "hold" => Command::Hold { ids: ids(args)?, reason },
            "priority" => {
                let priority = Priority(args.parse_key("to")?.unwrap_or(0));
                Command::Priority { ids: ids(args)?, priority }
            }
            "archive" => Command::Archive { ids: ids(args)? },
            "autoarchive" => Command::Autoarchive(Autoarchive {
                age_ms: args.parse_key("age")?,
                limit: args.parse_key("limit")?.unwrap_or(100),
                after: None,
            }),
            "delete" => Command::Delete { ids: ids(args)? },
            "edit" => {
                let id = JobId(number(args)?);
                let version = args.parse_key("if_version")?.map(Index);
                let read_at = args.parse_key("read_at")?.map(Index);
                let spec = Ok(Some(Arc::new(script_args::spec(&rest(args))?)));
                let edit = Command::Edit { id, edit: Box::new(JobEdit { spec, read_at }) };
                match version {
                    Some(version) => Command::IfVersion { id, version, command: Box::new(edit) },
                    None => edit,
                }
            }
            "drain" => Command::Drain { drained: text(args)? == "on", reason },
            "pause" | "resume" => {
                let queue = args.next_pos().map(Into::into);
                let paused = name == "pause";
                match args.parse_key("for")? {
                    Some(for_ms) => Command::PauseFor { queue, for_ms },
                    None => Command::Pause { queue, paused },
                }
            }
            "pool" => Command::Pool(PoolChange {
                active: args.parse_key("active")?,
                size: args.parse_key("size")?,
                queues: args.take_key("queues").map(|names| names.split(',').map(Arc::from).collect()),
            }),
            "limit" => Command::Limit { name: text(args)?.as_str().into(), max: args.parse_key("max")? },
            "fair" => Command::Fair { queue: text(args)?.as_str().into(), fair: text(args)? == "on" },
            "pause-worker" => Command::PauseWorker { id: text(args)?.as_str().into(), paused: text(args)? == "on" },
            "evict" => {
                let force = args.parse_key("force")?.unwrap_or(false);
                Command::Worker(WorkerChange::Evict { id: text(args)?.as_str().into(), force })
            }
            "settings" => Command::Policy(settings(args)?),
            "on-failure" => {
                let command = args.next_pos().map(Into::into);
                Command::PolicyAndFailureCommand(PolicyChange::default(), command)
            }
            "tell" => Command::Tell(vec![self.notification(args)?]),
            "worker" => Command::Worker(worker(args)?),
            "forget_queue" => Command::ForgetQueue { queue: text(args)?.as_str().into() },
            "forget" => Command::Forget { resource_group: text(args)?.as_str().into() },
            "environment" => {
                Command::Environment { digest: number(args)?.into(), value: Json(text(args)?.as_str().into()) }
            }
            _ => return Err(format!("unknown command {name}").into()),
        })
    }

    fn item(&self, name: &str, args: &mut ScriptArgs, reason: Option<Box<str>>) -> ParseResult<LeaseItem> {
        let job = JobId(number(args)?);
        let current_lease =
            self.replica.state.job(job).and_then(|job| job.lease()).map_or(LeaseId(0), |lease| lease.id);
        let lease = args.parse_key("lease")?.map_or(current_lease, LeaseId);

        let json = |arg: Option<&str>| arg.map(|arg| Json(arg.into()));
        let report = Box::new(FinishReport {
            wall_ms: args.parse_key("wall_ms")?,
            peak_ram_mb: args.parse_key("peak")?,
            stdout: args.take_key("stdout").map(Into::into),
            error: args.take_key("error").map(Into::into),
            facts: AttemptFacts {
                process_started: args.parse_key("process_started")?,
                worker_expired: args.parse_key("worker_expired")?.unwrap_or(false),
                ..AttemptFacts::default()
            },
            ..FinishReport::default()
        });
        let log_seq = args.parse_key("seq")?;
        let log = args.take_key("log").map_or(Vec::new(), log);

        let action = match name {
            "start" => LeaseAction::Start { host: args.take_key("host").map(Into::into), pid: args.parse_key("pid")? },
            "touch" => {
                let progress = json(args.take_key("progress"));
                let checkpoint = json(args.take_key("checkpoint"));
                LeaseAction::Touch { log, log_seq, progress, checkpoint }
            }
            "success" => LeaseAction::Success {
                result: json(args.take_key("result")),
                atomic_children: args.parse_key("atomic")?.unwrap_or(false),
                jobs: members(args)?,
                report: Box::new(FinishReport { log, log_seq, ..*report }),
            },
            "success-keeping" => LeaseAction::SuccessKeepingJobs {
                result: json(args.take_key("result")),
                jobs: members(args)?,
                report: Box::new(FinishReport { log, log_seq, ..*report }),
            },
            "failure" => LeaseAction::Failure {
                fail_reason: reason.unwrap_or_else(|| "exit_nonzero".into()),
                retryable: args.parse_key("retryable")?,
                delay_ms: args.parse_key("delay")?,
                report: Box::new(FinishReport { log, log_seq, ..*report }),
            },
            "release" => {
                let delay_ms = args.parse_key("delay")?.unwrap_or(0);
                match args.take_key("cause").map(|cause| script_args::release_cause(cause)).transpose()? {
                    Some(cause) => LeaseAction::ReleaseWithCause { cause, delay_ms, reason },
                    None => LeaseAction::Release { delay_ms, reason },
                }
            }
            _ => LeaseAction::GiveUp { reason },
        };

        let remove = args.parse_key("remove")?.unwrap_or(false).then_some(LeaseActionModifier::Remove);
        let extra = args.parse_key("to")?.map(Priority).map(LeaseActionModifier::Priority).or(remove);
        let delay_limit = args.parse_key("delay_limit")?;
        let extra = extra.or(delay_limit.map(|delay_ms| LeaseActionModifier::DelayLimit { name: None, delay_ms }));
        let action = extra.map_or(action.clone(), |extra| LeaseAction::With(Box::new(action), extra));
        Ok(LeaseItem { job, lease, action })
    }
}

fn key(args: &mut ScriptArgs) -> ParseResult<Option<IdempotencyKey>> {
    let Some(key) = args.take_key("key") else { return Ok(None) };
    let (name, number) = key.split_once('/').unwrap_or((key, "0"));
    let digest = args.parse_key("digest")?.unwrap_or(0);
    Ok(Some(IdempotencyKey { name: name.into(), number: number.parse()?, digest }))
}

fn text(args: &mut ScriptArgs) -> ParseResult<String> {
    Ok(args.next_pos().ok_or("something is missing")?.to_owned())
}

fn number(args: &mut ScriptArgs) -> ParseResult<u64> {
    Ok(text(args)?.parse()?)
}

fn ids(args: &mut ScriptArgs) -> ParseResult<Vec<JobId>> {
    script_args::ids(&text(args)?)
}

fn rest(args: &mut ScriptArgs) -> Vec<String> {
    let word = |arg: &Argument| match arg {
        Argument::KeyValue(key, value) => vec![format!("{key}={value}")],
        Argument::Positional(words) => split(words),
        other => vec![other.to_string()],
    };
    args.flat_map(word).collect()
}

fn split(text: &str) -> Vec<String> {
    text.split_whitespace().map(str::to_owned).collect()
}

fn members(args: &mut ScriptArgs) -> ParseResult<Vec<BatchItem>> {
    from_fn(|| args.next_pos()).map(|arg| Ok(Ok(Arc::new(script_args::spec(&split(arg))?)))).collect()
}

/// `TYPE:TEXT,TYPE:TEXT`
fn log(text: &str) -> Vec<(Box<str>, Box<str>)> {
    let line = |line: &str| line.split_once(':').map(|(kind, text)| (kind.into(), text.into()));
    text.split(',').filter_map(line).collect()
}

fn how(args: &mut ScriptArgs) -> ParseResult<CancelHow> {
    Ok(match args.take_key("how") {
        Some("kill") => CancelHow::Kill,
        Some("after_op") => CancelHow::AfterOp,
        Some(other) => return Err(format!("unknown way to cancel: {other}").into()),
        None => CancelHow::Waiting,
    })
}

fn settings(args: &mut ScriptArgs) -> ParseResult<PolicyChange> {
    let never = |arg: Option<&str>| -> ParseResult<Option<Option<u64>>> {
        arg.map(|arg| if arg == "never" { Ok(None) } else { Ok(Some(arg.parse()?)) }).transpose()
    };
    Ok(PolicyChange {
        live_jobs_max: args.parse_key("live_jobs_max")?,
        archive_after_ms: never(args.take_key("archive_after"))?,
        delete_after_ms: never(args.take_key("delete_after"))?,
        pool_timeout_ms: args.parse_key("pool_timeout")?,
        hold_impossible: args.parse_key("hold_impossible")?,
        limit_delay_max_ms: None,
    })
}

fn worker(args: &mut ScriptArgs) -> ParseResult<WorkerChange> {
    let id: Arc<str> = text(args)?.as_str().into();
    let ttl_ms = args.parse_key("ttl")?;
    let is_pool = args.parse_key("pool")?.unwrap_or(false);
    let queues = args.take_key("queues").map(|names| names.split(',').map(Arc::from).collect());
    let instance = args.parse_key("instance")?;

    let resources: Vec<_> = from_fn(|| args.next_key()).collect();
    let mut free = Free::default();
    for (name, amount) in &resources {
        script_args::set_resource(&mut free, name, amount)?;
    }

    let info = Json("{}".into());
    let resources = (!resources.is_empty()).then_some(free);

    Ok(match ttl_ms {
        Some(_) if instance.is_some() => {
            let capabilities = WorkerCapabilities { instance: instance.unwrap_or_default(), ..Default::default() };
            let queues = queues.unwrap_or_default();
            WorkerChange::Register(Box::new(WorkerRegistration {
                id,
                info,
                ttl_ms,
                resources,
                queues,
                capabilities,
                gpu_ids: Vec::new(),
                claims: None,
                gpu_host: None,
            }))
        }
        _ if is_pool => WorkerChange::Pool { id, info, resources: free },
        Some(ttl_ms) => match queues {
            Some(queues) => WorkerChange::Serving { id, info, ttl_ms, resources, queues },
            None => WorkerChange::Put { id, info, ttl_ms, resources },
        },
        None => WorkerChange::Remove { id },
    })
}

//! The subcommands and their help texts. A new subcommand also needs an entry in `help::GROUPS` and in `dispatch`.

use clap::Subcommand;

use crate::{
    commands::{
        auth, beanstalkd, bench, certs, cluster, drain, failures, generated, groups, inspect, join, list, logs, modify,
        pool, queues, relay, rerun, result, results, runners, schedule, show, show_entry, signal, stats, status,
        submit, token, wait, watch,
    },
    nouns,
};

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a cluster node
    #[command(
        after_help = "Flags override environment variables, which override the configuration file. The defaults \
                      shown apply when you use a configuration file.\n\n\
                      Examples:\n  \
                      raftq node\n  \
                      raftq node --config /etc/raftq/node.toml --init-if-new\n  \
                      raftq node list"
    )]
    Node(Box<nouns::NodeNoun>),
    /// List the cluster's nodes, like `raftq cluster status`
    #[command(hide = true, after_help = "Examples:\n  raftq node list")]
    Nodes,
    /// Show cluster health, queues and recent failures
    #[command(after_help = "Examples:\n  raftq status\n  raftq status --watch")]
    Status(status::StatusArgs),
    /// Submit one or more jobs
    #[command(
        alias = "add",
        after_help = "Prints the ID of each job. --time-limit kills the job, --time is an estimate for scheduling, \
                      and --timeout limits how long this command waits.\n\nTIME is a duration such as 90, 90s, 10min, \
                      1h30m or 2d. SIZE is an amount such as 500M or 4GiB, in MB if the unit is omitted.\n\n\
                      Examples:\n  \
                      raftq submit -- ./extract --day 2026-11-20\n  \
                      raftq submit --wait --shell 'sort names | uniq'\n  \
                      raftq submit -q etl --retries 3 --depends 17 -- ./load\n  \
                      raftq submit --group nightly --once --commands jobs.txt\n  \
                      raftq submit --array 1-1000 --gpus 0.5 --max-fails 3 --group sweep -- ./train\n  \
                      raftq submit --table params.csv --group sweep -- python train.py --lr {lr}\n  \
                      raftq submit --depends group:sweep:succeeded -- ./report\n  \
                      raftq submit --tenant acme --limit smtp:5/s -- ./send-mail\n  \
                      raftq submit --unique reindex --debounce 5m -- ./reindex"
    )]
    Submit(Box<submit::SubmitArgs>),
    /// List jobs
    #[command(
        aliases = ["ps", "ls"],
        after_help = list::help_notes()
    )]
    List(list::ListArgs),
    /// List jobs, like `raftq list`
    #[command(hide = true, alias = "job", after_help = "Examples:\n  raftq jobs --running\n  raftq job list")]
    Jobs(Box<nouns::JobNoun>),
    /// Show the details of jobs
    #[command(
        alias = "info",
        after_help = "Examples:\n  raftq show 17\n  raftq show 17 --output\n  raftq show 17 --steps\n  raftq show 17-19 --json"
    )]
    Show(show::ShowArgs),
    /// `raftq queue show` and its siblings, which have no top-level form.
    #[command(skip)]
    ShowEntry(show_entry::ListEntry),
    /// Print a job's result as JSON
    #[command(after_help = "Exits with 1 if the job has not succeeded.\n\nExamples:\n  raftq result 17")]
    Result(result::ResultArgs),
    /// Print the results of the jobs and groups that a job depends on
    #[command(after_help = "The output and the exit code follow `raftq results`.\n\nExamples:\n  raftq inputs 17")]
    Inputs(results::InputsArgs),
    /// Print the results of selected jobs
    #[command(after_help = "A pipe gets one JSON object per job, with its id, state, and result or error. Exits with \
                            1 if any job has not succeeded or was deleted.\n\n\
                            Examples:\n  raftq results --group nightly")]
    Results(results::ResultsArgs),
    /// Wait for jobs to finish
    #[command(after_help = "Waits for all selected jobs. Exits with 0 if every job succeeded, and with 1 if any job \
                            failed, was canceled, is on hold or is stuck behind such a job. With --group, the exit \
                            code and the totals include the jobs that finished earlier. Ctrl-C stops the wait but \
                            not the jobs.\n\n\
                            Examples:\n  \
                            raftq wait 17 && echo done\n  \
                            raftq wait 17-99 --timeout 10m\n  \
                            raftq wait --group nightly")]
    Wait(wait::WaitArgs),
    /// Follow a job's log and output until the job finishes
    #[command(
        after_help = "Exits with the command's exit code, with 128 plus the signal number if a signal killed the \
                      command, or with 124 if the command reached its time limit. raftq also uses the codes 1 to \
                      6, so check the last line on standard error. With several jobs, prints each job's output \
                      when the job finishes.\n\n\
                      Examples:\n  raftq watch 17"
    )]
    Watch(watch::WatchArgs),
    /// Cancel jobs
    #[command(
        after_help = "Canceling a running job requires --kill or --after-op, except for a workflow, which stops \
                      before its next step. Jobs that require a canceled job to \
                      succeed are canceled too. The command lists these dependents, also with --dry-run.\n\n\
                      Examples:\n  \
                      raftq cancel 17\n  \
                      raftq cancel 17 --kill\n  \
                      raftq cancel 17 --dry-run\n  \
                      raftq cancel --state waiting --queue etl --reason 'wrong day'"
    )]
    Cancel(modify::CancelArgs),
    /// Send a signal to a workflow
    #[command(
        after_help = "The job stores the signal until one of its steps waits for it. This is not a Unix signal: \
                            to stop a job, use `raftq cancel --kill`.\n\n\
                            Examples:\n  \
                            raftq signal 17 approval true\n  \
                            raftq signal 17 review --text 'looks good'\n  \
                            raftq signal 17 paid @payment.json --key payment-4711\n  \
                            raftq signal --unique order-4711 approval true\n  \
                            raftq signal --unique chat-7 message --text hi --or-submit @chat.json"
    )]
    Signal(signal::SignalArgs),
    /// Run failed or canceled jobs again
    #[command(
        after_help = "A job keeps its ID and gets all of its automatic retries back. Passing the ID of a scheduled \
                      or retrying job starts it now. To lift a hold, use `raftq unhold`. Without IDs, --since or \
                      a state, only unfinished jobs are selected, so add `--state failed,canceled` to include \
                      finished jobs. A selection skips child jobs whose failure a parent has received.\n\n\
                      Examples:\n  raftq retry 17\n  raftq retry 17 --from ship\n  \
                      raftq retry --state failed --queue orders --from payment --dry-run\n  \
                      raftq retry --state failed --group nightly\n  \
                      raftq retry --state retrying --queue mail\n  \
                      raftq retry --since yesterday --queue etl"
    )]
    Retry(modify::RetryArgs),
    /// Submit copies of jobs, including jobs that succeeded
    #[command(
        after_help = "Each copy gets a new ID, and dependencies among the jobs also apply to the copies. To run a \
                      failed job again under the same ID, use `raftq retry`. Without IDs or a state, only \
                      jobs that succeeded, failed or were canceled are selected.\n\n\
                      Examples:\n  raftq rerun 17\n  raftq rerun 17-19\n  raftq rerun --group sweep --index 3,7"
    )]
    Rerun(rerun::RerunArgs),
    /// Put jobs on hold so that they do not start
    #[command(after_help = "A job stays on hold until you run `raftq unhold`. A delayed job keeps its start time. A \
                      failed job is put on hold only if you pass its ID.\n\n\
                      Examples:\n  raftq hold 17 --reason 'not before Monday'\n  \
                      raftq hold --state waiting --queue etl")]
    Hold(modify::HoldArgs),
    /// Lift the hold on jobs
    #[command(after_help = "Changes only jobs that are on hold. To run a failed job again, use `raftq retry`.\n\n\
                            Examples:\n  raftq unhold 17\n  raftq unhold --queue etl")]
    Unhold(modify::UnholdArgs),
    /// Change the fields of jobs that are not running
    #[command(after_help = "Takes the flags of `raftq submit`, and leaves other fields unchanged. -q, -g, -n, \
                            --tenant and --unique select jobs, so use --set to change those fields.\n\n\
                            Examples:\n  \
                            raftq edit 17 --time-limit 2h --retries 3\n  \
                            raftq edit 17 --delay 3h --priority high\n  \
                            raftq edit --group sweep --gpus 1\n  \
                            raftq edit 17 --if-version 4711 --set queue=slow")]
    Edit(modify::EditArgs),
    /// Delete jobs permanently, including archived jobs
    #[command(
        aliases = ["rm", "remove"],
        after_help = "A workflow with pending undos is rejected. Cancel it to run them, or pass --force.\n\n\
                      Examples:\n  raftq delete 17\n  raftq delete --state canceled --queue etl --dry-run"
    )]
    Delete(modify::DeleteArgs),
    /// Hide finished jobs from the default list
    #[command(after_help = "Archived jobs remain available by ID and with `raftq list --archived`.\n\n\
                            Examples:\n  raftq archive 17-99\n  raftq archive --state succeeded --group nightly\n  \
                            raftq archive --filter 'ended_at < 6h'")]
    Archive(modify::ArchiveArgs),
    /// Reject or accept new submissions
    #[command(after_help = "Examples:\n  \
                            raftq drain on --reason 'maintenance until noon'\n  \
                            raftq drain on --wait --timeout 1h\n  \
                            raftq drain off")]
    Drain(drain::DrainArgs),
    /// Manage queues
    #[command(
        name = "queue",
        alias = "queues",
        after_help = "Examples:\n  raftq queue list\n  raftq queue set etl --fair\n  raftq queue reset etl"
    )]
    Queues(nouns::QueueNoun),
    /// `raftq queue reset`, which has no top-level form.
    #[command(skip)]
    QueueReset(String),
    /// `raftq queue set`, which has no top-level form.
    #[command(skip)]
    QueueSet(queues::QueueSetArgs),
    /// Stop starting jobs from a queue or on a worker
    #[command(after_help = "Running jobs continue, and the queue still accepts submissions.\n\n\
                            Examples:\n  raftq pause etl --wait\n  raftq pause etl --for 10m\n  raftq pause --all\n  \
                            raftq pause --worker builder-7 --wait\n  raftq pause --worker gpu-3 --gpus 2")]
    Pause(queues::PauseArgs),
    /// Resume a paused queue or worker
    #[command(after_help = "Examples:\n  raftq resume etl\n  raftq resume --all\n  raftq resume --worker builder-7")]
    Resume(queues::ResumeArgs),
    /// Manage the concurrency and rate of limit groups
    #[command(
        alias = "limits",
        after_help = "Add a job to a limit group with `raftq submit --limit NAME`.\n\n\
                            Examples:\n  raftq limit list\n  raftq limit set db 2\n  \
                            raftq limit set smtp --rate 100/m\n  raftq limit delete db"
    )]
    Limit(nouns::LimitNoun),
    /// Show or change cluster-wide limits and retention
    #[command(
        after_help = "Without flags, prints the current policy. Omitted settings keep their values. The defaults \
                      shown apply to a new cluster.\n\n\
                      Examples:\n  raftq policy\n  raftq policy --archive-after 2d --delete-after never"
    )]
    Policy(queues::PolicyArgs),
    /// Show or change the leader's built-in worker pool
    #[command(after_help = "Without a subcommand, shows the pool's status.\n\n\
                            Examples:\n  raftq pool\n  raftq pool resize 8\n  raftq pool queues --add etl")]
    Pool(pool::PoolArgs),
    /// Manage recurring jobs
    #[command(
        alias = "schedules",
        after_help = "Without a subcommand, lists the schedules.\n\n\
                      Examples:\n  \
                      raftq schedule create nightly --cron '30 2 * * *' --time-zone Europe/Berlin -- ./extract\n  \
                      raftq schedule list"
    )]
    Schedule(schedule::ScheduleArgs),
    /// Initialize, inspect, change and back up the cluster
    #[command(after_help = "Without a subcommand, shows the cluster's status.\n\n\
                            Examples:\n  \
                            raftq cluster status\n  \
                            raftq cluster transfer 2\n  \
                            raftq cluster backup --out queue.raftq")]
    Cluster(cluster::ClusterArgs),
    /// Set up this machine as a node or a worker of a cluster
    #[command(
        after_help = "`raftq cluster init --host` and `raftq cluster join-command` print this command. The token \
                            determines whether the machine becomes a node or a worker. If the command is interrupted, \
                            run it again.\n\n\
                            Examples:\n  \
                            raftq join 10.0.0.1:7401 TOKEN\n  \
                            raftq join 10.0.0.1:7401 TOKEN --replace 3"
    )]
    Join(join::JoinArgs),
    /// Create, renew and inspect TLS certificates
    #[command(after_help = "Examples:\n  \
                            raftq certs init ca --name prod\n  \
                            raftq certs node 1 --ca ca --host n1.example.org --out node1\n  \
                            raftq certs show node1")]
    Certs(certs::CertsArgs),
    /// Manage API tokens
    #[command(
        alias = "tokens",
        after_help = "Without a subcommand, lists the tokens.\n\n\
                      Examples:\n  \
                      raftq token create ops --role admin\n  \
                      raftq token list\n  \
                      raftq token revoke k3f9x2ab"
    )]
    Token(token::TokenArgs),
    /// Show or change whether the cluster requires tokens
    #[command(after_help = "Examples:\n  raftq auth\n  raftq auth observe\n  raftq auth require")]
    Auth(auth::AuthArgs),
    /// Store a token, the addresses and the CA of a cluster for later commands
    #[command(after_help = "Reads the token from standard input.\n\n\
                            Examples:\n  raftq --server 10.0.0.1:7401 --ca api-ca.pem login\n  raftq login")]
    Login,
    /// Explain why a job is not running, including the root cause among its dependencies and children
    #[command(after_help = "Examples:\n  raftq why 17")]
    Why(inspect::WhyArgs),
    /// Show failed and retrying jobs, grouped by cause
    #[command(
        alias = "failed",
        after_help = "The causes that block the most jobs come first. `raftq retry` also accepts --since and \
                      --until.\n\n\
                      Examples:\n  raftq failures\n  raftq failures --queue mail\n  \
                      raftq failures --since yesterday --verbose"
    )]
    Failures(failures::FailuresArgs),
    /// Show the progress of job groups, and start new batches
    #[command(after_help = "Add a job to a group with `raftq submit --group NAME`.\n\n\
                      Examples:\n  raftq group list --active\n  raftq group show nightly")]
    Group(groups::GroupArgs),
    /// Like `raftq group`, without verbs
    #[command(hide = true, after_help = "Examples:\n  raftq groups nightly")]
    Groups(groups::GroupsArgs),
    /// Show totals, throughput and learned resource usage
    #[command(after_help = "Examples:\n  raftq stats\n  raftq stats -q mail\n  \
                            raftq stats --history day\n  raftq stats --reset assembly")]
    Stats(stats::StatsArgs),
    /// List workers, like `raftq worker list`
    #[command(hide = true, after_help = "Examples:\n  raftq workers")]
    Workers(nouns::WorkersNoun),
    /// `raftq worker evict`, which has no top-level form.
    #[command(skip)]
    WorkerEvict { worker: String, force: bool },
    /// Stream job events
    #[command(after_help = "Examples:\n  raftq events\n  raftq events --kind finished --json")]
    Events(inspect::EventsArgs),
    /// Submit the jobs that applications enqueue in PostgreSQL transactions
    #[command(after_help = "The relay creates the table raftq_outbox, and submits each committed row exactly once. \
                            Several relays can run: one is active, and the others stand by.\n\n\
                            Examples:\n  \
                            raftq relay --database postgres://shop@db/shop\n  \
                            raftq relay --print-schema")]
    Relay(relay::RelayArgs),
    /// Serve the beanstalkd protocol
    #[command(after_help = beanstalkd::NOTES)]
    Beanstalkd(beanstalkd::BeanstalkdArgs),
    /// Run jobs on this machine, or manage workers
    #[command(
        after_help = "On SIGTERM, the worker lets its commands finish for --grace. After that, or on Ctrl-C, it \
                            stops them and requeues their jobs.\n\n\
                            Examples:\n  \
                            raftq worker --queue etl --slots 4 --ram 8G\n  \
                            raftq worker -q etl --max-time 2h --exit-when-idle\n  \
                            raftq worker list"
    )]
    Worker(Box<nouns::WorkerNoun>),
    /// Start workers on demand through Slurm, LSF or local processes
    #[command(after_help = "Examples:\n  \
                            raftq runners --via slurm --queue etl --max 200\n  \
                            raftq runners --via slurm -q etl --partition short,long -- --account=lab\n  \
                            raftq runners --via local")]
    Runners(runners::RunnersArgs),
    /// Test failover under load and check for lost jobs
    #[command(after_help = "Examples:\n  \
                            raftq drill --rounds 5\n  \
                            raftq drill --do 'scripts/cluster kill-leader' --restore 'scripts/cluster up'")]
    Drill(bench::drill::DrillArgs),
    /// Measure throughput and latency
    #[command(after_help = "Examples:\n  \
                            raftq bench submit --in-flight 1,16,64,256\n  \
                            raftq bench life --take-next --per-request 100 --in-flight 8\n  \
                            raftq bench exec --jobs 2000")]
    Bench(bench::BenchArgs),
    /// Submit a job and follow its output, like `raftq submit --follow`
    #[command(hide = true, after_help = "Examples:\n  raftq run -- ./extract")]
    Run(Box<submit::SubmitArgs>),
    /// Print the output of jobs
    #[command(
        alias = "log",
        after_help = "Copies the command's standard output to standard output, and the command's standard error to \
                      standard error. A terminal does not show `::raftq` control lines, but a pipe gets every byte. \
                      For an application job without output, prints the job's log and error, on standard error in \
                      a pipe.\n\n\
                      Examples:\n  \
                      raftq logs 17\n  \
                      raftq logs --group nightly --state failed --tail 5\n  \
                      raftq logs 17 -f --tail 20\n  \
                      raftq logs 17 --attempt 2 --stderr\n  \
                      raftq logs 17 --grep 'error|warning'"
    )]
    Logs(logs::LogsArgs),
    /// Follow a job's log and output, like `raftq watch`
    #[command(hide = true, after_help = "Examples:\n  raftq tail 17")]
    Tail(logs::LogsArgs),
    /// Cancel jobs and stop their commands, like `raftq cancel --kill`
    #[command(hide = true, after_help = "Examples:\n  raftq kill 17")]
    Kill(modify::CancelArgs),
    /// Print a shell completion script
    #[command(after_help = "Examples:\n  raftq completions bash > /etc/bash_completion.d/raftq")]
    Completions(generated::CompletionsArgs),
    /// Write man pages to a directory
    #[command(after_help = "Examples:\n  raftq man /usr/local/share/man/man1")]
    Man(generated::ManArgs),
}

//! What jobs get from an allocation of a real Slurm: memory, cores, job steps and variables.

use std::{fs, time::Duration};

use serde_json::{Value, json};

use crate::harness::{Cluster, Session, Tier, eventually, skip, slurm::Slurm};

const SOON: Duration = Duration::from_secs(30);

/// Runs a test with the autoscaler's `flags`, and a configuration that `site` can modify.
fn with_slurm(site: fn(String) -> String, flags: &[&str], test: impl FnOnce(&Cluster, &Session, &Slurm)) {
    let cluster = Cluster::of_one();
    let slurm = match Slurm::start(cluster.directory(), site) {
        Ok(slurm) => slurm,
        Err(reason) => return skip(Tier::Release, &reason),
    };
    // Commands need this variable to run the unpacked programs.
    let _runners = slurm.runners(&cluster, &[], &[&["--pass-env", "LD_LIBRARY_PATH"], flags].concat());
    test(&cluster, &Session::new(&cluster, "etl"), &slurm);
}

fn job(cluster: &Cluster, line: &str, mut more: Value) -> Value {
    more["queue"] = json!("etl");
    more["shell"] = json!(line);
    more["cwd"] = json!(cluster.directory());
    more
}

/// Returns a command that exits only when `count` such commands run at the same time.
fn meeting(count: usize) -> String {
    format!("touch met-$RAFTQ_JOB_ID; until [ $(ls met-* | wc -l) -ge {count} ]; do sleep 0.05; done")
}

fn wait_for_file(cluster: &Cluster, name: &str) -> String {
    eventually(name, SOON, || fs::read_to_string(cluster.directory().join(name)).ok())
}

#[test]
fn autoscale_with_memory_per_core_requests_enough_cores() {
    with_slurm(
        |site| site,
        &["--", "--mem-per-cpu=500M"],
        |cluster, session, _| {
            for (needs, expected) in [(json!({}), "1 500M\n"), (json!({"ram_mb": 1200}), "3 500M\n")] {
                let line = "squeue --noheader --jobs $SLURM_JOB_ID --format '%C %m' > size";
                session.wait_status(session.submit(&job(cluster, line, json!({"needs": needs}))), "success");
                assert_eq!(wait_for_file(cluster, "size"), expected);
            }
        },
    );
}

#[test]
fn job_that_a_command_submits_is_no_array_task() {
    with_slurm(
        |site| site,
        &[],
        |cluster, session, _| {
            let line = "sbatch --wrap 'echo $SLURM_JOB_NAME $SLURM_ARRAY_JOB_ID > new; mv new seen'";
            session.submit(&job(cluster, line, json!({})));

            assert_eq!(wait_for_file(cluster, "seen"), "wrap\n");
        },
    );
}

#[test]
fn job_steps_in_a_shape_run_together_with_their_own_cores() {
    with_slurm(
        |site| site,
        &["--shape", "cores=6,ram=2G", "--max", "1"],
        |cluster, session, _| {
            let line = format!("srun sh -c 'echo $SLURM_CPUS_ON_NODE >> cores-$RAFTQ_JOB_ID; {}'", meeting(3));
            let requests = [json!({}), json!({"cores": 1, "ram_mb": 500}), json!({"cores": 2})];
            let ids = session.submit_each(&requests.map(|needs| job(cluster, &line, json!({"needs": needs}))));

            for (id, cores) in ids.into_iter().zip(["1\n", "1\n", "2\n"]) {
                session.wait_status(id, "success");
                assert_eq!(wait_for_file(cluster, &format!("cores-{id}")), cores);
            }
        },
    );
}

fn over_memory_kill(site: String) -> String {
    site.replace("jobacct_gather/none", "jobacct_gather/linux\nJobAcctGatherParams=OverMemoryKill")
}

/// Holds 400 MB, which exceeds the allocation of [`SMALL_SHAPE`], until the file `go` exists.
const HOLD_MEMORY: &str = r#"perl -e '$x = "x"; $x x= 400e6; sleep 1; open F, ">held"; sleep 1 until -e "go"'"#;
const SMALL_SHAPE: [&str; 2] = ["--shape", "cores=1,ram=200M"];

#[test]
fn job_over_enforced_memory_fails_with_ram_and_gets_a_larger_allocation() {
    with_slurm(over_memory_kill, &SMALL_SHAPE, |cluster, session, _| {
        let retry = json!({"retries": 1, "backoff": {"base_ms": 1, "cap_ms": 1}});
        let id = session.submit(&job(cluster, HOLD_MEMORY, retry));

        let first = eventually("an attempt ends", 4 * SOON, || {
            session.job(id)["ops"][0]["history"].as_array()?.first().cloned()
        });
        assert_eq!(first["fail_reason"], "ram", "{first}");
        assert!(first["error"].to_string().contains("Slurm allocation ran out of memory"), "{first}");

        fs::write(cluster.directory().join("go"), "").unwrap();
        assert_eq!(session.wait_status(id, "success")["lost"], 0);
    });
}

#[test]
fn job_over_unenforced_memory_keeps_running() {
    with_slurm(
        |site| site,
        &SMALL_SHAPE,
        |cluster, session, _| {
            fs::write(cluster.directory().join("go"), "").unwrap();
            session.wait_status(session.submit(&job(cluster, HOLD_MEMORY, json!({}))), "success");
        },
    );
}

#[test]
fn worker_for_wide_job_then_runs_a_small_job_on_each_core() {
    with_slurm(
        |site| site,
        &["--max", "1"],
        |cluster, session, _| {
            let wide = "touch ready; until test -e go; do sleep 0.05; done; ! ls met-*";
            let wide = session.submit(&job(cluster, wide, json!({"needs": {"cores": 4}})));
            wait_for_file(cluster, "ready");

            let one_core = job(cluster, &meeting(4), json!({"needs": {"cores": 1}}));
            let no_request = job(cluster, &meeting(4), json!({}));
            let small = session.submit_each(&[no_request.clone(), no_request, one_core.clone(), one_core]);
            assert_eq!(session.status(small[0]), "queued", "the wide job has all cores");
            fs::write(cluster.directory().join("go"), "").unwrap();

            for id in small.into_iter().chain([wide]) {
                session.wait_status(id, "success");
            }
        },
    );
}

#[test]
fn cancel_allocation_gives_command_its_grace_period_and_requeues_the_job() {
    with_slurm(
        |site| site.replace("KillWait=2", "KillWait=30"),
        &[],
        |cluster, session, slurm| {
            let line = "test -e saved && exit; trap 'trap \"\" TERM; sleep 2; touch saved; exit 0' TERM; \
                        echo $SLURM_JOB_ID > new; mv new allocation; sleep 600 & wait";
            let id = session.submit(&job(cluster, line, json!({})));

            slurm.output("scancel", &[wait_for_file(cluster, "allocation").trim()]);

            let job = session.wait_status(id, "success");
            assert_eq!(job["ops"][0]["history"][0]["fail_reason"], "interrupted", "{job}");
        },
    );
}

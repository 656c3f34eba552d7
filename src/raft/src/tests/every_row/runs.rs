//! The rows of batches that recur.

use super::*;

/// Leaves a run whose batch has a member, the rerun of that member, and a waiting callback.
pub async fn submit_from_run(leader: &Node) {
    let submit = async |command: Command| {
        let answer = propose_ok(leader, command).await;
        let CommandResponse::Submitted(submitted) = answer else { panic!("{answer:?}") };
        submitted[0].as_ref().expect("the job is accepted").id
    };

    let timing = Timing::Every { ms: 3_600_000 };
    let job = spec(|_| {});
    let definition = Definition {
        timing,
        missed: Missed::Once,
        overlap: Overlap::Skip,
        whole_run: true,
        paused: Some(true),
        spec: job,
    };
    let put = ScheduleChange::Put { name: "runs".into(), definition: Box::new(definition), if_absent: false };
    propose_ok(leader, Command::Schedule(put)).await;
    let run = submit(Command::Schedule(ScheduleChange::Run { name: "runs".into() })).await;
    let lease = claim(leader, run, false).await;

    let job = |origin: Origin, on: Option<JobRef>| {
        let job = spec(|spec| {
            spec.groups = [Arc::from("run")].into();
            spec.origin = Some(origin);
            spec.unique = on.is_some().then(|| "run's callback".into());
            spec.ops[0].depends.extend(on.map(|on| Depends { on, accept: FinalStatuses::ANY }));
        });
        Command::Submit { jobs: vec![Ok(job)], atomic: true }
    };

    let member = submit(job(Origin::RunningJob(run), None)).await;
    submit(job(Origin::Rerun(member), None)).await;
    submit(job(Origin::RunningJob(run), Some(JobRef::Group("run".into())))).await;
    call(leader, run, lease, LeaseAction::Release { delay_ms: 0, reason: None }).await;
}

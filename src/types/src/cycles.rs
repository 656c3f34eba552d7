//! Jobs of a batch that wait for each other in a circle. They could never run, so they are refused.

use crate::{
    batch::{self, Links, Target, members},
    command::Member,
    feature_level::FeatureLevel,
    refusal::Refusal,
};

/// How many jobs of a circle its refusal names. Every job of the circle gets that text.
const NAMED_MAX: usize = 10;
/// How often circles are looked for again among the jobs that are left. Whoever is in a later one waits for a refused
/// job as well, and is refused for that.
const ROUNDS_MAX: usize = 10;

/// Refuses circles before a request gets into the log, and all that wait for them. No state is needed for that.
pub fn refuse_in_request(jobs: &mut [Member]) {
    let names = batch::names(jobs);
    let targets = |(at, job): (usize, &Member)| -> Result<Vec<Target>, Refusal> {
        let depends = job.as_ref().map_err(Refusal::clone)?.ops.iter().flat_map(|op| &op.depends);
        // A wrong dependency is refused when the state is known.
        Ok(depends.filter_map(|depend| batch::target_in_batch(&depend.on, at, &names).ok()).collect())
    };
    let mut links: Links = jobs.iter().enumerate().map(targets).collect();
    if are_apart(&links) {
        return;
    }
    let open = unordered(&links);
    let circles = circles(&links, &open);
    refuse_each(jobs, &mut links, circles, FeatureLevel::NEWEST);
    for at in (0..jobs.len()).filter(|at| open[*at]) {
        jobs[at] = Err(match &links[at] {
            Err(refusal) => refusal.clone(),
            Ok(_) => batch::waits_for_refused(members(&links[at]).find(|member| open[*member]).unwrap_or(at)),
        });
    }
}

/// Refuses the jobs that wait for each other in a circle, and names the circle.
///
/// A job that is not in the circle but waits for one that is gets its refusal from the planner.
pub fn refuse(jobs: &[Member], links: &mut Links, level: FeatureLevel) {
    if are_apart(links) {
        return;
    }
    let rounds = if level >= FeatureLevel(6) { ROUNDS_MAX } else { usize::MAX };
    for _ in 0..rounds {
        let circles = circles(links, &unordered(links));
        if circles.is_empty() {
            return;
        }
        refuse_each(jobs, links, circles, level);
    }
}

/// Whether no job waits for another one of the batch.
fn are_apart(links: &Links) -> bool {
    links.iter().all(|link| members(link).next().is_none())
}

fn refuse_each(jobs: &[Member], links: &mut Links, circles: Vec<Vec<usize>>, level: FeatureLevel) {
    for circle in circles {
        let refusal = refusal(jobs, &circle, level);
        for at in circle {
            links[at] = Err(refusal.clone());
        }
    }
}

/// `these wait for each other: @a waits for @b waits for @a`
fn refusal(jobs: &[Member], circle: &[usize], level: FeatureLevel) -> Refusal {
    // Up to level 5 the text named all jobs, however many there were.
    let is_short = level >= FeatureLevel(6);
    let more = if is_short { circle.len().saturating_sub(NAMED_MAX) } else { 0 };
    let named = if more > 0 { NAMED_MAX } else { circle.len() + 1 };
    let labels = circle.iter().chain(circle.first()).take(named).map(|at| label(jobs, *at));
    let mut text = format!("these wait for each other: {}", labels.collect::<Vec<_>>().join(" waits for "));
    if more > 0 {
        text += &format!(", and so on with {more} more");
    }
    let refusal = Refusal::invalid("depends", text);
    if is_short { refusal.short() } else { refusal }
}

/// Which jobs are left after repeatedly removing those that wait for none of the rest.
fn unordered(links: &Links) -> Vec<bool> {
    let mut waiting: Vec<usize> = vec![0; links.len()];
    let mut waiters: Vec<Vec<usize>> = vec![Vec::new(); links.len()];
    for (at, members) in links.iter().enumerate().map(|(at, link)| (at, members(link))) {
        for member in members {
            waiting[at] += 1;
            waiters[member].push(at);
        }
    }
    let mut done: Vec<usize> = (0..links.len()).filter(|at| waiting[*at] == 0).collect();
    while let Some(at) = done.pop() {
        for waiter in &waiters[at] {
            waiting[*waiter] -= 1;
            if waiting[*waiter] == 0 {
                done.push(*waiter);
            }
        }
    }
    waiting.into_iter().map(|left| left > 0).collect()
}

/// Follows from each open job its first open target. If this walk returns to a job that it has visited, it has found a
/// circle.
fn circles(links: &Links, open: &[bool]) -> Vec<Vec<usize>> {
    const NEVER: usize = usize::MAX;
    let mut walked_by = vec![NEVER; links.len()];
    let mut circles = Vec::new();
    for start in (0..links.len()).filter(|at| open[*at]) {
        let mut path = Vec::new();
        let mut at = start;
        while walked_by[at] == NEVER {
            walked_by[at] = start;
            path.push(at);
            at = members(&links[at]).find(|member| open[*member]).expect("an open job waits for an open one");
        }
        if walked_by[at] == start {
            let from = path.iter().position(|step| *step == at).expect("this walk has visited the job");
            circles.push(path.split_off(from));
        }
    }
    circles
}

fn label(jobs: &[Member], at: usize) -> String {
    match jobs[at].as_ref().ok().and_then(|spec| spec.batch_name.as_deref()) {
        Some(name) => format!("@{name}"),
        None => format!("job {} of the batch", at + 1),
    }
}

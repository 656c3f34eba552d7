//! Rewords the free text inside rejections.
//!
//! The state machine writes these texts into replicated rows, so they cannot change at their source. Rewording affects
//! only what people read: a text that is not in the table is shown unchanged.

/// Marks a variable part of a text.
const PLACEHOLDER: &str = "{}";

/// Pairs of a stored text and its wording for people. The variable parts carry over in order.
///
/// Released clients match the prefix "there are " of a `busy` error and the words "already; replace it,".
const REWORDINGS: &[(&str, &str)] = &[
    (
        "too many idempotency names are in use; repeat under a name that is known, or wait",
        "too many idempotency key names are in use; reuse an existing name, or retry later",
    ),
    ("there is a token {} already; draw another id", "token {} already exists; generate another ID"),
    ("the id of a token is 8 of the characters a-z and 2-7", "expected 8 characters from a-z and 2-7"),
    ("a token has at least one role: {}", "expected at least one of the roles {}"),
    ("the token {} was revoked; make a new one", "the token {} was revoked; create a new token"),
    (
        "job {} has changed since version {}: it is at {}; read it again",
        "job {} has changed since version {}: it is at version {}; fetch the job and retry",
    ),
    ("an edit changes ops, their number stays", "cannot add or remove ops; submit a new job"),
    ("this op has ended already", "cannot edit an op that has already finished"),
    (
        "{}; it would end again: kick both, or submit it anew",
        "cannot retry the job: {}; retry both jobs, or rerun this job",
    ),
    (
        "what it waits for did not end as required; it would end again: submit it anew",
        "cannot retry the job: a dependency did not have the required outcome; submit the job again",
    ),
    (
        "its unique key is now that of job {}; cancel or wait for that one first",
        "cannot retry the job: its unique key now belongs to job {}; cancel that job or wait for it to finish",
    ),
    ("{}; kick or rerun that one instead", "{}; retry or rerun that job instead"),
    (
        "jobs that wait for it are still being told how it ended; repeat in a moment",
        "the job's dependents are still being updated; retry shortly",
    ),
    ("it waits for a job out of this token's reach", "it depends on a job that this token cannot access"),
    (
        "its kind, resource group or needs do not fit this claim",
        "its kind, resource group or resource requests do not match this claim",
    ),
    (
        "there is a schedule {} already; replace it, or take another name",
        "there is a schedule {} already; replace it, or choose another name",
    ),
    (
        "the schedule says when its jobs run; leave this out",
        "cannot be set in a schedule, which determines when its jobs run; omit this field",
    ),
    (
        "jobs of a schedule wait for no other jobs; leave this out",
        "scheduled jobs cannot have dependencies; omit this field",
    ),
    (
        "a job of a schedule is alone in its batch; leave this out",
        "scheduled jobs cannot have a batch name; omit this field",
    ),
    (
        "{} kinds of needs and limits already; use those, or wait until one is unused",
        "{} distinct combinations of resource requests and limits already; reuse a combination, or wait until one \
         is unused",
    ),
    (
        "{} resource groups already; use one of those, or forget one",
        "{} resource groups already; use or remove an existing group",
    ),
    (
        "the user who has submitted this job does not reach the queue {}, only: {}",
        "the user who submitted this job cannot access the queue {}; allowed queues: {}",
    ),
    (
        "a job that is kept until the queue takes it waits for this one; cancel it first",
        "a deferred child job depends on this job; cancel the child job first",
    ),
    (
        "a job that waits for a group needs a request in which no job waits for a later one",
        "cannot depend on a group in a request in which a job depends on a later job; reorder the jobs",
    ),
    ("another member has this name", "another job in the batch has this name"),
    (
        "too many distinct environments are kept; submit without one, or delete jobs that name them",
        "too many distinct environments are stored; submit without an environment, or delete the jobs that use them",
    ),
    ("is not kept any more; send it again", "is no longer stored; send it again"),
    (
        "{} is the pool of a member; give the worker another name",
        "{} is the name of a node's pool; choose another worker name",
    ),
    (
        "{} is the worker of another user; give yours another name",
        "{} is the name of another user's worker; choose another worker name",
    ),
    ("no job of this batch says \"as\": \"{}\"", "no job in this batch has \"as\": \"{}\""),
    ("job {} of the batch, for which it waits, is refused", "it depends on job {} of the batch, which was rejected"),
    (
        "raftq itself has failed on this, and nothing was changed; the log of its nodes says more. Please report it",
        "raftq panicked on this request, and nothing was changed; see the node logs, and please report the bug",
    ),
    ("these wait for each other: {}", "dependency cycle: {}"),
    ("job {} ended as {}, required was {}", "job {} finished as {}, but the dependency requires {}"),
    (
        "may contain A-Z a-z 0-9 - + / ; . $ _ ( ) and not begin with -",
        "must contain only A-Z a-z 0-9 - + / ; . $ _ ( ) and must not begin with -",
    ),
    (
        "an administrator reaches all queues: leave this out, or take the role operate",
        "an administrator has access to all queues; omit this field, or use the role operate",
    ),
    ("name a user of the machines that run commands", "expected the name of a user on the machines that run commands"),
    (
        "this is for tokens that submit, without the roles work and admin",
        "applies only to tokens that submit jobs and have neither the role work nor the role admin",
    ),
    ("its list was given again, and job {} takes its place", "its list was resubmitted, and job {} replaces it"),
    ("its delay or back-off is not over", "its delay or backoff has not elapsed"),
    ("its time has not come", "its start time has not been reached"),
];

/// Returns the wording for people of a text that the state machine produced.
pub fn reword(text: &str) -> String {
    let matched = REWORDINGS.iter().find_map(|(stored, wording)| Some((variable_parts(stored, text)?, wording)));
    let Some((parts, wording)) = matched else { return text.to_owned() };
    // A variable part can itself be a stored text, such as the reason why a dependency failed.
    let mut parts = parts.into_iter().map(reword);
    wording.split(PLACEHOLDER).map(|fixed| fixed.to_owned() + &parts.next().unwrap_or_default()).collect()
}

/// Returns the values of the placeholders, or `None` if the text does not match the template.
fn variable_parts<'a>(template: &str, text: &'a str) -> Option<Vec<&'a str>> {
    let fixed: Vec<&str> = template.split(PLACEHOLDER).collect();
    let [prefix, separators @ .., suffix] = fixed.as_slice() else { return (template == text).then(Vec::new) };
    let mut rest = text.strip_prefix(*prefix)?.strip_suffix(*suffix)?;
    let mut parts = Vec::new();
    for &separator in separators {
        let (part, after) = rest.split_once(separator)?;
        parts.push(part);
        rest = after;
    }
    parts.push(rest);
    Some(parts)
}

#[cfg(test)]
mod tests {
    use std::{fs, path::Path};

    use regex::Regex;

    use super::*;

    fn read_sources(directory: &Path) -> String {
        let paths = fs::read_dir(directory).expect("a source directory").map(|entry| entry.expect("an entry").path());
        paths
            .map(|path| match path.extension() {
                Some(extension) if extension == "rs" => fs::read_to_string(&path).expect("a source file"),
                _ if path.is_dir() => read_sources(&path),
                _ => String::new(),
            })
            .collect()
    }

    #[test]
    fn every_stored_text_occurs_in_the_state_machine() {
        let crates = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
        let sources = read_sources(&crates.join("core/src")) + &read_sources(&crates.join("types/src"));
        let line_continuation = Regex::new(r"\\\n\s*").expect("a valid pattern");
        let sources = line_continuation.replace_all(&sources, "").replace("\\\"", "\"");
        for (stored, _) in REWORDINGS {
            for fixed in stored.split(PLACEHOLDER) {
                assert!(sources.contains(fixed.trim()), "{stored}");
            }
        }
    }

    #[test]
    fn reword_every_stored_text_keeps_its_variable_parts() {
        for (stored, wording) in REWORDINGS {
            assert_eq!(stored.matches(PLACEHOLDER).count(), wording.matches(PLACEHOLDER).count(), "{stored}");
            assert_eq!(reword(&stored.replace(PLACEHOLDER, "7")), wording.replace(PLACEHOLDER, "7"));
        }
    }

    #[test]
    fn reword_nested_text_rewords_both_texts() {
        assert_eq!(
            reword("job 3 ended as error, required was success; it would end again: kick both, or submit it anew"),
            "cannot retry the job: job 3 finished as error, but the dependency requires success; retry both jobs, or \
             rerun this job"
        );
    }

    #[test]
    fn reword_unknown_text_returns_it_unchanged() {
        for text in ["", "{}", "must be from 1 to 5", "this op has ended already, twice"] {
            assert_eq!(reword(text), text);
        }
    }
}

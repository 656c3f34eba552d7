//! Reads jobs from a node that lacks some of the requested fields. The table of fields says which release added each
//! field, and what replaces it.

use std::collections::HashSet;

use raftq_api::{ErrorBody, Release, full::Field};

use super::{rejects_field, upgrade_message};
use crate::error::CliError;

/// Reads jobs, and repeats the read with substitutes for the fields that a released node rejects.
pub async fn read_with_substitutes<T, F: Future<Output = Result<T, CliError>>>(
    mut fields: Option<String>,
    read: impl Fn(Option<String>) -> F,
) -> Result<T, CliError> {
    loop {
        let failure = match read(fields.clone()).await {
            Err(failure) if rejects_field(&failure, "fields") => failure,
            outcome => return outcome,
        };
        let rejected = fields.unwrap_or_default();
        fields = earlier_fields(&rejected);
        if fields.is_none() {
            return Err(explain_missing_field(failure, &rejected));
        }
    }
}

/// Replaces the newest fields that have substitutes. Returns `None` if no field has any.
fn earlier_fields(fields: &str) -> Option<String> {
    let replaceable = fields.split(',').filter_map(Field::parse).filter(|field| field.substitutes().is_some());
    let newest = replaceable.map(Field::since).max()?;
    let mut earlier: Vec<&str> = Vec::new();
    for name in fields.split(',') {
        match Field::parse(name).filter(|field| field.since() == newest).and_then(Field::substitutes) {
            Some(substitutes) => earlier.extend(substitutes.iter().map(|field| field.name())),
            None => earlier.push(name),
        }
    }
    let mut seen = HashSet::new();
    earlier.retain(|name| seen.insert(*name));
    Some(if earlier.is_empty() { Field::Id.name().to_owned() } else { earlier.join(",") })
}

/// If all names are valid, the node lacks at least the newest field. Otherwise, its own message names the mistake.
fn explain_missing_field(failure: CliError, fields: &str) -> CliError {
    let known: Option<Vec<Field>> = fields.split(',').map(Field::parse).collect();
    let added = known.into_iter().flatten().filter(|field| field.since() > Release::FIRST);
    let Some(newest) = added.max_by_key(|field| field.since()) else { return failure };
    let Some(error) = failure.rejection() else { return failure };
    let message = upgrade_message(&format!("read the field {}", newest.name()), newest.since());
    CliError::Rejected(ErrorBody { message, ..error.clone() })
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    /// Returns the fields that a node of `release` finally accepts.
    async fn read_from(release: Release, fields: &str) -> Result<String, String> {
        let is_known = |name: &str| Field::parse(name).is_some_and(|field| field.since() <= release);
        let read = |fields: Option<String>| {
            let fields = fields.unwrap_or_default();
            let rejection = CliError::Rejected(ErrorBody::new("invalid", "no such field").with("field", "fields"));
            ready(if fields.split(',').all(is_known) { Ok(fields) } else { Err(rejection) })
        };
        read_with_substitutes(Some(fields.to_owned()), read).await.map_err(|failure| failure.body().message)
    }

    #[test]
    fn earlier_fields_steps_back_one_release_at_a_time() {
        let steps = std::iter::successors(Some("id,state,index,wait_reasons".to_owned()), |list| earlier_fields(list));
        assert_eq!(steps.skip(1).collect::<Vec<_>>(), ["id,status,suspended,wait_reasons", "id,status,held_by"]);
        assert_eq!(earlier_fields("index").as_deref(), Some("id"));
        assert_eq!(earlier_fields("id,bogus"), None);
    }

    #[tokio::test]
    async fn read_field_without_substitutes_from_older_node_names_its_release() {
        assert_eq!(read_from(Release(11), "tenant,title").await.unwrap(), "tenant,ops");
        assert_eq!(
            read_from(Release(10), "tenant,title").await.unwrap_err(),
            "cannot read the field tenant: a node runs an earlier version of raftq; upgrade the cluster to 0.11.0 or \
             newer"
        );
        assert_eq!(read_from(Release(12), "tenant,bogus").await.unwrap_err(), "no such field");
    }
}

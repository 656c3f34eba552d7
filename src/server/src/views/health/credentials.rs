//! Problems with certificates and tokens.

use std::collections::{BTreeMap, BTreeSet};

use raftq_api::HealthProblemView;
use raftq_common::tls::{CertificateReport, Keyring, NEW_HOST_HINT, Rotation, format_date, renewal_hint};
use raftq_core::AccessState;
use raftq_types::{
    access::{Token, TokenId, TokenPurpose, TokenValidity},
    ids::WallMs,
};

use crate::views::joined_workers;

/// How long before a token expires that responses and the health report mention it. This is long enough to cover a
/// vacation.
pub const EXPIRY_WARNING_MS: u64 = 14 * 86_400_000;
/// A certificate with less time left is a critical problem.
const CRITICAL_WITHIN_S: u64 = 86_400;

/// `reports` has the members that responded, and `keyring` is this node's.
pub fn certificate_problems(
    reports: &BTreeMap<u64, CertificateReport>,
    keyring: Option<&Keyring>,
    now: WallMs,
) -> Vec<HealthProblemView> {
    let mut problems = Vec::new();
    for (&node, report) in reports {
        let own_problems = node_problems(node, report, keyring.is_some(), now.0 / 1_000).into_iter();
        problems.extend(own_problems.map(|problem| HealthProblemView { node: Some(node), ..problem }));
    }
    if keyring.is_some_and(|keyring| keyring.rotation != Rotation::Finished) {
        let text = "The old CAs are still trusted. Complete their rotation with `raftq cluster rotate-ca --finish`.";
        problems.push(HealthProblemView::warning("ca_rotation", text.to_owned()));
    }
    problems
}

/// Detects a restore with keys from before a rotation. Backups omit the CAs, but a worker's token records their version.
pub fn outdated_keys_problem(access: &AccessState, keyring: &Keyring, now: WallMs) -> Option<HealthProblemView> {
    let is_ahead =
        |token: &Token| matches!(token.purpose, TokenPurpose::Worker { ca_version } if ca_version > keyring.version);
    let text = "The CA keys are older than those that the workers last saw, so workers and applications might reject \
                the nodes. Restore again with the newest keyring.json. If it is lost, run `raftq cluster rotate-ca`, \
                and join the workers again.";

    joined_workers::newest_tokens(access, now)
        .any(|(_, token)| is_ahead(token))
        .then(|| HealthProblemView::warning("ca_rotation", text.to_owned()))
}

fn node_problems(node: u64, report: &CertificateReport, should_renew: bool, now_s: u64) -> Vec<HealthProblemView> {
    let mut problems = Vec::new();
    for (purpose, ends) in &report.expiring {
        let verb = if *ends <= now_s { "expired" } else { "expires" };
        let hint = renewal_hint(purpose, report.keyring_version);
        let text = format!("The certificate {purpose} of node {node} {verb} on {}; {hint}.", format_date(*ends));
        problems.push(if ends.saturating_sub(now_s) < CRITICAL_WITHIN_S {
            HealthProblemView::critical("certificate", text)
        } else {
            HealthProblemView::warning("certificate", text)
        });
    }

    let mut warn = |code: &str, text: String| problems.push(HealthProblemView::warning(code, text));
    if let Some(host) = &report.host_without_certificate {
        let why = "because its certificate is for other hosts";
        warn("certificate", format!("Clients reject node {node} at {host}, {why}; {NEW_HOST_HINT}."));
    }
    if report.reload_failed {
        let external = if report.keyring_version.is_some() { " or the one in `tls.api`" } else { "" };
        warn("certificate", format!("Node {node} cannot use its new certificates{external}; see its log."));
    }
    if should_renew && report.keyring_version.is_none() {
        warn("certificate", format!("Node {node} does not have the CA keys, so it cannot renew its certificates."));
    }

    for (who, sources) in [("other nodes", &report.plaintext_peers), ("clients", &report.plaintext_clients)] {
        if !sources.is_empty() {
            warn("plaintext", format!("Some {who} connect to node {node} without TLS, from {}.", sources.join(", ")));
        }
    }
    problems
}

/// The texts name no token, because only administrators can list tokens.
pub fn token_problems(access: &AccessState, departed: &BTreeSet<&TokenId>, now: WallMs) -> Vec<HealthProblemView> {
    let unattended = unattended_tokens(access, departed, now, EXPIRY_WARNING_MS);
    let tokens = unattended.iter().map(|(_, token)| *token);
    let expiring = tokens.clone().filter(|token| token.purpose == TokenPurpose::General);
    let overdue = tokens.filter(|token| matches!(token.purpose, TokenPurpose::Worker { .. }));

    let problems = [
        expiry_problem(expiring, "token", "Find the ID with `raftq token list`, and run `raftq token renew ID`."),
        expiry_problem(
            overdue,
            "worker token",
            "A running worker should have renewed its token by now. See the worker's log.",
        ),
    ];
    problems.into_iter().flatten().collect()
}

/// Returns the tokens that expire within `window_ms`, are presumably still needed, and have not been renewed.
pub fn unattended_tokens<'a>(
    access: &'a AccessState,
    departed: &BTreeSet<&TokenId>,
    now: WallMs,
    window_ms: u64,
) -> Vec<(&'a TokenId, &'a Token)> {
    let end_ms = |token: &Token| token.expires_at.map_or(u64::MAX, |end| end.0);
    let issued = access.tokens.iter().map(|(id, token)| (id, &**token)).filter(|(_, token)| {
        !matches!(token.purpose, TokenPurpose::Worker { .. }) && token.state_at(now) == TokenValidity::Valid
    });

    // A renewal has the same user and name, and counts only if it needs no warning itself.
    let mut last_ends: BTreeMap<(&str, &str), u64> = BTreeMap::new();
    for (_, token) in issued.clone() {
        let last_end = last_ends.entry((&*token.user, &*token.name)).or_default();
        *last_end = end_ms(token).max(*last_end);
    }
    let warning_end = now.0.saturating_add(EXPIRY_WARNING_MS);
    let unrenewed =
        issued.filter(|&(_, token)| last_ends[&(&*token.user, &*token.name)] <= end_ms(token).max(warning_end));

    // A token for one build or one session is meant to expire, and a running worker renews its own token.
    let long_lived = unrenewed.filter(|(_, token)| lifetime_ms(token) > window_ms);
    let overdue = joined_workers::newest_tokens(access, now)
        .filter(|(id, _)| !departed.contains(id))
        .filter(|(_, token)| now.0.saturating_sub(token.created_at.0) > lifetime_ms(token) / 3 * 2);
    long_lived.chain(overdue).filter(|(_, token)| end_ms(token) <= now.0.saturating_add(window_ms)).collect()
}

fn lifetime_ms(token: &Token) -> u64 {
    token.expires_at.map_or(u64::MAX, |end| end.0.saturating_sub(token.created_at.0))
}

fn expiry_problem<'a>(tokens: impl Iterator<Item = &'a Token>, noun: &str, advice: &str) -> Option<HealthProblemView> {
    let ends: Vec<WallMs> = tokens.filter_map(|token| token.expires_at).collect();
    let first = format_date(ends.iter().min()?.0 / 1_000);
    let text = match ends.len() {
        1 => format!("1 {noun} expires on {first}. {advice}"),
        count => format!("{count} {noun}s expire soon, the first on {first}. {advice}"),
    };
    Some(HealthProblemView::warning("tokens_expiring", text))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use raftq_api::HealthLevel;
    use raftq_types::access::Roles;

    use super::*;

    const DAY_MS: u64 = 86_400_000;
    const NOW: WallMs = WallMs(1_000 * DAY_MS);

    fn token(purpose: TokenPurpose, age_days: u64, days_left: u64) -> Token {
        Token {
            name: "ci".into(),
            user: "ci".into(),
            roles: Roles::default(),
            queues: Vec::new(),
            speaks_for_others: false,
            run_as: None,
            digest: [0; 32],
            expires_at: Some(WallMs(NOW.0 + days_left * DAY_MS)),
            revoked_at: None,
            created_at: WallMs(NOW.0 - age_days * DAY_MS),
            created_by: "ops".into(),
            tenant: None,
            purpose,
            first: None,
            successor: None,
        }
    }

    #[test]
    fn health_reports_only_tokens_that_expire_unattended() {
        let general = |age, left| token(TokenPurpose::General, age, left);
        let worker = |age, left| token(TokenPurpose::Worker { ca_version: 1 }, age, left);
        for (tokens, is_reported) in [
            (vec![general(360, 5)], true),
            (vec![general(300, 65)], false),
            (vec![general(360, 5), general(0, 365)], false),
            (vec![general(1, 1)], false),
            (vec![token(TokenPurpose::JoinWorker, 360, 5)], false),
            (vec![worker(80, 10)], true),
            (vec![worker(80, 10), worker(0, 90)], false),
        ] {
            let numbered =
                tokens.iter().enumerate().map(|(id, token)| (id.to_string().into(), Arc::new(token.clone())));
            let access = AccessState { tokens: numbered.collect(), ..AccessState::default() };
            assert_eq!(token_problems(&access, &BTreeSet::new(), NOW).len(), usize::from(is_reported), "{tokens:?}");
        }
    }

    #[test]
    fn health_with_certificate_in_its_last_hour_is_critical() {
        let expiring = vec![("api".to_owned(), NOW.0 / 1_000 + 3_600)];
        let reports = BTreeMap::from([(2, CertificateReport { expiring, ..CertificateReport::default() })]);
        let problems = certificate_problems(&reports, None, NOW);
        assert_eq!(problems.len(), 1);
        assert_eq!(problems[0].level, HealthLevel::Critical);
        assert_eq!(problems[0].node, Some(2));
        assert!(problems[0].text.contains("raftq certs renew"), "{}", problems[0].text);
    }
}

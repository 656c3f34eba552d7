//! Reports which nodes pin the feature level (docs/operations/upgrades.md, Upgrade).

use raftq_api::ClusterStatus;

/// Describes the pin, such as `at 3 by node 2; level 4 is possible`.
pub fn describe_pin(status: &ClusterStatus) -> Option<String> {
    let pin = status.feature_level_hold.as_ref()?;
    let max = pin.max;
    let in_force = status.feature_level?;
    let nodes = pin.nodes.iter().map(|id| format!("node {id}")).collect::<Vec<_>>().join(", ");
    let more = match pin.possible {
        _ if max < in_force => format!("; feature_level_max = {max} came too late"),
        Some(possible) if possible > in_force => format!("; level {possible} is possible"),
        _ => String::new(),
    };
    Some(format!("at {} by {nodes}{more}", max.max(in_force)))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn describe(status: Value) -> Option<String> {
        describe_pin(&serde_json::from_value(status).unwrap())
    }

    #[test]
    fn pin_summary_shows_available_level() {
        let summary = |in_force: u64, max: u64, possible: Option<u64>| {
            let hold = json!({ "max": max, "nodes": [2, 3], "possible": possible });
            describe(json!({ "feature_level": in_force, "feature_level_hold": hold })).expect("somebody holds it")
        };

        assert_eq!(summary(3, 3, Some(4)), "at 3 by node 2, node 3; level 4 is possible");
        assert_eq!(summary(3, 3, Some(3)), "at 3 by node 2, node 3");
        assert_eq!(summary(3, 4, None), "at 4 by node 2, node 3");
        assert_eq!(summary(4, 3, Some(4)), "at 4 by node 2, node 3; feature_level_max = 3 came too late");
        assert_eq!(describe(json!({ "feature_level": 3, "feature_level_hold": null })), None);
        assert_eq!(describe(json!({ "feature_level": 3 })), None);
    }
}

//! The steps of recovering a cluster that has lost two of its three machines.

use super::site::Site;

/// Destroys machines 2 and 3 and their disks, and recovers the cluster on machine 1.
pub fn lose_two_and_recover(site: &Site, recover: &str) {
    [2, 3].iter().for_each(|id| site.node(*id).kill());
    [2, 3].iter().for_each(|id| site.node(*id).wipe());
    let printed = site.run(1, recover);
    for part in ["acknowledged writes", "raftq resume --all", "raftq cluster add 2", "raftq cluster add 3"] {
        assert!(printed.contains(part), "{part}: {printed}");
    }
}

/// Starts machines 2 and 3 with their old configuration and empty disks, and adds them.
pub fn add_two_machines(site: &Site, commands: [&String; 2]) {
    for (machine, add) in [2, 3].into_iter().zip(commands) {
        site.start(machine);
        site.run(1, add);
        site.wait_for_catch_up(machine, "raftq cluster status");
    }
}

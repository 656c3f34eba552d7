"""What happens to a project between two runs of its script: failovers, idle weeks and a colleague's work."""

import random

from joined_cluster import JoinedCluster

from .clock_node import ClockNode
from .terminal import Terminal

#: Longer than the default time after which a job is archived.
WEEK_MS = 8 * 86_400_000


class Lifetime:
    def __init__(self, cluster: JoinedCluster | ClockNode, user: Terminal, colleague: Terminal, choices: random.Random) -> None:
        self.cluster = cluster
        self.user = user
        self.colleague = colleague
        self.choices = choices

    def disturb(self) -> None:
        """Does something that ends no batch. No command may be running, because a failover would repeat it."""
        events = [self.archive_some_jobs, self.share_group]
        if isinstance(self.cluster, JoinedCluster):
            events.append(self.fail_over)
        self.choices.choice(events)()

    def age(self) -> None:
        """Skips a week if the cluster has a test clock, and otherwise replaces the leader."""
        if isinstance(self.cluster, ClockNode):
            self.cluster.advance(WEEK_MS)
        else:
            self.fail_over()

    def end_batch(self) -> None:
        self.user.run("group", "new-batch", self.user.name)

    def fail_over(self) -> None:
        leader = self.cluster.leader()
        self.cluster.kill(leader)
        self.cluster.spawn(leader)
        self.cluster.leader()

    def archive_some_jobs(self) -> None:
        ids = self.user.run("list", "--group", self.user.name, "--state", "succeeded", "-o", "id").split()
        if ids:
            self.user.run("archive", *self.choices.sample(ids, self.choices.randint(1, len(ids))))

    def share_group(self) -> None:
        self.colleague.run("submit", "--group", self.user.name, "--wait", "--", "true")

"""The infrastructure of the conformance suite: a cluster, a proxy in front of the cluster, and the client drivers."""

package raftq

import (
	"net/http"
	"slices"
	"strings"
	"sync"
)

// noCluster is what a node without a cluster sends in place of the cluster's ID.
const noCluster = "none"

// A clusterGuard keeps a client with one cluster. An address that the cluster advertises can lead elsewhere from the client's
// machine, for example behind a tunnel. Only a configured address can introduce a new cluster ID, as it does after a restore.
type clusterGuard struct {
	configured []string

	mu      sync.Mutex
	cluster string
}

// restrict makes the nodes of other clusters reject a request to a learned address. It returns the expected cluster, if any.
func (g *clusterGuard) restrict(header http.Header, address string) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.cluster == "" || slices.Contains(g.configured, address) {
		return ""
	}
	header.Set("Raftq-Min-Index", g.cluster+".0")
	return g.cluster
}

// accepts reports whether the response is from the expected cluster. Without an expectation, it adopts the response's cluster.
func (g *clusterGuard) accepts(response *http.Response, expected string) bool {
	cluster, _, hasIndex := strings.Cut(response.Header.Get("Raftq-Index"), ".")
	if !hasIndex {
		return true
	}
	if expected != "" {
		return cluster == expected
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	// A node that a recovery has left behind still responds, but only with errors.
	if cluster != noCluster && (g.cluster == "" || response.StatusCode < http.StatusInternalServerError) {
		g.cluster = cluster
	}
	return true
}

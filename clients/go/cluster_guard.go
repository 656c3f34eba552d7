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
// The old nodes can come back at such an address, so a client that has left a cluster restricts every request, and never returns.
type clusterGuard struct {
	configured []string

	mu      sync.Mutex
	cluster string
	// former lists the clusters that this client has left.
	former []string
}

// restrict makes the nodes of other clusters reject a request that could reach them. It returns the expected cluster, if any.
func (g *clusterGuard) restrict(header http.Header, address string) string {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.cluster == "" || (len(g.former) == 0 && slices.Contains(g.configured, address)) {
		return ""
	}
	header.Set("Raftq-Min-Index", g.cluster+".0")
	return g.cluster
}

// check adopts a new cluster at a configured address. It returns why the response must be ignored, or "" if it can be used.
func (g *clusterGuard) check(response *http.Response, address, expected string) string {
	cluster, _, hasIndex := strings.Cut(response.Header.Get("Raftq-Index"), ".")
	if !hasIndex {
		return ""
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	if slices.Contains(g.former, cluster) {
		return "it belongs to a cluster that this client has left; restart the client to return"
	}

	// A node that a recovery has left behind still responds, but only with errors.
	mayIntroduce := g.cluster == "" || (slices.Contains(g.configured, address) && response.StatusCode < http.StatusInternalServerError)
	if mayIntroduce && cluster != noCluster && cluster != g.cluster {
		if g.cluster != "" {
			g.former = append(g.former, g.cluster)
		}
		g.cluster = cluster
	}

	if expected != "" && cluster != expected {
		return "it does not belong to this client's cluster"
	}
	return ""
}

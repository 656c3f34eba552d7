package raftq

import (
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	minForwardPeriod = 2 * time.Second
	maxForwardPeriod = 5 * time.Minute
)

// A route tells a try where to go.
type route struct {
	address string
	// forward tells a follower to forward the request instead of redirecting.
	forward bool
}

// A router tracks the most likely leader. All calls share the router, so only one call pays for a failover.
type router struct {
	configured []string

	mu      sync.Mutex
	current string
	// nodes has the configured nodes, followed by the other members of the latest valid membersHeader.
	nodes         []string
	membersHeader string
	// cursor is an index of nodes. The rotation continues there if the current node is not listed.
	cursor int
	// referrer is the node that named the current node as the leader, if any.
	referrer      string
	forwardUntil  time.Time
	forwardPeriod time.Duration
	// silentSince is when the first abandoned try since the latest success could have had a response, or else zero.
	silentSince time.Time
}

func newRouter(addresses []string) *router {
	return &router{configured: addresses, nodes: addresses, current: addresses[0]}
}

func (r *router) pick() route {
	r.mu.Lock()
	defer r.mu.Unlock()
	return route{address: r.current, forward: time.Now().Before(r.forwardUntil)}
}

// learn replaces the learned members with those of a response header, and returns them if they have changed.
func (r *router) learn(header string) []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if header == "" || header == r.membersHeader {
		return nil
	}

	nodes := slices.Clone(r.configured)
	for _, member := range strings.Split(header, ",") {
		scheme, address, ok := parseServer(strings.TrimSpace(member))
		if !ok || scheme != "" {
			return nil
		}
		if !slices.Contains(nodes, address) {
			nodes = append(nodes, address)
		}
	}

	r.nodes, r.membersHeader = nodes, header
	return nodes[len(r.configured):]
}

func (r *router) redirected(from route, leader string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.current, r.referrer = leader, from.address
}

// succeeded records that the leader is directly reachable.
func (r *router) succeeded(used route) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.silentSince = time.Time{}
	if used.address == r.current && r.referrer != "" {
		r.referrer, r.forwardPeriod = "", 0
	}
}

// abandoned records that a caller stopped waiting for a response that was expected from the given time. The result is true
// if no try has succeeded for so long that a patient caller would have moved to another node.
func (r *router) abandoned(expectedAt time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.silentSince.IsZero() || expectedAt.Before(r.silentSince) {
		r.silentSince = expectedAt
	}
	if time.Since(r.silentSince) < firstTryLimit {
		return false
	}
	r.silentSince = time.Time{}
	return true
}

// failed moves to the next node, unless a concurrent call has already moved.
func (r *router) failed(used route) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if used.address == r.current {
		r.advance()
	}
}

// unreachable is like failed, but falls back to forwarding if the node was named as the leader. That leader has either
// crashed or is hidden behind a load balancer, so the forwarding period starts short and grows.
func (r *router) unreachable(used route) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if used.address != r.current {
		return
	}
	if r.referrer == "" {
		r.advance()
		return
	}

	r.forwardPeriod = min(max(2*r.forwardPeriod, minForwardPeriod), maxForwardPeriod)
	r.forwardUntil = time.Now().Add(r.forwardPeriod)
	r.current, r.referrer = r.referrer, ""
}

func (r *router) advance() {
	if index := slices.Index(r.nodes, r.current); index >= 0 {
		r.cursor = index
	}
	r.cursor = (r.cursor + 1) % len(r.nodes)
	r.current, r.referrer = r.nodes[r.cursor], ""
}

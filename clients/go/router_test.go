package raftq

import "testing"

func TestRouter_ConcurrentFailures_AdvanceOnce(t *testing.T) {
	r := newRouter([]string{"a:1", "b:1", "c:1"})
	used := r.pick()
	r.failed(used)
	r.unreachable(used)
	if got := r.pick(); got.address != "b:1" {
		t.Errorf("got %+v", got)
	}
}

func TestRouter_NamedLeaderUnreachable_ForwardsForGrowingPeriods(t *testing.T) {
	r := newRouter([]string{"balancer:1", "other:1"})
	for range 10 {
		r.redirected(r.pick(), "hidden:1")
		r.unreachable(r.pick())
	}
	if got := r.pick(); got != (route{address: "balancer:1", forward: true}) || r.forwardPeriod != maxForwardPeriod {
		t.Errorf("got %+v for %s", got, r.forwardPeriod)
	}
}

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

func TestRouter_Members_ReplaceTheLearnedNodesAndFollowTheConfiguredOnes(t *testing.T) {
	r := newRouter([]string{"a:1"})

	for _, header := range []string{"old:1", "b:1,a:1, c:1", "", "d:1,no-port", "http://d:1"} {
		r.learn(header)
	}

	for _, want := range []string{"b:1", "c:1", "a:1"} {
		if r.failed(r.pick()); r.pick().address != want {
			t.Fatalf("got %+v, want %s", r.pick(), want)
		}
	}
}

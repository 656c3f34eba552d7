package raftq_test

import (
	"encoding/json"
	"math/big"
	"testing"
	"time"

	"raftq.invalid/raftq"
)

type (
	lines struct{ Counts []int }
	order struct {
		lines
		Labels map[string]any
		Total  *big.Int
		Due    time.Time
		Next   *order
	}
	// A counter cannot be decoded.
	counter struct{ count int }
)

func (c *counter) MarshalJSON() ([]byte, error) { return json.Marshal(c.count) }

func TestSpec_ValuesAreReused_KeepsThoseOfTheCall(t *testing.T) {
	counts, total, sequence := []int{1}, big.NewInt(1), &counter{1}
	labels := map[string]any{"counts": counts}
	payload := &order{lines: lines{counts}, Labels: labels, Total: total, Due: time.Now()}
	spec := raftq.NewKind[*order, int]("ship").Spec(payload, raftq.Meta("labels", labels), raftq.Field("params", sequence))
	before := must(json.Marshal(spec))

	counts[0], labels["new"], sequence.count, payload.Next = 2, 2, 2, &order{}
	total.SetInt64(2)

	assertEqual(t, string(must(json.Marshal(spec))), string(before))
	assertEqual(t, spec.Args.(*order).Due, payload.Due)
}

func TestSpec_PayloadContainsItself_FailsWhenItIsEncoded(t *testing.T) {
	payload := &order{}
	payload.Next = payload

	if _, err := json.Marshal(raftq.NewKind[*order, int]("ship").Spec(payload)); err == nil {
		t.Fatal("the cycle was encoded")
	}
}

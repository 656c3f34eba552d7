package raftq_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"math/big"
	"math/rand"
	"reflect"
	"strings"
	"testing"
	"testing/quick"
	"time"

	"raftq.invalid/raftq"
)

type (
	sample struct {
		Int      int64
		Unsigned uint64
		Float    float64
		Text     string
		Bytes    []byte
		ByID     map[int16][]string
		Pair     [2]*float32
	}
	unexportedOnly struct{ id int }
	embedded       struct{ Text string }
	panicking      struct{}
)

func (panicking) MarshalJSON() ([]byte, error) { panic("broken") }

func lossyValues() map[string]any {
	return map[string]any{
		"NaN": math.NaN(), "infinity": []float64{math.Inf(1)}, "channel": make(chan int), "panic": panicking{},
		"invalid text": []any{&sample{Text: "\xff"}}, "invalid key": map[string]int{"\xff": 1},
		"embedded text": struct{ embedded }{embedded{"\xff"}}, "unexported": unexportedOnly{1},
		"error": struct{ Err error }{errors.New("lost")}, "huge": strings.Repeat("x", 17<<20),
		"deep": json.RawMessage(strings.Repeat("[", 200) + strings.Repeat("]", 200)),
	}
}

// assertArrivesEqual sends a value as a payload, a step's result, a signal and a result.
func assertArrivesEqual[V any](t *testing.T, value V) {
	e := onNode(t)
	kind := raftq.NewKind[V, []V]("copy", raftq.Queue(e.queue))
	worker := e.newWorker(raftq.WorkerConfig{})
	kind.Handle(worker, func(ctx context.Context, task *raftq.Task[V]) ([]V, error) {
		stored, stepErr := raftq.Step(ctx, "copy", func(context.Context) (V, error) { return value, nil })
		signaled, err := raftq.WaitFor[V](ctx, "value", raftq.WaitOptions{})
		return []V{task.Args, stored, signaled, value}, errors.Join(stepErr, err)
	})
	e.run(worker)

	job := must(kind.Submit(e.ctx, e.client, value))
	assertIs(t, job.SendSignal(e.ctx, raftq.Signal{Name: "value", Value: value}), nil)

	assertEqual(t, must(job.Wait(e.ctx)), []V{value, value, value, value})
}

func TestSend_GeneratedValues_ArriveEqual(t *testing.T) {
	t.Parallel()
	random := rand.New(rand.NewSource(1))
	var samples []sample
	for len(samples) < 10 {
		value, _ := quick.Value(reflect.TypeFor[sample](), random)
		samples = append(samples, value.Interface().(sample))
	}
	assertArrivesEqual(t, samples)
}

func TestSend_OrdinaryStructs_ArriveEqual(t *testing.T) {
	t.Parallel()
	type ordinary struct {
		embedded
		At      time.Time
		Amount  *big.Int
		Set     map[string]struct{}
		Raw     json.RawMessage
		Skipped error `json:"-"`
	}
	assertArrivesEqual(t, ordinary{
		embedded: embedded{"\ufffd[["}, At: time.Unix(5, 0).UTC(), Amount: big.NewInt(7), Set: map[string]struct{}{"a": {}},
		Raw: json.RawMessage(`"a"`),
	})
}

func TestSubmit_StructWithPrivateOrOmittedFields_IsAccepted(t *testing.T) {
	type request struct {
		ID    int
		Cause error `json:"-"`
		cache string
	}
	encoded := must(json.Marshal(raftq.Spec{Kind: "k", Args: request{1, errors.New("omitted"), "\xff"}}))
	assertEqual(t, string(encoded), `{"args":{"ID":1},"kind":"k"}`)
}

func TestSend_LossyPayloadOrSignal_FailsAtTheSender(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	job := e.submit("a", raftq.Unique("a"))

	for name, value := range lossyValues() {
		t.Run(name, func(t *testing.T) {
			want := raftq.ErrInvalid
			if name == "huge" {
				want = raftq.ErrTooLarge
			}
			signal := raftq.Signal{Name: "value", Value: value}
			assertIs(t, errorOf(e.client.Submit(e.ctx, raftq.Spec{Kind: "k", Args: value})), want)
			assertIs(t, job.SendSignal(e.ctx, signal), want)
			assertIs(t, errorOf(e.client.SignalUnique(e.ctx, "a", signal, nil)), want)
		})
	}
}

func TestWork_LossyResult_FailsWithoutARetry(t *testing.T) {
	t.Parallel()
	e, values := onNode(t), lossyValues()
	worker := e.newWorker(raftq.WorkerConfig{})
	raftq.NewKind[string, any]("echo").Handle(worker, func(_ context.Context, task *raftq.Task[string]) (any, error) {
		return values[task.Args], nil
	})
	e.run(worker)

	for name := range values {
		job := e.submit(name, raftq.Retries(3), raftq.Backoff(0, time.Millisecond))
		e.awaitFailure(job)
		assertEqual(t, fmt.Sprint(name, must(job.Info(e.ctx)).Attempts), name+"1")
	}
}

func TestStep_LossyResult_FailsTheStepWithoutARetry(t *testing.T) {
	t.Parallel()
	e, values := onNode(t), lossyValues()
	e.workOnFlows(func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		_, err := raftq.Step(ctx, "load", func(context.Context) (any, error) { return values[task.Args], nil })
		var failure *raftq.StepError
		if !errors.As(err, &failure) {
			return task.Args, err
		}
		return fmt.Sprint(failure.Reason, " in attempt ", task.Attempt), nil
	})

	for name := range values {
		assertEqual(t, must(e.submitFlow(name, raftq.Retries(3)).Wait(e.ctx)), "invalid_result in attempt 1")
	}
}

package otelraftq_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"go.opentelemetry.io/otel/baggage"
	"go.opentelemetry.io/otel/codes"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"raftq.invalid/raftq"
	"raftq.invalid/raftq/otelraftq"
	"raftq.invalid/raftq/raftqtest"
)

var mail = raftq.NewKind[string, string]("mail")

type fixture struct {
	t        *testing.T
	node     *raftqtest.Node
	client   *raftq.Client
	provider trace.TracerProvider
	recorder *tracetest.SpanRecorder
}

func newFixture(t *testing.T) *fixture {
	recorder := tracetest.NewSpanRecorder()
	provider := sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(recorder))
	node := raftqtest.StartNode(t)
	return &fixture{t, node, node.Client(otelraftq.SubmitMiddleware(provider)), provider, recorder}
}

func (f *fixture) submit(ctx context.Context, client *raftq.Client, options ...raftq.Option) *raftq.Job[string] {
	f.t.Helper()
	job, err := mail.Submit(ctx, client, "ann", options...)
	if err != nil {
		f.t.Fatal(err)
	}
	return job
}

// process runs the jobs, and returns the last span that ended.
func (f *fixture) process(handler func(context.Context, *raftq.Task[string]) (string, error)) sdktrace.ReadOnlySpan {
	worker := raftq.NewWorker(f.client, raftq.WorkerConfig{})
	worker.Use(otelraftq.WorkerMiddleware(f.provider))
	mail.Handle(worker, handler)
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	go worker.Run(ctx)
	f.node.WaitUntilIdle()

	spans := f.recorder.Ended()
	return spans[len(spans)-1]
}

func TestProcess_TracedSubmission_ContinuesTraceAndBaggage(t *testing.T) {
	f := newFixture(t)
	members, err := baggage.Parse("tenant=acme")
	if err != nil {
		t.Fatal(err)
	}
	ctx, request := f.provider.Tracer("test").Start(baggage.ContextWithBaggage(context.Background(), members), "request")
	job := f.submit(ctx, f.client, raftq.Meta("own", "kept"))

	consumer := f.process(func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		return baggage.FromContext(ctx).Member("tenant").Value() + " " + task.Meta["own"].(string), nil
	})

	producer := f.recorder.Ended()[0]
	if producer.Parent().SpanID() != request.SpanContext().SpanID() || consumer.Parent().SpanID() != producer.SpanContext().SpanID() {
		t.Errorf("spans don't form the chain request, %s, %s", producer.Name(), consumer.Name())
	}
	if consumer.SpanContext().TraceID() != request.SpanContext().TraceID() {
		t.Error("the consumer span is in another trace")
	}
	if result, err := job.Wait(ctx); result != "acme kept" {
		t.Errorf("got result %q and error %v", result, err)
	}
}

func TestProcess_TraceparentFromAnotherClient_BecomesParent(t *testing.T) {
	f := newFixture(t)
	const traceID, spanID = "0123456789abcdef0123456789abcdef", "0123456789abcdef"
	f.submit(context.Background(), f.node.Client(), raftq.Meta("traceparent", "00-"+traceID+"-"+spanID+"-01"))

	parent := f.process(func(context.Context, *raftq.Task[string]) (string, error) { return "", nil }).Parent()

	if parent.TraceID().String() != traceID || parent.SpanID().String() != spanID {
		t.Errorf("got parent %s-%s", parent.TraceID(), parent.SpanID())
	}
}

func TestProcess_HandlerReturnsError_MarksOnlyFailures(t *testing.T) {
	for err, want := range map[error]codes.Code{errors.New("boom"): codes.Error, raftq.Snooze(time.Hour): codes.Unset} {
		f := newFixture(t)
		f.submit(context.Background(), f.client)

		span := f.process(func(context.Context, *raftq.Task[string]) (string, error) { return "", err })
		if span.Status().Code != want {
			t.Errorf("%v: got status %v, want %v", err, span.Status().Code, want)
		}
	}
}

func TestSubmit_RepeatedWithOwnKey_ReturnsSameJob(t *testing.T) {
	f := newFixture(t)
	first := f.submit(context.Background(), f.client, raftq.IdempotencyKey("order-1"))
	second := f.submit(context.Background(), f.client, raftq.IdempotencyKey("order-1"))
	if first.ID != second.ID {
		t.Errorf("got jobs %d and %d", first.ID, second.ID)
	}
}

// Package otelraftq traces raftq jobs with OpenTelemetry.
//
// The trace context travels as the W3C strings traceparent, tracestate and baggage in the job's metadata. The clients for
// other languages use the same keys. This package is a separate module, so that the client itself has no dependencies.
package otelraftq

import (
	"context"
	"errors"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"raftq.invalid/raftq"
)

const instrumentationName = "raftq.invalid/raftq/otelraftq"

// The global propagator does nothing by default, and other clients expect the W3C format regardless of that setting.
var propagator = propagation.NewCompositeTextMapPropagator(propagation.TraceContext{}, propagation.Baggage{})

var systemAttribute = attribute.String("messaging.system", "raftq")

// SubmitMiddleware records a producer span for each submission, and stores the span's context in the jobs.
//
// A submission with the application's own idempotency key gets a span but carries no context. A retry under that key must
// have the same bytes, and would otherwise conflict because of its new span ID.
func SubmitMiddleware(provider trace.TracerProvider) raftq.SubmitMiddleware {
	tracer := provider.Tracer(instrumentationName)
	return func(next raftq.SubmitFunc) raftq.SubmitFunc {
		return func(ctx context.Context, batch *raftq.Batch) ([]raftq.SubmitResult, error) {
			name := "submit batch"
			if len(batch.Jobs) == 1 {
				name = "submit " + batch.Jobs[0].Kind
			}

			ctx, span := tracer.Start(ctx, name, trace.WithSpanKind(trace.SpanKindProducer),
				trace.WithAttributes(systemAttribute, attribute.Int("messaging.batch.message_count", len(batch.Jobs))))
			defer span.End()
			if batch.IdempotencyKey == "" {
				for _, spec := range batch.Jobs {
					propagator.Inject(ctx, metaCarrier(spec.Meta))
				}
			}

			results, err := next(ctx, batch)
			recordError(span, firstError(results, err))
			return results, err
		}
	}
}

// WorkerMiddleware records a consumer span for each attempt, as a child of the span that submitted the job.
func WorkerMiddleware(provider trace.TracerProvider) raftq.Middleware {
	tracer := provider.Tracer(instrumentationName)
	return func(next raftq.HandlerFunc) raftq.HandlerFunc {
		return func(ctx context.Context, task *raftq.RawTask) (any, error) {
			ctx = propagator.Extract(ctx, metaCarrier(task.Meta))
			ctx, span := tracer.Start(ctx, "process "+task.Kind, trace.WithSpanKind(trace.SpanKindConsumer),
				trace.WithAttributes(
					systemAttribute,
					attribute.String("messaging.destination.name", task.Queue),
					attribute.Int64("raftq.job.id", task.JobID),
					attribute.Int("raftq.job.attempt", task.Attempt),
				))
			defer span.End()

			result, err := next(ctx, task)
			var snooze *raftq.SnoozeError
			if !errors.As(err, &snooze) && !errors.Is(err, raftq.ErrSuspended) {
				recordError(span, err)
			}
			return result, err
		}
	}
}

func firstError(results []raftq.SubmitResult, err error) error {
	for _, result := range results {
		if err == nil {
			err = result.Err
		}
	}
	return err
}

func recordError(span trace.Span, err error) {
	if err != nil {
		span.RecordError(err)
		span.SetStatus(codes.Error, err.Error())
	}
}

// A metaCarrier adapts a job's metadata to propagation.TextMapCarrier.
type metaCarrier map[string]any

func (m metaCarrier) Get(key string) string {
	value, _ := m[key].(string)
	return value
}

func (m metaCarrier) Set(key, value string) {
	if value != "" {
		m[key] = value
	}
}

func (m metaCarrier) Keys() []string {
	keys := make([]string, 0, len(m))
	for key := range m {
		keys = append(keys, key)
	}
	return keys
}

package main

import (
	"context"
	"log/slog"
	"strings"
)

// logEvents turns the worker's log records about its contact with the cluster and its stuck handlers into events.
type logEvents struct{ slog.Handler }

func (h logEvents) WithAttrs(attributes []slog.Attr) slog.Handler {
	return logEvents{h.Handler.WithAttrs(attributes)}
}

func (h logEvents) Handle(ctx context.Context, record slog.Record) error {
	switch {
	case strings.Contains(record.Message, "cannot stop the job's handler"):
		emit(object{"event": "handler_stuck"})
	case !strings.Contains(record.Message, "contact with the cluster"):
	case record.Level == slog.LevelError:
		emit(object{"event": "contact_lost"})
	default:
		emit(object{"event": "contact_restored"})
	}
	return h.Handler.Handle(ctx, record)
}

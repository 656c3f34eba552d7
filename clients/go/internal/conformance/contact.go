package main

import (
	"context"
	"log/slog"
	"strings"
)

// contactEvents turns the worker's log records about its contact with the cluster into events.
type contactEvents struct{ slog.Handler }

func (h contactEvents) WithAttrs(attributes []slog.Attr) slog.Handler {
	return contactEvents{h.Handler.WithAttrs(attributes)}
}

func (h contactEvents) Handle(ctx context.Context, record slog.Record) error {
	switch {
	case !strings.Contains(record.Message, "contact with the cluster"):
	case record.Level == slog.LevelError:
		emit(object{"event": "contact_lost"})
	default:
		emit(object{"event": "contact_restored"})
	}
	return h.Handler.Handle(ctx, record)
}

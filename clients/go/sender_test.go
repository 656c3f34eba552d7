package raftq_test

import (
	"context"
	"net/http"
	"testing"

	"raftq.invalid/raftq"
)

func TestSubmit_HandlerReturnsDuringTheCall_IsAccepted(t *testing.T) {
	isSent, mayContinue := make(chan struct{}), make(chan struct{})
	e := intercepted(t, func(r sentRequest) *http.Response {
		if r.Header.Get("Raftq-Parent-Job") != "" {
			close(isSent)
			<-mayContinue
		}
		return nil
	})
	submitted, ended := make(chan error, 1), make(chan (<-chan struct{}), 1)
	e.work(func(ctx context.Context, task *raftq.Task[string]) (string, error) {
		if task.Args == "parent" {
			go func() {
				_, err := echo.Submit(context.WithoutCancel(ctx), e.client, "child")
				submitted <- err
			}()
			<-isSent
			ended <- ctx.Done()
		}
		return "", nil
	})

	e.submit("parent")
	receive(t, receive(t, ended))
	must(e.submit("probe").Wait(e.ctx)) // The parent's outcome would have arrived by now.
	close(mayContinue)

	assertEqual(t, receive(t, submitted), nil)
}

func TestSubmit_GoroutineThatOutlivesItsHandler_IsAccepted(t *testing.T) {
	t.Parallel()
	e := onNode(t)
	contexts := make(chan context.Context, 1)
	e.work(func(ctx context.Context, _ *raftq.Task[string]) (string, error) {
		contexts <- context.WithoutCancel(ctx)
		return "", nil
	})
	must(e.submit("").Wait(e.ctx))

	_, err := echo.Submit(receive(t, contexts), e.client, "")

	assertEqual(t, err, nil)
}

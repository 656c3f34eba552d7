package raftq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync/atomic"
	"time"
)

const (
	firstTryLimit = 1500 * time.Millisecond
	maxTryLimit   = 2 * time.Minute
	minBackoff    = 15 * time.Millisecond
	maxBackoff    = 400 * time.Millisecond
	// A chain of more redirects than this is probably a loop during an election.
	maxImmediateRedirects = 3
	// A failover takes fewer tries than this, so only a longer outage is logged.
	failuresBeforeWarning = 15
)

// A request is the part of a call that every try repeats byte for byte.
type request struct {
	method string
	path   string
	body   []byte
	// key is the caller's idempotency key. If key is empty, a write gets a generated key.
	key string
	// parentJob is the ID of the running job that sends the request, if any.
	parentJob string
	// longPoll is how long the server can hold the request.
	longPoll time.Duration
	// persistent marks background work, which also outlasts errors that an operator has to fix.
	persistent bool
	// wanted is an optional context. Once it is done, a try in flight continues, but the call retries only to learn the
	// outcome of a try that might have been applied.
	wanted context.Context
	// contact is set for the requests by which a worker judges its contact with the cluster.
	contact *contactMonitor
}

func (r request) isWrite() bool { return r.method != http.MethodGet && r.method != http.MethodHead }

// A call retries one request until the outcome is known. Only one goroutine runs a call, but other goroutines can use
// mayBeApplied and unknownOutcome.
type call struct {
	request
	transport *transport
	sequence  *keySequence
	tryLimit  time.Duration
	// failure is the most informative retryable failure so far.
	failure *Error
	// foreignResponses counts how often something else has responded in place of each node.
	foreignResponses map[string]int

	// connections counts the connections that the current try has used.
	connections atomic.Int32
	// uncertain is set once an earlier try of a write might have been applied.
	uncertain atomic.Bool
}

func (t *transport) newCall(r request) *call {
	c := &call{request: r, transport: t, tryLimit: firstTryLimit}
	if r.isWrite() && r.key == "" {
		c.sequence = t.keys.get()
		c.key = c.sequence.next()
	}
	return c
}

// do runs a request to completion and decodes the response into target.
func (t *transport) do(ctx context.Context, r request, target any) error {
	c := t.newCall(r)
	defer c.close()
	body, err := c.run(ctx)
	if err != nil || target == nil {
		return err
	}
	if err := decodeJSON(body, target); err != nil {
		return c.malformedResponse(err)
	}
	return nil
}

// close returns the key sequence to the pool, unless a try might still be on its way to the leader.
func (c *call) close() {
	if c.sequence != nil && !c.uncertain.Load() {
		c.transport.keys.put(c.sequence)
	}
}

// run returns the body of the final response. After an interruption, run can be called again to resume.
func (c *call) run(ctx context.Context) ([]byte, error) {
	if len(c.body) > maxRequestBytes {
		return nil, newError(ErrTooLarge, "cannot send %d bytes: the limit is 16 MiB; store large data elsewhere", len(c.body))
	}

	failures, redirects := 0, 0
	for ctx.Err() == nil {
		if c.wanted != nil && c.wanted.Err() != nil && !c.uncertain.Load() {
			return nil, c.wanted.Err()
		}

		route := c.transport.router.pick()
		sentAt := time.Now()
		result := c.try(ctx, route)
		if result.uncertain && c.isWrite() {
			c.uncertain.Store(true)
		}
		c.connections.Store(0)
		if c.contact != nil && ctx.Err() == nil {
			c.contact.observe(result, sentAt)
		}

		switch {
		case result.failure == nil:
			c.transport.router.succeeded(route)
			c.transport.latestFailure.Store(nil)
			return result.body, nil
		case result.leader != "":
			c.transport.router.redirected(route, result.leader)
			c.remember(result.failure)
			if redirects++; redirects <= maxImmediateRedirects {
				continue
			}
		case result.foreign:
			c.recordFailure(route, result)
			if c.foreignResponses == nil {
				c.foreignResponses = map[string]int{}
			}
			if c.foreignResponses[route.address]++; c.isEveryAddressForeign() {
				return nil, c.finalError(result.failure)
			}
		case !result.transient && !c.isRetryable(result.failure):
			return nil, c.finalError(result.failure)
		case ctx.Err() != nil:
			// One impatient caller doesn't put the node at fault. But if all callers are impatient, no try ever times out.
			if c.transport.router.abandoned(sentAt.Add(c.longPoll)) {
				c.reroute(route, result)
			}
			if result.failure.Code == ErrTimeout && (c.failure == nil || isMissingNode(c.failure)) {
				c.failure = result.failure
			}
			return nil, c.interrupted(ctx.Err())
		default:
			c.recordFailure(route, result)
			redirects = 0
		}

		if failures++; failures == failuresBeforeWarning && c.persistent {
			c.transport.logger.Warn("raftq: cannot complete a request; retrying", "path", c.path, "error", c.failure)
		}
		sleep(ctx, backoff(failures))
	}
	return nil, c.interrupted(ctx.Err())
}

func (c *call) isRetryable(failure *Error) bool {
	return hasCode(failure, errNotLeader, ErrNoLeader, ErrBusy, ErrTimeout, ErrOutcomeUnknown, ErrInternal) ||
		c.persistent && hasCode(failure, ErrNoSpace, ErrUnavailable)
}

// isEveryAddressForeign only needs to count, because the tries at a node rotate through the addresses of its name.
func (c *call) isEveryAddressForeign() bool {
	return !slices.ContainsFunc(c.transport.router.configured, func(node string) bool {
		return c.foreignResponses[node] < c.transport.addressCount(node)
	})
}

func (c *call) reroute(used route, result tryResult) {
	// New connections would only add to a busy node's load.
	if result.failure.Code != ErrBusy {
		c.transport.avoidPeer(used.address, result.peer)
	}
	if result.failure.Code == ErrUnreachable || result.foreign {
		c.transport.router.unreachable(used)
	} else {
		c.transport.router.failed(used)
	}
}

func (c *call) recordFailure(used route, result tryResult) {
	c.reroute(used, result)
	// Fast failures don't raise the limit. Otherwise a few failed connections would let a frozen node use up the deadline.
	if result.timedOut {
		c.tryLimit = min(2*c.tryLimit, maxTryLimit)
	}
	c.remember(result.failure)
}

// remember prefers a node's response to an address without a node, because one stopped node doesn't explain an outage.
func (c *call) remember(failure *Error) {
	if c.failure == nil || !isMissingNode(failure) || isMissingNode(c.failure) {
		c.failure = failure
		c.transport.latestFailure.Store(failure)
	}
}

func isMissingNode(failure *Error) bool {
	return hasCode(failure, ErrUnreachable, ErrUnexpectedResponse)
}

func (c *call) mayBeApplied() bool { return c.connections.Load() > 0 || c.uncertain.Load() }

func (c *call) finalError(failure *Error) error {
	if c.uncertain.Load() && !failure.isStored() {
		return c.unknownOutcome(errors.New(failure.Message))
	}
	return c.transport.withAdvice(failure)
}

// withAdvice adds the name of the missing setting. The node cannot, because the name differs between clients.
func (t *transport) withAdvice(failure *Error) *Error {
	advised := *failure
	switch {
	case failure.Code == ErrTLSRequired && t.scheme == "http":
		advised.Message += "; to trust the cluster's CA, set RAFTQ_CA or Config.CAFile to its certificate file"
	case failure.Code == ErrUnauthorized && failure.Details["reason"] == "no_token" && t.token.current() == "":
		// The node's message is replaced, because its advice is for the CLI.
		advised.Message = "this cluster requires a token; set RAFTQ_TOKEN_FILE, RAFTQ_TOKEN, Config.TokenFile or Config.Token"
	}
	return &advised
}

// interrupted returns the error for a caller whose context is done with contextErr.
func (c *call) interrupted(contextErr error) error {
	if c.uncertain.Load() && c.failure != nil && c.failure.Code == ErrTimeout && errors.Is(contextErr, context.DeadlineExceeded) {
		return c.unknownOutcome(fmt.Errorf("%s: %w", c.failure.Message, contextErr))
	}
	if c.uncertain.Load() {
		return c.unknownOutcome(contextErr)
	}
	return notApplied(cmp.Or(c.failure, c.transport.latestFailure.Load()), contextErr)
}

func (c *call) malformedResponse(cause error) error {
	if c.isWrite() {
		return c.unknownOutcome(fmt.Errorf("cannot decode the response: %w", cause))
	}
	return newError(ErrUnexpectedResponse, "cannot decode the response to %s: %w", c.path, cause)
}

func (c *call) unknownOutcome(cause error) error {
	failure := newError(ErrOutcomeUnknown, "cannot tell whether %s %s was applied: %w; check before you retry",
		c.method, c.path, cause)
	failure.IdempotencyKey = c.key
	return failure
}

// notApplied returns the error for an interrupted request that had no effect. The latest failure can be nil.
func notApplied(latest *Error, contextErr error) error {
	if errors.Is(contextErr, context.Canceled) {
		return contextErr
	}
	if latest == nil || latest.Code == ErrOutcomeUnknown {
		return newError(ErrTimeout, "cannot get a response in time: %w; check the cluster with `raftq status`", contextErr)
	}
	failure := *latest
	failure.causes = append([]error{contextErr}, latest.causes...)
	return &failure
}

// backoff returns a random delay that doubles with each failure.
func backoff(failures int) time.Duration {
	limit := min(minBackoff<<min(failures, 10), maxBackoff)
	return limit/2 + rand.N(limit/2)
}

func sleep(ctx context.Context, duration time.Duration) {
	timer := time.NewTimer(duration)
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-ctx.Done():
	}
}

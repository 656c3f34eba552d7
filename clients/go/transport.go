package raftq

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptrace"
	"strconv"
	"sync/atomic"
	"time"
)

// responseMargin gives a node time to report its own timeout, which is more informative than a closed connection.
const responseMargin = 500 * time.Millisecond

// A transport holds the state that all calls of a client share.
type transport struct {
	http    http.RoundTripper
	scheme  string
	timeout time.Duration
	router  *router
	guard   clusterGuard
	// dialer is nil if the application has its own RoundTripper.
	dialer *dialer
	token  *tokenSource
	logger *slog.Logger
	keys   keyPool
	// latestFailure explains the timeout of a call that was never sent.
	latestFailure atomic.Pointer[Error]
}

// A tryResult is the outcome of one HTTP exchange: either a body or a failure.
type tryResult struct {
	body    []byte
	failure *Error
	// leader is the target of a redirect.
	leader string
	// transient marks a failure of the network or a gateway, which is always worth a retry.
	transient bool
	// foreign marks any other response that didn't come from a node. Another address might still lead to one.
	foreign bool
	// uncertain means that a node might have applied the request without confirming that.
	uncertain bool
	timedOut  bool
	// peer is the IP address that accepted the connection, if that is known.
	peer string
}

func newTransport(config Config) (*transport, error) {
	scheme, addresses, err := config.endpoints()
	if err != nil {
		return nil, err
	}
	token, err := newTokenSource(config)
	if err != nil {
		return nil, err
	}

	t := &transport{
		http: config.Transport, scheme: scheme, timeout: config.Timeout, router: newRouter(addresses), token: token, logger: config.Logger,
		guard: clusterGuard{configured: addresses},
	}
	if t.http == nil {
		t.dialer = newDialer()
		if t.http, err = config.roundTripper(t.dialer); err != nil {
			return nil, err
		}
	}
	return t, nil
}

// resolveNodes looks up nodes in the background, so that a later failover doesn't depend on the name server.
func (t *transport) resolveNodes(addresses []string) {
	if t.dialer != nil {
		for _, address := range addresses {
			t.dialer.resolveInBackground(address)
		}
	}
}

func (t *transport) addressCount(node string) int {
	if t.dialer == nil {
		return 1
	}
	return t.dialer.addressCount(node)
}

// avoidPeer sends the next request for a node to another IP address, if the node's name has several.
func (t *transport) avoidPeer(node, peer string) {
	if peer != "" && t.addressCount(node) > 1 {
		t.dialer.demote(node, peer)
		t.closeIdleConnections()
	}
}

func (t *transport) closeIdleConnections() {
	if closer, ok := t.http.(interface{ CloseIdleConnections() }); ok {
		closer.CloseIdleConnections()
	}
}

// try sends the request once. It uses the RoundTripper directly, because http.Client drops the token on a redirect.
func (c *call) try(ctx context.Context, to route) tryResult {
	limit := min(c.tryLimit, c.transport.timeout)
	ctx, cancel := context.WithTimeout(ctx, limit+c.longPoll+responseMargin)
	defer cancel()

	// A custom RoundTripper might not report its connections. Any of its errors can then hide an applied write.
	var traced, hasStartedHandshake atomic.Bool
	var connection atomic.Pointer[net.Conn]
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
		GetConn:           func(string) { traced.Store(true) },
		TLSHandshakeStart: func() { hasStartedHandshake.Store(true) },
		GotConn: func(info httptrace.GotConnInfo) {
			c.connections.Add(1)
			connection.Store(&info.Conn)
		},
	})

	request, err := http.NewRequestWithContext(ctx, c.method, c.transport.scheme+"://"+to.address+c.path, bytes.NewReader(c.body))
	if err != nil {
		return tryResult{failure: newError(ErrInvalid, "cannot build the request: %w", err)}
	}
	c.setHeaders(request.Header, to, limit)
	expectedCluster := c.transport.guard.restrict(request.Header, to.address)

	response, body, err := c.transport.exchange(request)
	stoppedWaiting := ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded)
	if err != nil && stoppedWaiting && hasStartedHandshake.Load() && c.connections.Load() == 0 {
		return tryResult{failure: slowNodeError(to.address), transient: true, timedOut: true}
	}
	if err != nil && traced.Load() && c.connections.Load() == 0 {
		failure := newError(ErrUnreachable, "cannot connect to %s: %w; check RAFTQ_SERVER and RAFTQ_CA", to.address, err)
		return tryResult{failure: failure, transient: true, timedOut: ctx.Err() != nil}
	}

	var peer string
	if used := connection.Load(); used != nil && c.transport.dialer != nil {
		peer = hostOf((*used).RemoteAddr().String())
	}
	if err != nil {
		failure := newError(ErrTimeout, "cannot get a response from %s: %w", to.address, err)
		if stoppedWaiting {
			failure = slowNodeError(to.address)
		}
		return tryResult{failure: failure, transient: true, uncertain: true, timedOut: ctx.Err() != nil, peer: peer}
	}

	if problem := c.transport.guard.check(response, to.address, expectedCluster); problem != "" {
		failure := newError(ErrUnreachable, "cannot use the node at %s: %s", to.address, problem)
		// Unless the node has rejected the request, its ID might have changed while it was acting.
		uncertain := response.StatusCode/100 != 4 || c.connections.Load() > 1
		return tryResult{failure: failure, transient: true, uncertain: uncertain, peer: peer}
	}

	result := classifyResponse(response, body, to.address)
	result.peer = peer
	if !result.foreign {
		c.transport.resolveNodes(c.transport.router.learn(response.Header.Get("Raftq-Members")))
	}
	// If a reused connection breaks, net/http silently resends a request that has an idempotency key.
	result.uncertain = result.uncertain || c.connections.Load() > 1
	return result
}

func slowNodeError(address string) *Error {
	return newError(ErrTimeout, "cannot get a response in time: the node at %s accepted the connection but is slow", address)
}

func (c *call) setHeaders(header http.Header, to route, limit time.Duration) {
	header.Set("User-Agent", "raftq-go")
	header.Set("Raftq-Timeout-Ms", strconv.FormatInt(toMillis(limit), 10))
	header.Set("Raftq-Forward", "0")
	if to.forward {
		header.Set("Raftq-Forward", "1")
	}

	if c.body != nil {
		header.Set("Content-Type", "application/json")
	}
	if c.parentJob != "" {
		header.Set("Raftq-Parent-Job", c.parentJob)
	}
	if c.key != "" {
		header.Set("Idempotency-Key", c.key)
	}
	if token := c.transport.token.current(); token != "" {
		header.Set("Authorization", "Bearer "+token)
	}
}

func (t *transport) exchange(request *http.Request) (*http.Response, []byte, error) {
	response, err := t.http.RoundTrip(request)
	if err != nil {
		return nil, nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return response, body, err
}

func classifyResponse(response *http.Response, body []byte, address string) tryResult {
	if response.StatusCode/100 == 2 {
		if isForeignPage(response.Header, body) {
			return classifyForeignResponse(response.StatusCode, address)
		}
		return tryResult{body: body}
	}

	if location, err := response.Location(); err == nil && response.StatusCode == http.StatusTemporaryRedirect {
		failure := newError(ErrNoLeader, "cannot reach the leader: %s redirects to %s; check `raftq status`", address, location.Host)
		return tryResult{failure: failure, leader: location.Host}
	}

	var envelope struct {
		Error   *Error            `json:"error"`
		Results []json.RawMessage `json:"results"`
	}
	if decodeJSON(body, &envelope) == nil {
		if envelope.Results != nil {
			return tryResult{body: body}
		}
		if failure := envelope.Error; failure != nil && failure.Code != "" {
			return tryResult{
				failure:   failure,
				uncertain: hasCode(failure, ErrOutcomeUnknown, ErrInternal),
				timedOut:  hasCode(failure, ErrOutcomeUnknown, ErrTimeout),
			}
		}
	}
	return classifyForeignResponse(response.StatusCode, address)
}

// isForeignPage recognizes another server's page, such as a maintenance notice. A node always sends its index.
func isForeignPage(header http.Header, body []byte) bool {
	return header.Get("Raftq-Index") == "" && len(body) > 0 && !json.Valid(body)
}

// classifyForeignResponse handles a response that doesn't come from raftq, but from a proxy or an unrelated server.
func classifyForeignResponse(status int, address string) tryResult {
	switch status {
	case http.StatusBadGateway, http.StatusServiceUnavailable, http.StatusGatewayTimeout:
		failure := newError(ErrTimeout, "cannot get a response through %s: HTTP status %d", address, status)
		return tryResult{failure: failure, transient: true, uncertain: true}
	case http.StatusRequestEntityTooLarge:
		return tryResult{failure: newError(ErrTooLarge, "cannot send the request through %s: raise the proxy's body limit", address)}
	}
	failure := newError(ErrUnexpectedResponse, "cannot use the response from %s: HTTP status %d; check RAFTQ_SERVER", address, status)
	// A proxy sends a success or a server error after it has forwarded the request.
	return tryResult{failure: failure, foreign: true, uncertain: status/100 == 2 || status/100 == 5}
}

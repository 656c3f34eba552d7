package raftqtest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"raftq.invalid/raftq"
)

const (
	// nodeTimeout is generous, because a loaded machine should not fail a test.
	nodeTimeout = 2 * time.Minute
	// Another process can take a free port before the node binds it.
	maxNodeStarts    = 3
	nodePollInterval = 10 * time.Millisecond
)

var errNodeExited = errors.New("the node exited")

// A Node is a real, empty single-node cluster on a free loopback port.
type Node struct {
	t         testing.TB
	address   string
	transport *http.Transport
}

// StartNode starts the binary in RAFTQ_BIN, or else the raftq on the PATH, and waits until the node is the leader. When the
// test ends, the node is killed and its data is deleted.
func StartNode(t testing.TB) *Node {
	t.Helper()
	node := &Node{t: t, transport: &http.Transport{MaxIdleConnsPerHost: 64}}
	t.Cleanup(node.transport.CloseIdleConnections)

	err := node.start()
	for starts := 1; errors.Is(err, errNodeExited) && starts < maxNodeStarts; starts++ {
		err = node.start()
	}
	if err != nil {
		t.Fatalf("raftqtest: cannot start a node: %v", err)
	}
	return node
}

// Address returns the node's URL, for RAFTQ_SERVER.
func (n *Node) Address() string { return n.address }

// Client returns a client of this node with the given middleware. The environment has no effect on the client.
func (n *Node) Client(middleware ...raftq.SubmitMiddleware) *raftq.Client {
	n.t.Helper()
	config := n.Config()
	config.Middleware = middleware
	client, err := raftq.NewClient(config)
	if err != nil {
		n.t.Fatalf("raftqtest: cannot create a client: %v", err)
	}
	return client
}

// Config returns the configuration for a client of this node, for code that creates its own client.
func (n *Node) Config() raftq.Config {
	return raftq.Config{
		Servers: []string{n.address}, Token: placeholderToken, Transport: anonymousTransport{n.transport}, Timeout: nodeTimeout,
	}
}

// Advance skips time, and returns once the delays, retries, sleeps and schedules in that time are due. Running jobs keep
// their leases. A sleep begins when its workflow reaches it, so call [Node.WaitUntilIdle] first.
func (n *Node) Advance(duration time.Duration) {
	n.t.Helper()
	body := map[string]int64{"advance_ms": duration.Milliseconds()}
	if err := n.Client().Do(context.Background(), http.MethodPost, "/v1/test/clock", body, nil); err != nil {
		n.t.Fatalf("raftqtest: cannot advance the clock: %v", err)
	}
}

// WaitUntilIdle waits until no job is running or ready to run. The test fails if that takes more than two minutes.
func (n *Node) WaitUntilIdle() {
	n.t.Helper()
	client := n.Client()
	deadline := time.Now().Add(nodeTimeout)
	for ; ; time.Sleep(nodePollInterval) {
		var activity struct {
			Idle           bool
			Running, Ready int64
		}
		if err := client.Do(context.Background(), http.MethodGet, "/v1/test/idle", nil, &activity); err != nil {
			n.t.Fatalf("raftqtest: cannot wait for the node: %v", err)
		}

		if activity.Idle {
			return
		}
		if time.Now().After(deadline) {
			n.t.Fatalf("raftqtest: the node is not idle: %d running and %d ready jobs remain; check that a worker serves them",
				activity.Running, activity.Ready)
		}
	}
}

func (n *Node) start() error {
	// The node's Unix socket needs a shorter path than TempDir has.
	directory, err := os.MkdirTemp("", "raftq-")
	if err != nil {
		return err
	}
	n.t.Cleanup(func() { os.RemoveAll(directory) })

	log, err := os.Create(filepath.Join(directory, "node.log"))
	if err != nil {
		return err
	}
	defer log.Close()

	api, peer, err := freeAddresses()
	if err != nil {
		return err
	}
	n.address = "http://" + api

	data := filepath.Join(directory, "data")
	command := exec.Command(cmp.Or(os.Getenv("RAFTQ_BIN"), "raftq"), "node", "--test-clock", "--api", api, "--peer", peer, "--data-dir", data)
	command.Env = slices.DeleteFunc(os.Environ(), func(entry string) bool { return strings.HasPrefix(entry, "RAFTQ_") })
	command.Stdout, command.Stderr = log, log

	running, err := n.run(command)
	if err != nil {
		return fmt.Errorf("%w; install raftq or set RAFTQ_BIN", err)
	}
	if err := n.awaitLeader(running, data); err != nil {
		text, _ := os.ReadFile(log.Name()) // The error is useful without the log.
		return fmt.Errorf("%w; its log is:\n%s", err, text)
	}
	return nil
}

// run starts a process that lives no longer than the test. The returned context is done once the process has exited.
func (n *Node) run(command *exec.Cmd) (context.Context, error) {
	running, markExited := context.WithCancelCause(context.Background())
	started := make(chan error)
	go func() {
		defer markExited(errNodeExited)
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		killWithThread(command)
		err := command.Start()
		started <- err
		if err == nil {
			_ = command.Wait() // The log explains an early exit.
		}
	}()

	if err := <-started; err != nil {
		return nil, err
	}
	n.t.Cleanup(func() {
		_ = command.Process.Kill() // The node might have exited already.
		<-running.Done()
	})
	return running, nil
}

func (n *Node) awaitLeader(running context.Context, dataDirectory string) error {
	ctx, cancel := context.WithTimeout(running, nodeTimeout)
	defer cancel()
	client := n.Client()
	for ; ctx.Err() == nil; time.Sleep(nodePollInterval) {
		// The node creates its data directory after it has bound its ports. Until then, another server might respond.
		if _, err := os.Stat(dataDirectory); err == nil && client.Do(ctx, http.MethodGet, "/v1/queues", nil, nil) == nil {
			return nil
		}
	}
	return context.Cause(ctx)
}

func freeAddresses() (api, peer string, err error) {
	var addresses [2]string
	for index := range addresses {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return "", "", err
		}
		// Both listeners stay open until the end, so that their ports differ.
		defer listener.Close()
		addresses[index] = listener.Addr().String()
	}
	return addresses[0], addresses[1], nil
}

// An anonymousTransport removes the placeholder token, which a real node would reject.
type anonymousTransport struct{ next http.RoundTripper }

func (t anonymousTransport) RoundTrip(request *http.Request) (*http.Response, error) {
	if request.Header.Get("Authorization") == "Bearer "+placeholderToken {
		request = request.Clone(request.Context())
		request.Header.Del("Authorization")
	}
	return t.next.RoundTrip(request)
}

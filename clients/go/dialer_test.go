package raftq

import (
	"context"
	"errors"
	"net"
	"slices"
	"sync/atomic"
	"testing"
)

// A fakeConn is a connection to an address that the test invents.
type fakeConn struct {
	net.Conn
	address string
	closed  chan struct{}
}

func (c fakeConn) Close() error {
	close(c.closed)
	return nil
}

func TestDial_SilentAndRefusingAddresses_UsesTheNextAndClosesLateConnections(t *testing.T) {
	late := fakeConn{closed: make(chan struct{})}
	dialed := make(chan struct{})
	d := newDialer()
	d.lookUp = func(context.Context, string) ([]string, error) { return []string{"silent", "refusing", "::1"}, nil }
	d.connect = func(_ context.Context, _, address string) (net.Conn, error) {
		switch address {
		case "silent:1":
			<-dialed
			return late, nil
		case "refusing:1":
			return nil, errors.New("refused")
		}
		return fakeConn{address: address}, nil
	}

	conn, err := d.dial(context.Background(), "tcp", "node:1")
	if err != nil || conn.(fakeConn).address != "[::1]:1" {
		t.Fatalf("got %v, %v", conn, err)
	}

	close(dialed)
	<-late.closed
}

func TestDial_EveryAddressFails_ReturnsTheCause(t *testing.T) {
	refused := errors.New("refused")
	d := newDialer()
	d.lookUp = func(context.Context, string) ([]string, error) { return []string{"a", "b"}, nil }
	d.connect = func(context.Context, string, string) (net.Conn, error) { return nil, refused }
	if _, err := d.dial(context.Background(), "tcp", "node:1"); !errors.Is(err, refused) {
		t.Fatalf("got %v", err)
	}
}

func TestResolve_NameServerFailsStallsAndRecovers_UsesTheLatestKnownAddresses(t *testing.T) {
	responses := make(chan []string, 1)
	var lookups atomic.Int32
	d := newDialer()
	d.lookUp = func(context.Context, string) ([]string, error) {
		lookups.Add(1)
		return <-responses, nil
	}

	respondWith := func(addresses ...string) {
		current, _ := d.startLookup("node")
		responses <- addresses
		<-current.done
	}

	expectAddress := func(want string) {
		t.Helper()
		if got, err := d.resolve(context.Background(), "node"); !slices.Equal(got, []string{want}) {
			t.Fatalf("got %v, %v, want %s", got, err, want)
		}
	}

	responses <- nil
	if _, err := d.resolve(context.Background(), "node"); err == nil {
		t.Fatal("a name without an address was resolved")
	}

	respondWith("old")
	expectAddress("old")
	expectAddress("old")
	respondWith()
	if count := lookups.Load(); count != 3 {
		t.Errorf("got %d lookups, want the stalled lookup to be shared", count)
	}

	expectAddress("old")
	respondWith("new")
	expectAddress("new")
	close(responses)
}

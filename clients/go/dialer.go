package raftq

import (
	"cmp"
	"context"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

const (
	connectTimeout = 5 * time.Second
	// nextAddressDelay is how long an address can be silent before the next one is tried too, as in RFC 8305.
	nextAddressDelay = 250 * time.Millisecond
	// lookupTimeout leaves time for the resolver to try several name servers. A lookup outlives the call that started it.
	lookupTimeout = time.Minute
	// cachedLookupWait is how long a lookup can delay a connection if the host's earlier addresses are known.
	cachedLookupWait = 100 * time.Millisecond
)

// A dialer opens connections to nodes. Unlike [net.Dialer], it uses a host's last known addresses while the name server is
// slow, and doesn't wait seconds for a silent address. Either delay could cost a worker its leases.
type dialer struct {
	lookUp  func(ctx context.Context, host string) ([]string, error)
	connect func(ctx context.Context, network, address string) (net.Conn, error)

	mu      sync.Mutex
	known   map[string][]string
	pending map[string]*lookup
	// demoted has the IP addresses at which a request has failed for each host:port, with the latest failure last.
	demoted map[string][]string
}

// A lookup is shared by all connections to one host. The fields after done are valid once done is closed.
type lookup struct {
	startedAt time.Time
	done      chan struct{}

	addresses []string
	err       error
}

type dialResult struct {
	conn net.Conn
	err  error
}

func newDialer() *dialer {
	return &dialer{
		lookUp: lookUpHost, connect: new(net.Dialer).DialContext,
		known: map[string][]string{}, pending: map[string]*lookup{}, demoted: map[string][]string{},
	}
}

// lookUpHost reads net.DefaultResolver each time, because an application can replace it.
func lookUpHost(ctx context.Context, host string) ([]string, error) {
	return net.DefaultResolver.LookupHost(ctx, host)
}

func (d *dialer) dial(ctx context.Context, network, address string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()

	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return nil, err
	}
	addresses, err := d.resolve(ctx, host)
	if err != nil {
		return nil, err
	}
	return d.connectToAny(ctx, network, d.inPreferredOrder(address, addresses), port)
}

// addressCount returns how many IP addresses a node had at the last lookup, and at least 1.
func (d *dialer) addressCount(node string) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return max(len(d.known[hostOf(node)]), 1)
}

// demote makes an IP address the last choice for future connections to a node.
func (d *dialer) demote(node, address string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	current := d.known[hostOf(node)]
	others := slices.DeleteFunc(d.demoted[node], func(other string) bool { return other == address || !slices.Contains(current, other) })
	d.demoted[node] = append(others, address)
}

func (d *dialer) inPreferredOrder(node string, addresses []string) []string {
	d.mu.Lock()
	defer d.mu.Unlock()
	ordered, demoted := slices.Clone(addresses), d.demoted[node]
	slices.SortStableFunc(ordered, func(a, b string) int { return slices.Index(demoted, a) - slices.Index(demoted, b) })
	return ordered
}

func (d *dialer) resolveInBackground(node string) {
	if host := hostOf(node); !isNumeric(host) {
		d.startLookup(host)
	}
}

func (d *dialer) resolve(ctx context.Context, host string) ([]string, error) {
	if isNumeric(host) {
		return []string{host}, nil
	}

	current, cached := d.startLookup(host)
	if cached != nil {
		var cancel context.CancelFunc
		ctx, cancel = context.WithDeadline(ctx, current.startedAt.Add(cachedLookupWait))
		defer cancel()
	}

	var err error
	select {
	case <-current.done:
		if err = current.err; err == nil {
			return current.addresses, nil
		}
	case <-ctx.Done():
		err = &net.DNSError{Err: "no response from any name server", Name: host, IsTimeout: true}
	}

	if cached != nil {
		return cached, nil
	}
	return nil, err
}

// startLookup returns the host's pending lookup, which it starts if necessary, and the last known addresses.
func (d *dialer) startLookup(host string) (*lookup, []string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.pending[host] == nil {
		d.pending[host] = &lookup{startedAt: time.Now(), done: make(chan struct{})}
		go d.runLookup(host, d.pending[host])
	}
	return d.pending[host], d.known[host]
}

func (d *dialer) runLookup(host string, current *lookup) {
	defer close(current.done)
	ctx, cancel := context.WithTimeout(context.Background(), lookupTimeout)
	defer cancel()
	current.addresses, current.err = d.lookUp(ctx, host)
	if current.err == nil && len(current.addresses) == 0 {
		current.err = &net.DNSError{Err: "the name has no address", Name: host, IsNotFound: true}
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	delete(d.pending, host)
	if current.err == nil {
		d.known[host] = current.addresses
	}
}

// connectToAny tries the addresses in order, with overlapping attempts, and returns the first connection.
func (d *dialer) connectToAny(ctx context.Context, network string, addresses []string, port string) (net.Conn, error) {
	results, returned := make(chan dialResult), make(chan struct{})
	defer close(returned)
	attempt := func(address string) {
		conn, err := d.connect(ctx, network, net.JoinHostPort(address, port))
		select {
		case results <- dialResult{conn, err}:
		case <-returned:
			if err == nil {
				conn.Close()
			}
		}
	}

	var firstErr error
	for started, failed := 0, 0; failed < len(addresses); {
		var nextIsDue <-chan time.Time
		if started < len(addresses) {
			go attempt(addresses[started])
			started++
			nextIsDue = time.After(nextAddressDelay)
		}

		select {
		case result := <-results:
			if result.err == nil {
				return result.conn, nil
			}
			firstErr = cmp.Or(firstErr, result.err)
			failed++
		case <-nextIsDue:
		}
	}
	return nil, firstErr
}

func hostOf(address string) string {
	host, _, _ := net.SplitHostPort(address) // An invalid address has no host.
	return host
}

func isNumeric(host string) bool {
	_, err := netip.ParseAddr(host)
	return err == nil
}

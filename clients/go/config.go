package raftq

import (
	"cmp"
	"crypto/tls"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

const (
	defaultServers = "127.0.0.1:7401,127.0.0.1:7402,127.0.0.1:7403"
	defaultTimeout = 10 * time.Second
)

// Config configures a [Client]. The zero value uses the same environment variables as the raftq command.
type Config struct {
	// Servers lists nodes as "host:port", "http://host:port" or "https://host:port". Any one node is enough to find the
	// other members. The default is RAFTQ_SERVER, or else ports 7401 to 7403 on 127.0.0.1.
	Servers []string

	// CAFile is a PEM file with the CAs to trust instead of the system's CAs. It can be rewritten while the client runs.
	// The default is RAFTQ_CA.
	CAFile string
	// TLS customizes TLS, for example with a client certificate. RootCAs takes precedence over CAFile.
	TLS *tls.Config

	// Token authenticates the client. The default is RAFTQ_TOKEN.
	Token string
	// TokenFile takes precedence over Token, and can be rewritten while the client runs. The default is RAFTQ_TOKEN_FILE,
	// unless Token is set.
	TokenFile string

	// Timeout limits each call, including all of its retries. A context can shorten the limit. The default is 10 seconds.
	Timeout time.Duration

	// Middleware wraps every submission. The first element is the outermost.
	Middleware []SubmitMiddleware

	// Logger receives failed jobs and problems that no call can return. The default is [slog.Default].
	Logger *slog.Logger

	// Transport replaces the HTTP transport, and is then responsible for verifying certificates.
	Transport http.RoundTripper
}

func (c Config) withDefaults() Config {
	if len(c.Servers) == 0 {
		c.Servers = strings.Split(cmp.Or(os.Getenv("RAFTQ_SERVER"), defaultServers), ",")
	}
	if c.Token == "" && c.TokenFile == "" {
		c.Token, c.TokenFile = os.Getenv("RAFTQ_TOKEN"), os.Getenv("RAFTQ_TOKEN_FILE")
	}
	if c.Token == "" && c.TokenFile == "" && c.namesOnlyJobCluster() {
		c.TokenFile = os.Getenv("RAFTQ_JOB_TOKEN_FILE")
	}
	c.CAFile = cmp.Or(c.CAFile, os.Getenv("RAFTQ_CA"))
	c.Timeout = cmp.Or(c.Timeout, defaultTimeout)
	c.Logger = cmp.Or(c.Logger, slog.Default())
	return c
}

// namesOnlyJobCluster reports whether all servers belong to the cluster of the job that runs this process.
func (c Config) namesOnlyJobCluster() bool {
	// A worker of 0.16.0 sets only RAFTQ_SERVER.
	jobServers := cmp.Or(os.Getenv("RAFTQ_JOB_SERVER"), os.Getenv("RAFTQ_SERVER"))
	_, own, _ := Config{Servers: strings.Split(jobServers, ",")}.endpoints()
	_, addresses, err := c.endpoints()
	return err == nil && !slices.ContainsFunc(addresses, func(address string) bool { return !slices.Contains(own, address) })
}

// endpoints returns the scheme that all nodes use, and the host:port of each node.
func (c Config) endpoints() (scheme string, addresses []string, err error) {
	schemes := map[string]bool{}
	for _, server := range c.Servers {
		if server = strings.TrimSpace(server); server == "" {
			continue
		}
		prefix, address, ok := parseServer(server)
		if !ok {
			return "", nil, newError(ErrInvalid, "cannot use server %q: expected host:port or https://host:port", server)
		}
		schemes[prefix] = true
		if !slices.Contains(addresses, address) {
			addresses = append(addresses, address)
		}
	}

	if len(addresses) == 0 {
		return "", nil, newError(ErrInvalid, "cannot create a client: the server list is empty; set RAFTQ_SERVER to host:port")
	}
	if schemes["https"] || (c.CAFile != "" || c.TLS != nil) && !schemes["http"] {
		return "https", addresses, nil
	}
	return "http", addresses, nil
}

func parseServer(server string) (scheme, address string, ok bool) {
	if !strings.Contains(server, "://") {
		server = "//" + server
	}
	parsed, err := url.Parse(server)
	if err != nil || parsed.Hostname() == "" || parsed.User != nil || parsed.RawQuery != "" || len(parsed.Path) > 1 {
		return "", "", false
	}

	defaultPorts := map[string]string{"": "", "http": "80", "https": "443"}
	defaultPort, knownScheme := defaultPorts[parsed.Scheme]
	port := cmp.Or(parsed.Port(), defaultPort)
	if number, err := strconv.ParseUint(port, 10, 16); err != nil || number == 0 || !knownScheme {
		return "", "", false
	}
	return parsed.Scheme, net.JoinHostPort(parsed.Hostname(), port), true
}

// roundTripper uses HTTP/1.1, which gives each pending request its own connection. A lease renewal therefore never waits
// behind a long poll.
func (c Config) roundTripper(dialer *dialer) (http.RoundTripper, error) {
	secure, err := newTLSDialer(c, dialer)
	if err != nil {
		return nil, err
	}
	return &http.Transport{DialContext: dialer.dial, DialTLSContext: secure.dial, MaxIdleConnsPerHost: 64, IdleConnTimeout: 30 * time.Second}, nil
}

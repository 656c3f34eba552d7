package raftq

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"net/http/httptrace"
	"os"
	"sync"
)

// A tlsDialer reads the CA file for every connection, so that the CAs can be rotated while the client runs.
type tlsDialer struct {
	dialer *dialer
	config *tls.Config
	// caFile is empty if the CAs are fixed.
	caFile string

	mu    sync.Mutex
	pem   []byte
	roots *x509.CertPool
}

func newTLSDialer(config Config, dialer *dialer) (*tlsDialer, error) {
	d := &tlsDialer{dialer: dialer, config: cmp.Or(config.TLS.Clone(), &tls.Config{})}
	if d.roots = d.config.RootCAs; d.roots == nil {
		d.caFile = config.CAFile
	}
	_, err := d.currentRoots()
	return d, err
}

func (d *tlsDialer) dial(ctx context.Context, network, address string) (net.Conn, error) {
	plain, err := d.dialer.dial(ctx, network, address)
	if err != nil {
		return nil, err
	}
	if trace := httptrace.ContextClientTrace(ctx); trace != nil && trace.TLSHandshakeStart != nil {
		trace.TLSHandshakeStart()
	}
	config := d.config.Clone()
	config.ServerName = cmp.Or(config.ServerName, hostOf(address))
	// While the file is being replaced, it can be missing or empty, and the previous CAs stay in use.
	config.RootCAs, _ = d.currentRoots()

	// A long poll has a long deadline, so the handshake needs its own limit.
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	secure := tls.Client(plain, config)
	if err := secure.HandshakeContext(ctx); err != nil {
		plain.Close()
		return nil, err
	}
	return secure, nil
}

// currentRoots returns the latest valid CAs even with an error. They are nil for the system's CAs.
func (d *tlsDialer) currentRoots() (*x509.CertPool, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.caFile == "" {
		return d.roots, nil
	}

	pem, err := os.ReadFile(d.caFile)
	if err != nil {
		return d.roots, newError(ErrInvalid, "cannot read the CA file: %w; check Config.CAFile or RAFTQ_CA", err)
	}

	if d.roots == nil || !bytes.Equal(pem, d.pem) {
		roots := x509.NewCertPool()
		if !roots.AppendCertsFromPEM(pem) {
			return d.roots, newError(ErrInvalid, "cannot use the CA file %s: no PEM certificate found; use api-ca.pem", d.caFile)
		}
		d.pem, d.roots = pem, roots
	}
	return d.roots, nil
}

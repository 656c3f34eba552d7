package raftq_test

import (
	"context"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"raftq.invalid/raftq"
	"raftq.invalid/raftq/raftqtest"
)

func TestNewClient_InvalidConfig_ReturnsErrInvalid(t *testing.T) {
	empty := writeFile(t, filepath.Join(t.TempDir(), "empty"), "\n")
	configs := []raftq.Config{
		{Timeout: -1}, {CAFile: empty}, {CAFile: empty + "-missing"}, {TokenFile: empty}, {TokenFile: empty + "-missing"},
		{Token: "secret\nsecret"},
	}
	for _, server := range []string{" ", "node", "node:0", "node:99999", ":1", "ftp://node:1", "http://node:1/path"} {
		configs = append(configs, raftq.Config{Servers: []string{server}})
	}

	for _, config := range configs {
		if _, err := raftq.NewClient(config); !errors.Is(err, raftq.ErrInvalid) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%+v: got %v", config, err)
		}
	}
}

func TestCall_InsideAJob_SendsItsCredentialUnlessATokenIsSet(t *testing.T) {
	var authorization atomic.Value
	t.Setenv("RAFTQ_JOB_TOKEN_FILE", writeFile(t, filepath.Join(t.TempDir(), "token"), "job"))
	t.Setenv("RAFTQ_SERVER", serve(t, func(_ http.ResponseWriter, r *http.Request) {
		authorization.Store(r.Header.Get("Authorization"))
	}))

	for token, wantHeader := range map[string]string{"": "Bearer job", "own": "Bearer own"} {
		t.Setenv("RAFTQ_TOKEN", token)
		e := newEnvironment(t, raftq.Config{Timeout: patience})
		assertIs(t, e.client.Do(e.ctx, "GET", "/v1/auth", nil, nil), nil)
		assertEqual(t, authorization.Load(), any(wantHeader))
	}
}

func TestCall_InsideAJob_SendsItsCredentialOnlyToItsCluster(t *testing.T) {
	var authorization atomic.Value
	record := func(_ http.ResponseWriter, r *http.Request) { authorization.Store(r.Header.Get("Authorization")) }
	own, other := serve(t, record), serve(t, record)
	t.Setenv("RAFTQ_JOB_TOKEN_FILE", writeFile(t, filepath.Join(t.TempDir(), "token"), "job"))

	for _, test := range []struct {
		jobServer, server string
		servers           []string
		wantHeader        string
	}{
		{own, other, []string{own}, "Bearer job"},
		{own, other, nil, ""},
		{own, own, []string{own, other}, ""},
		{"", own, []string{other}, ""},
	} {
		t.Setenv("RAFTQ_JOB_SERVER", test.jobServer)
		t.Setenv("RAFTQ_SERVER", test.server)
		e := newEnvironment(t, raftq.Config{Servers: test.servers, Timeout: patience})
		assertIs(t, e.client.Do(e.ctx, "GET", "/v1/auth", nil, nil), nil)
		assertEqual(t, authorization.Load(), any(test.wantHeader))
	}
}

func TestCall_TokenFileChanges_SendsTheLatestUsableToken(t *testing.T) {
	var authorization atomic.Value
	path := writeFile(t, filepath.Join(t.TempDir(), "token"), "one\n")
	t.Setenv("RAFTQ_TOKEN", "ignored")
	t.Setenv("RAFTQ_TOKEN_FILE", path)
	t.Setenv("RAFTQ_SERVER", serve(t, func(_ http.ResponseWriter, r *http.Request) {
		authorization.Store(r.Header.Get("Authorization"))
	}))
	e := newEnvironment(t, raftq.Config{Timeout: patience})

	for _, step := range []struct{ content, wantHeader string }{
		{"one\n", "Bearer one"},
		{"two\n", "Bearer two"},
		{"", "Bearer two"},
		{"\xef\xbb\xbfmarked\r\n", "Bearer marked"},
		{"\xff\xfel\x00e\x00\n\x00", "Bearer le"},
		{"\xfe\xff\x00b\x00e\x00\n", "Bearer be"},
	} {
		writeFile(t, path, step.content)
		assertIs(t, e.client.Do(e.ctx, "GET", "/v1/auth", nil, nil), nil)
		assertEqual(t, authorization.Load(), any(step.wantHeader))
	}
}

func TestCall_SettingIsMissing_NamesTheSetting(t *testing.T) {
	for _, rejection := range []struct {
		status        int
		body, setting string
	}{
		{http.StatusUpgradeRequired, `{"error":{"code":"tls_required","message":"use https://"}}`, "Config.CAFile"},
		{http.StatusUnauthorized, `{"error":{"code":"unauthorized","message":"log in","details":{"reason":"no_token"}}}`, "Config.Token"},
	} {
		server := serve(t, func(w http.ResponseWriter, _ *http.Request) {
			w.WriteHeader(rejection.status)
			_, _ = io.WriteString(w, rejection.body)
		})
		e := newEnvironment(t, raftq.Config{Servers: []string{server}, Timeout: patience})

		if err := e.client.Do(e.ctx, "GET", "/v1/stats", nil, nil); err == nil || !strings.Contains(err.Error(), rejection.setting) {
			t.Errorf("got %v, want advice to set %s", err, rejection.setting)
		}
	}
}

func TestCall_TLSServer_RequiresATrustedCertificate(t *testing.T) {
	server := httptest.NewUnstartedServer(http.HandlerFunc(acceptJob))
	server.Config.ErrorLog = log.New(io.Discard, "", 0)
	server.StartTLS()
	defer server.Close()
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	ca := writeFile(t, filepath.Join(t.TempDir(), "ca.pem"), string(certificate))

	trusting := newEnvironment(t, raftq.Config{Servers: []string{server.Listener.Addr().String()}, CAFile: ca, Timeout: patience})
	assertEqual(t, trusting.submit("a").ID, 1)

	// On a slow machine, the deadline can pass before the first handshake ends.
	e := newEnvironment(t, raftq.Config{Servers: []string{server.URL}})
	timeout := 25 * time.Millisecond
	eventually(t, func() bool {
		timeout *= 2
		ctx, cancel := context.WithTimeout(e.ctx, timeout)
		defer cancel()
		_, err := echo.Submit(ctx, e.client, "a")
		var untrusted *tls.CertificateVerificationError
		return errors.Is(err, raftq.ErrUnreachable) && errors.As(err, &untrusted)
	})
}

func TestCall_Redirect_KeepsTheTokenAndRemembersTheLeader(t *testing.T) {
	var authorization atomic.Value
	var redirects atomic.Int32
	leader := serve(t, func(w http.ResponseWriter, r *http.Request) {
		authorization.Store(r.Header.Get("Authorization"))
		acceptJob(w, r)
	})
	follower := serve(t, func(w http.ResponseWriter, r *http.Request) {
		redirects.Add(1)
		http.Redirect(w, r, leader+r.URL.Path, http.StatusTemporaryRedirect)
	})
	e := newEnvironment(t, raftq.Config{Servers: []string{follower}, Token: "secret", Timeout: patience})

	// A try that times out on a slow machine also returns to the follower.
	eventually(t, func() bool {
		before := redirects.Load()
		e.submit("a")
		return redirects.Load() == before
	})
	assertEqual(t, authorization.Load(), any("Bearer secret"))
}

func TestCall_DeadlinesShorterThanATry_LeaveAFrozenNode(t *testing.T) {
	t.Parallel()
	config := raftqtest.New(t).Config()
	config.Servers = []string{"frozen.invalid:1", "healthy.invalid:1"}
	config.Transport = interceptingTransport{config.Transport, func(r sentRequest) *http.Response {
		if r.URL.Host == "frozen.invalid:1" {
			<-r.Context().Done()
		}
		return nil
	}}
	e := newEnvironment(t, config)

	eventually(t, func() bool {
		ctx, cancel := context.WithTimeout(e.ctx, 200*time.Millisecond)
		defer cancel()
		_, err := echo.Submit(ctx, e.client, "a")
		return err == nil
	})
}

func TestCall_ConnectionBreaksAfterTheWrite_CreatesOneJob(t *testing.T) {
	e := onNode(t)
	proxy := httputil.NewSingleHostReverseProxy(must(url.Parse(e.node.Address())))
	var tries atomic.Int32
	server := serve(t, func(w http.ResponseWriter, r *http.Request) {
		if tries.Add(1) > 1 {
			proxy.ServeHTTP(w, r)
			return
		}
		proxy.ServeHTTP(httptest.NewRecorder(), r)
		panic(http.ErrAbortHandler)
	})

	newEnvironment(t, raftq.Config{Servers: []string{server}, Timeout: patience}).submit("a")

	assertEqual(t, len(e.jobs("echo")), 1)
}

func TestCall_ResponseSequence_ReportsWhetherTheWriteMightBeApplied(t *testing.T) {
	for name, test := range map[string]struct {
		responses []*http.Response
		want      error
	}{
		"retryable errors":      {[]*http.Response{reject("no_leader"), reject("busy"), reject("internal"), respond(502, "")}, nil},
		"unknown code":          {[]*http.Response{reject("from_the_future")}, raftq.ErrorCode("from_the_future")},
		"certain, then final":   {[]*http.Response{reject("no_leader"), reject("forbidden")}, raftq.ErrForbidden},
		"uncertain, then final": {[]*http.Response{reject("internal"), reject("forbidden")}, raftq.ErrOutcomeUnknown},
		"uncertain, then saved": {[]*http.Response{respond(504, ""), reject("queue_full")}, raftq.ErrQueueFull},
		"foreign error":         {[]*http.Response{respond(404, "<html>")}, raftq.ErrUnexpectedResponse},
		"foreign size limit":    {[]*http.Response{respond(413, "<html>")}, raftq.ErrTooLarge},
		"foreign success":       {[]*http.Response{respond(200, "<html>")}, raftq.ErrOutcomeUnknown},
		"missing result":        {[]*http.Response{respond(200, `{"results": []}`)}, raftq.ErrOutcomeUnknown},
	} {
		t.Run(name, func(t *testing.T) {
			var keys []string
			e := scripted(t, func(r sentRequest) *http.Response {
				if keys = append(keys, r.key()); len(keys) <= len(test.responses) {
					return test.responses[len(keys)-1]
				}
				return nil
			})

			_, err := echo.Submit(e.ctx, e.client, "a")
			assertIs(t, err, test.want)
			assertEqual(t, keys[len(keys)-1], keys[0])
		})
	}
}

func TestCall_NoLeaderAndForeignAddress_ReportsNoLeader(t *testing.T) {
	t.Parallel()
	var tries atomic.Int32
	config := raftqtest.New(t).Config()
	config.Servers, config.Timeout = []string{"node.invalid:1", "proxy.invalid:1"}, time.Second
	config.Transport = interceptingTransport{config.Transport, func(r sentRequest) *http.Response {
		switch tries.Add(1) {
		case 1:
			return reject("no_leader")
		case 2:
			return respond(404, "not found")
		}
		<-r.Context().Done()
		return nil
	}}

	// On a slow machine, the deadline can pass before the third try.
	var err error
	eventually(t, func() bool {
		tries.Store(0)
		err = must(raftq.NewClient(config)).Do(context.Background(), "GET", "/v1/queues", nil, nil)
		return tries.Load() > 2
	})
	assertIs(t, err, raftq.ErrNoLeader)
}

func TestDo_LongPoll_ExtendsTheTry(t *testing.T) {
	var deadline time.Time
	e := scripted(t, func(r sentRequest) *http.Response {
		deadline, _ = r.Context().Deadline()
		return respond(200, "{}")
	})

	for path, body := range map[string]any{
		"/v1/jobs/1/wait": nil, "/v1/jobs/1/wait?timeout_ms=30000": nil, "/v1/groups/a?wait_ms=30000": nil,
		"/v1/claim": map[string]int{"wait_ms": 30_000},
	} {
		end := time.Now().Add(30 * time.Second)
		assertIs(t, e.client.Do(context.Background(), "POST", path, body, nil), nil)
		if deadline.Before(end) {
			t.Errorf("the try of %s ends before the long poll", path)
		}
	}
}

func writeFile(t *testing.T, path, content string) string {
	assertIs(t, os.WriteFile(path, []byte(content), 0o600), nil)
	return path
}

package raftqtest_test

import (
	"context"
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"

	"raftq.invalid/raftq"
	"raftq.invalid/raftq/raftqtest"
)

var echo = raftq.NewKind[string, string]("echo")

// A failureRecorder receives the failure of a helper without failing the test.
type failureRecorder struct {
	testing.TB
	message chan string
}

func (r failureRecorder) Fatalf(format string, args ...any) {
	r.message <- fmt.Sprintf(format, args...)
	runtime.Goexit()
}

func TestStartNode_EnvironmentOfAnotherCluster_IsIgnoredAndTheDataIsDeleted(t *testing.T) {
	directory, err := os.MkdirTemp("", "test-")
	if err != nil {
		t.Fatal(err)
	}
	defer os.RemoveAll(directory)

	t.Setenv("TMPDIR", directory)
	for _, name := range []string{"RAFTQ_CA", "RAFTQ_CONFIG", "RAFTQ_TOKEN_FILE"} {
		t.Setenv(name, directory+"/missing")
	}

	t.Run("node", func(t *testing.T) {
		if job, err := echo.Submit(context.Background(), raftqtest.StartNode(t).Client(), "a"); err != nil || job.ID != 1 {
			t.Fatalf("got %+v, %v", job, err)
		}
	})

	if files, err := os.ReadDir(directory); len(files) > 0 || err != nil {
		t.Errorf("got %v, %v", files, err)
	}
}

func TestStartNode_UnusableBinary_ExplainsTheFailure(t *testing.T) {
	for binary, hint := range map[string]string{"/nonexistent/raftq": "set RAFTQ_BIN", "false": "the node exited"} {
		t.Setenv("RAFTQ_BIN", binary)
		recorder := failureRecorder{t, make(chan string)}

		go raftqtest.StartNode(recorder)
		if message := <-recorder.message; !strings.Contains(message, hint) {
			t.Errorf("got %q, want %q", message, hint)
		}
	}
}

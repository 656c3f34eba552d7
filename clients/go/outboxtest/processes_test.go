// Package outboxtest tests the outbox with PostgreSQL and a relay. It is a separate module, because it needs a driver.
package outboxtest

import (
	"bufio"
	"database/sql"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"

	_ "github.com/lib/pq"

	"raftq.invalid/raftq/raftqtest"
)

// startOutbox returns a database whose relay submits to the node. RAFTQ_LOCAL_POSTGRES names scripts/lib/local_postgres.py.
func startOutbox(t *testing.T, node *raftqtest.Node) *sql.DB {
	postgres := exec.Command("python3", os.Getenv("RAFTQ_LOCAL_POSTGRES"))
	postgres.Stderr = os.Stderr
	// The server runs until its standard input is closed, which also happens if this process dies.
	input := must(postgres.StdinPipe())
	url := start(t, postgres, must(postgres.StdoutPipe()), "postgresql://", input.Close)

	relay := exec.Command(os.Getenv("RAFTQ_BIN"), "relay", "--database", url)
	relay.Env = []string{"RAFTQ_SERVER=" + node.Address()}
	start(t, relay, must(relay.StderrPipe()), "relaying", func() error { return relay.Process.Kill() })

	db := must(sql.Open("postgres", url+"?sslmode=disable"))
	t.Cleanup(func() { db.Close() })
	return db
}

// start runs a process until the test ends, and returns the first line of its output that contains text.
func start(t *testing.T, command *exec.Cmd, output io.Reader, text string, stop func() error) string {
	if err := command.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = stop() // The process might have exited already.
		_ = command.Wait()
	})

	for lines := bufio.NewScanner(output); lines.Scan(); {
		if strings.Contains(lines.Text(), text) {
			go io.Copy(io.Discard, output)
			return lines.Text()
		}
		t.Log(lines.Text())
	}
	t.Fatalf("cannot start %s: it exited", command)
	return ""
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

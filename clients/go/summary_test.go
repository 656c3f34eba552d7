package raftq

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
)

type quietError struct{ cause error }

func (quietError) Error() string   { return "cannot send" }
func (e quietError) Unwrap() error { return e.cause }

func TestSummarize_EveryShapeOfError_IsOneLineWithTheRealError(t *testing.T) {
	for want, err := range map[string]error{
		"first second":                    errors.New("first\n\tsecond"),
		"fs.PathError: load: open a: EOF": Permanent(fmt.Errorf("load: %w", &os.PathError{Op: "open", Path: "a", Err: io.EOF})),
		"dial: one; two":                  fmt.Errorf("dial: %w", errors.Join(errors.New("one"), errors.New("two"))),
		"step: panic: 7":                  fmt.Errorf("step: %w", &PanicError{Value: 7, Stack: []byte("goroutine 1")}),
		strings.Repeat("é", 500):          errors.New(strings.Repeat("é", 501)),

		"raftq.quietError: cannot send (caused by EOF)": quietError{io.EOF},
	} {
		if got := summarize(err); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

package raftq

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
)

const (
	maxSummaryBytes = 1000
	// maxErrorDepth guards against an error that unwraps to itself.
	maxErrorDepth = 100
	// plainErrorType replaces the types of errors.New, errors.Join and fmt.Errorf, whose names are uninformative.
	plainErrorType = "error"
)

var plainErrorPackages = []string{"", "errors", "fmt", "context"}

// summarize returns one line with the error's type and message, and with its root cause unless the message has it.
func summarize(err error) string {
	chain := chainOf(err)
	root := chain[len(chain)-1]
	message, rootMessage := oneLineMessage(chain), oneLineMessage([]error{root})
	summary := withType(errorType(err), message)
	if !strings.Contains(message, rootMessage) {
		summary += " (caused by " + withType(errorType(root), rootMessage) + ")"
	}
	return truncateTo(summary, maxSummaryBytes)
}

// errorType names the outermost error that is more than a wrapper.
func errorType(err error) string {
	for _, link := range chainOf(err) {
		switch link.(type) {
		case *PermanentError, *RetryError, *detailedError, *PanicError:
			continue
		}

		linkType := reflect.TypeOf(link)
		if linkType.Kind() == reflect.Pointer {
			linkType = linkType.Elem()
		}
		if !slices.Contains(plainErrorPackages, linkType.PkgPath()) {
			return truncateTo(linkType.String(), maxStepNameBytes)
		}
	}
	return plainErrorType
}

func chainOf(err error) []error {
	var chain []error
	for ; err != nil && len(chain) < maxErrorDepth; err = errors.Unwrap(err) {
		chain = append(chain, err)
	}
	return chain
}

// oneLineMessage separates the members of a group by semicolons, and omits the stack of a panic.
func oneLineMessage(chain []error) string {
	message := chain[0].Error()
	switch root := chain[len(chain)-1].(type) {
	case *PanicError:
		message = strings.Replace(message, root.Error(), fmt.Sprintf("panic: %v", root.Value), 1)
	case interface{ Unwrap() []error }:
		var members []string
		for _, member := range root.Unwrap() {
			if member != nil {
				members = append(members, member.Error())
			}
		}
		message = strings.Replace(message, strings.Join(members, "\n"), strings.Join(members, "; "), 1)
	}
	return strings.Join(strings.Fields(message), " ")
}

func withType(name, message string) string {
	if name == plainErrorType && message != "" {
		return message
	}
	return strings.TrimSuffix(name+": "+message, ": ")
}

package raftq

import (
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"strconv"
	"strings"
	"sync"
)

const maxKeyBytes = 200

// plainKeyName returns the header's value for an application's own key. The cluster would take "order/17" for a counter,
// and a header cannot carry every text.
func plainKeyName(key string) string {
	if len(key) <= maxKeyBytes && !strings.ContainsFunc(key, func(r rune) bool { return r <= ' ' || r > '~' || r == '/' }) {
		return key
	}
	digest := sha256.Sum256([]byte(key))
	return hex.EncodeToString(digest[:])
}

// A keySequence generates the idempotency keys NAME/1, NAME/2 and so on.
type keySequence struct {
	name   string
	number int64
}

func (s *keySequence) next() string {
	s.number++
	return s.name + "/" + strconv.FormatInt(s.number, 10)
}

// A keyPool lends each sequence to one write at a time. The cluster stores only the latest 1,024 responses of a name, so
// with a shared sequence, fast writes could expire the key of a write that is still being retried.
type keyPool struct {
	mu   sync.Mutex
	idle []*keySequence
}

func (p *keyPool) get() *keySequence {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.idle) == 0 {
		return &keySequence{name: "go-" + randomHex(16)}
	}
	sequence := p.idle[len(p.idle)-1]
	p.idle = p.idle[:len(p.idle)-1]
	return sequence
}

func (p *keyPool) put(sequence *keySequence) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.idle = append(p.idle, sequence)
}

func randomHex(bytes int) string {
	random := make([]byte, bytes)
	if _, err := rand.Read(random); err != nil {
		panic("raftq: cannot read random bytes: " + err.Error())
	}
	return hex.EncodeToString(random)
}

package raftq

import (
	"encoding/binary"
	"os"
	"strings"
	"sync"
	"unicode/utf16"
)

// A tokenSource provides the current bearer token, which is empty if the client has no token.
type tokenSource struct {
	file string

	mu    sync.Mutex
	token string
}

func newTokenSource(config Config) (*tokenSource, error) {
	var token string
	var err error
	if config.TokenFile != "" {
		token, err = readTokenFile(config.TokenFile)
	} else {
		token, err = parseToken(config.Token)
	}
	return &tokenSource{file: config.TokenFile, token: token}, err
}

// current reads the file for every request, because timestamps are too coarse to detect every change. While the file is
// being replaced, it can be missing or empty, and the previous token stays in use.
func (s *tokenSource) current() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.file != "" {
		if token, err := readTokenFile(s.file); err == nil {
			s.token = token
		}
	}
	return s.token
}

func readTokenFile(path string) (string, error) {
	content, err := os.ReadFile(path)
	if err != nil {
		return "", newError(ErrInvalid, "cannot read the token file: %w; check Config.TokenFile or RAFTQ_TOKEN_FILE", err)
	}
	token, err := parseToken(decodeText(content))
	if err == nil && token == "" {
		return "", newError(ErrInvalid, "cannot use the token file %s: the file is empty; see `raftq token --help`", path)
	}
	return token, err
}

// decodeText decodes UTF-8, or UTF-16 with a byte order mark, which PowerShell writes. It removes the byte order mark.
func decodeText(content []byte) string {
	const byteOrderMark = '\uFEFF'
	for _, order := range []binary.ByteOrder{binary.LittleEndian, binary.BigEndian} {
		if len(content) < 2 || order.Uint16(content) != byteOrderMark {
			continue
		}

		var units []uint16
		for rest := content[2:]; len(rest) >= 2; rest = rest[2:] {
			units = append(units, order.Uint16(rest))
		}
		return string(utf16.Decode(units))
	}
	return strings.TrimPrefix(string(content), string(byteOrderMark))
}

func parseToken(text string) (string, error) {
	token := strings.TrimSpace(text)
	if strings.ContainsFunc(token, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return "", newError(ErrInvalid, "cannot use the token: expected one line of ASCII without spaces; copy the token again")
	}
	return token, nil
}

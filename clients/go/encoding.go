package raftq

import (
	"bytes"
	"encoding/json"
	"strings"
	"time"
	"unicode/utf8"
)

// The server's limits on a request body and on a text such as an error or a log line.
const (
	maxRequestBytes = 16 << 20
	maxTextBytes    = 4096
)

// encodeJSON doesn't escape HTML characters, which would make an HTML payload up to six times larger.
func encodeJSON(value any) ([]byte, error) {
	var buffer bytes.Buffer
	encoder := json.NewEncoder(&buffer)
	encoder.SetEscapeHTML(false)
	if err := encoder.Encode(value); err != nil {
		return nil, err
	}
	return bytes.TrimSuffix(buffer.Bytes(), []byte("\n")), nil
}

// decodeJSON stores a number in an interface value as a json.Number, because a float64 would round large integers.
// Absent data leaves target unchanged.
func decodeJSON(data []byte, target any) error {
	if len(data) == 0 {
		return nil
	}
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	return decoder.Decode(target)
}

// truncateText returns valid UTF-8 within the server's limit for texts.
func truncateText(text string) string { return truncateTo(text, maxTextBytes) }

func truncateTo(text string, maxBytes int) string {
	text = strings.ToValidUTF8(text, "\uFFFD")
	if len(text) <= maxBytes {
		return text
	}
	end := maxBytes
	for !utf8.RuneStart(text[end]) {
		end--
	}
	return strings.Clone(text[:end])
}

// toMillis rounds up, so that a short positive duration doesn't become zero, which means "not set".
func toMillis(duration time.Duration) int64 {
	millis := duration.Milliseconds()
	if duration%time.Millisecond > 0 {
		millis++
	}
	return millis
}

func fromMillis(millis int64) time.Duration { return time.Duration(millis) * time.Millisecond }

func fromTimestamp(millis int64) time.Time {
	if millis == 0 {
		return time.Time{}
	}
	return time.UnixMilli(millis)
}

package raftq

import (
	"encoding/json"
	"net/url"
	"strconv"
	"strings"
	"time"
)

const (
	defaultJobWaitMs = 30_000
	maxWaitMs        = 60_000
)

// requestedWait returns how long a node can hold a request, which must not count as a timeout. Parsing errors are ignored,
// because the node rejects an invalid value.
func requestedWait(path string, body []byte) time.Duration {
	route, rawQuery, _ := strings.Cut(path, "?")
	query, _ := url.ParseQuery(rawQuery)
	var fields struct {
		WaitMs int64 `json:"wait_ms"`
	}
	_ = json.Unmarshal(body, &fields)

	parameter, millis := "wait_ms", fields.WaitMs
	if strings.HasPrefix(route, "/v1/jobs/") && strings.HasSuffix(route, "/wait") {
		parameter, millis = "timeout_ms", defaultJobWaitMs
	}
	if query.Has(parameter) {
		millis, _ = strconv.ParseInt(query.Get(parameter), 10, 64)
	}
	return time.Duration(min(max(millis, 0), maxWaitMs)) * time.Millisecond
}

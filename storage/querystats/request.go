// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querystats

import (
	"encoding/binary"
	"math"
	"net/http"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
)

// Clients choose these texts, so their lengths in bytes are limited.
const (
	maxQueryBytes = 4096
	maxNameBytes  = 128
)

// Subject describes the work of a query, apart from its time range.
type Subject struct {
	// Kind is the HTTP path, the gRPC method or "rule".
	Kind string `json:"kind"`
	// Query is the expression or the selectors.
	Query     string `json:"query"`
	Rule      string `json:"rule,omitempty"`
	RuleGroup string `json:"rule_group,omitempty"`
}

// Caller describes the sender of a query. Only User and RemoteAddr are verified.
type Caller struct {
	User         string `json:"user,omitempty"`
	RemoteAddr   string `json:"remote_addr,omitempty"`
	ForwardedFor string `json:"forwarded_for,omitempty"`
	UserAgent    string `json:"user_agent,omitempty"`
	GrafanaUser  string `json:"grafana_user,omitempty"`
	Dashboard    string `json:"dashboard,omitempty"`
	Panel        string `json:"panel,omitempty"`
}

// Range is the time range of a query in milliseconds. A field is 0 if the query does not have it.
type Range struct {
	Start int64 `json:"start"`
	End   int64 `json:"end"`
	Step  int64 `json:"step"`
}

// seconds returns the length of the range, or 0 if it is open. Clients send extreme times for that.
func (r Range) seconds() int64 {
	if r.Start <= 0 || r.End < r.Start || r.End > math.MaxInt64/int64(time.Millisecond) {
		return 0
	}
	return (r.End - r.Start) / 1000
}

// Request describes one execution of a query.
type Request struct {
	Subject
	Range
	Caller Caller `json:"caller"`
}

// NewCaller returns the sender of r, who has authenticated as user.
func NewCaller(r *http.Request, user string) Caller {
	header := func(canonicalName string) string {
		values := r.Header[canonicalName]
		if len(values) == 0 {
			return ""
		}
		return clip(values[len(values)-1], maxNameBytes) // The nearest proxy adds the last value.
	}
	return Caller{
		User: clip(user, maxNameBytes), RemoteAddr: r.RemoteAddr,
		ForwardedFor: header("X-Forwarded-For"), UserAgent: header("User-Agent"),
		GrafanaUser: header("X-Grafana-User"), Dashboard: header("X-Dashboard-Uid"), Panel: header("X-Panel-Id"),
	}
}

// key identifies the executions that are ranked together. It is the same on all nodes.
func (r *Request) key() uint64 {
	parts := make([]byte, 0, 5*8)
	for _, text := range [...]string{r.Kind, r.Query, r.Rule, r.RuleGroup} {
		parts = binary.LittleEndian.AppendUint64(parts, xxhash.Sum64String(text))
	}
	return xxhash.Sum64(binary.LittleEndian.AppendUint64(parts, uint64(r.seconds())))
}

// clipped returns a copy of bounded size. It clones the query, which may be part of a large body.
func (s Subject) clipped() Subject {
	return Subject{
		Kind: clip(s.Kind, maxNameBytes), Query: strings.Clone(Shorten(s.Query)),
		Rule: clip(s.Rule, maxNameBytes), RuleGroup: clip(s.RuleGroup, maxNameBytes),
	}
}

func clip(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	return strings.ToValidUTF8(s[:limit], "") + "…"
}

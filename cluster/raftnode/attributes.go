// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package raftnode

import (
	"encoding/json"
	"log/slog"
	"sync"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/deucaliondb/deucalion/internal/logging"
)

// publishedValue is a node attribute or, if statusOnly is set, a status field.
type publishedValue struct {
	name       string
	value      func() any
	statusOnly bool
}

// attributeRegistry holds the attributes and status fields that this node publishes. Safe for
// concurrent use.
type attributeRegistry struct {
	mu     sync.Mutex
	values []publishedValue // Append-only, so a copy of the slice can be read without mu.
}

// PublishAttribute implements attribute.Publisher. The other nodes see the JSON encoding of value's
// result within a second. A nil result is not reported. The attribute is checked for changes once or
// twice a second, so value must be cheap and safe for concurrent use. A change of the result wakes all
// callers that wait on cluster.Roster.MembersChanged.
func (s *Reporter) PublishAttribute(name string, value func() any) {
	s.attributes.add(publishedValue{name: name, value: value})
}

// AttributesChanged publishes the attributes now, instead of at the next check. It does not block.
func (s *Reporter) AttributesChanged() { s.peers.NotifyChanged() }

// AddStatusField implements attribute.FieldPublisher. It adds a field to this node's entry in
// /api/v1/cluster. Unlike an attribute, the field is computed on request and is not polled by peers.
// A nil result is not reported.
func (s *Reporter) AddStatusField(name string, value func() any) {
	s.attributes.add(publishedValue{name: name, value: value, statusOnly: true})
}

func (r *attributeRegistry) add(v publishedValue) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.values = append(r.values, v)
}

// encode returns the current values by name, without those that encode as null.
func (r *attributeRegistry) encode(withStatusFields bool) map[string]json.RawMessage {
	r.mu.Lock()
	values := r.values
	r.mu.Unlock()
	out := make(map[string]json.RawMessage)
	for _, v := range values {
		if v.statusOnly && !withStatusFields {
			continue
		}
		if b, err := json.Marshal(v.value()); err == nil && string(b) != "null" {
			out[v.name] = b
		}
	}
	return out
}

// decodeFailureLog is the attribute.Observer that counts and logs undecodable attributes.
type decodeFailureLog struct {
	logger   *slog.Logger
	limiter  logging.Limiter
	failures *prometheus.CounterVec
}

func (l *decodeFailureLog) DecodeFailed(node, name string, err error) {
	l.failures.WithLabelValues(name).Inc()
	if l.limiter.Allow(node + "/" + name) {
		l.logger.Warn("Cannot decode a node attribute; check that the nodes run compatible versions",
			"peer", node, "attribute", name, "err", err)
	}
}

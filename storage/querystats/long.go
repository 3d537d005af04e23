// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querystats

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/cespare/xxhash/v2"
)

const (
	// MaxWholeBytes limits the length of the queries that Recorder.LongQueries returns.
	MaxWholeBytes = 256 << 10
	// generationBytes limits each of the two generations of longQueries.
	generationBytes = 4 << 20
)

// Shorten returns a query as the lists show it. A truncated query ends with its hash, because the
// queries of a dashboard can share a list of hosts that is longer than the rest.
func Shorten(query string) string {
	if len(query) <= maxQueryBytes {
		return query
	}
	return fmt.Sprintf("%s[%016x]", clip(query, maxQueryBytes), xxhash.Sum64String(query))
}

var truncatedEnd = regexp.MustCompile(`…(\[[0-9a-f]{16}\])?$`)

// IsTruncated reports whether text ends like a query that a list has truncated.
func IsTruncated(text string) bool {
	return len(text) >= maxQueryBytes && truncatedEnd.MatchString(text)
}

// longQueries keeps the whole text of the latest queries that the lists truncate, by its hash. When
// the newer generation is full, it replaces the older one.
type longQueries struct {
	mu           sync.Mutex
	newer, older map[uint64]string
	newerBytes   int
}

func (l *longQueries) add(query string) {
	if len(query) <= maxQueryBytes || len(query) > MaxWholeBytes {
		return
	}
	hash := xxhash.Sum64String(query)
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, ok := l.newer[hash]; ok {
		return
	}
	if l.newer == nil || l.newerBytes+len(query) > generationBytes {
		l.older = l.newer
		l.newer = map[uint64]string{}
		l.newerBytes = 0
	}
	l.newer[hash] = strings.Clone(query) // It may be part of a large body.
	l.newerBytes += len(query)
}

// LongQueries returns the whole text of the latest long queries, by the result of Shorten.
func (r *Recorder) LongQueries() map[string]string {
	l := &r.long
	l.mu.Lock()
	queries := slices.AppendSeq(slices.Collect(maps.Values(l.newer)), maps.Values(l.older))
	l.mu.Unlock()
	whole := map[string]string{}
	for _, query := range queries {
		whole[Shorten(query)] = query
	}
	return whole
}

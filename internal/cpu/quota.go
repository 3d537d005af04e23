// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package cpu

import (
	"fmt"
	"io/fs"
	"os"
	"strings"
	"sync"
	"time"

	"github.com/deucaliondb/deucalion/internal/memory"
)

const (
	// A QuotaMeter compares two readings that are between minReadingGap and maxReadingGap apart.
	minReadingGap = 900 * time.Millisecond
	maxReadingGap = 10 * time.Second
	// exhaustedPercent is the share of throttled periods from which a quota counts as exhausted.
	exhaustedPercent = 80
)

// QuotaMeter reports whether the kernel throttles this process. Every step of every goroutine then waits
// for the next period of the quota, so a commit takes seconds. The zero value is ready to use. Safe for
// concurrent use.
type QuotaMeter struct {
	root fs.FS // Nil for the real file system.

	mu        sync.Mutex // Protects the fields below.
	readAt    time.Time
	counts    map[string]periodCounts // By the directory of the cgroup.
	exhausted bool
}

type periodCounts struct{ all, throttled int64 }

// IsExhausted reports whether the process has used up its CPU quota in nearly all recent periods. It
// returns false without a quota, and until it has been called for a second.
func (m *QuotaMeter) IsExhausted() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	gap := time.Since(m.readAt)
	if gap < minReadingGap {
		return m.exhausted
	}
	before := m.counts
	m.readAt, m.counts, m.exhausted = time.Now(), m.read(), false
	for dir, now := range m.counts {
		old, known := before[dir]
		periods, throttled := now.all-old.all, now.throttled-old.throttled
		isRecent := known && gap <= maxReadingGap
		m.exhausted = m.exhausted || isRecent && periods > 0 && 100*throttled >= exhaustedPercent*periods
	}
	return m.exhausted
}

func (m *QuotaMeter) read() map[string]periodCounts {
	root := m.root
	if root == nil {
		root = os.DirFS("/")
	}
	all := map[string]periodCounts{}
	for g := range memory.OwnCgroup(root, "cpu") {
		var c periodCounts
		for line := range strings.Lines(g.Read("cpu.stat")) {
			_, _ = fmt.Sscanf(line, "nr_periods %d", &c.all) // Other lines do not match.
			_, _ = fmt.Sscanf(line, "nr_throttled %d", &c.throttled)
		}
		all[g.Dir] = c
	}
	return all
}

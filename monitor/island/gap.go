// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package island

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/prometheus/model/labels"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/internal/memory"
	"github.com/deucaliondb/deucalion/monitor/appender/writers"
	"github.com/deucaliondb/deucalion/storage/readbudget"
)

const (
	// gapMaxAge is how long a gap is reused, because it also depends on the outage record.
	gapMaxAge = 100 * time.Millisecond
	// lookback is how long a sample without a stale marker stays visible to queries by default.
	lookback = 5 * time.Minute
	// markerReach is how long after an island's newest sample readers look for the stale markers that
	// the cluster's scrapes imply. It allows for a report that lags.
	markerReach = lookback + 2*time.Second
)

var (
	errBehind = errors.New("it has not caught up with the cluster")
	errAbsent = errors.New("it is down or unreachable; start it, or remove it from the cluster if its data is lost")
)

// gap describes the samples of outages that are still in the local stores of former islands. Readers
// fetch them from there. Otherwise alerts would fire or resolve for lack of data.
type gap struct {
	outage             // The latest one.
	islands []unmerged // Empty if there is no gap.
	cache   *gapCache

	changed <-chan struct{} // See cluster.Roster.MembersChanged.
	expires time.Time       // Zero if all nodes are live, and none has a store.
}

// unmerged is a former island, and the closed range of the samples that it may have to merge.
type unmerged struct {
	peer
	mint, maxt int64
	// optional is set for a node that was only cut off, or has not returned. The fault of one node must
	// not fail a read or delay a rule, and the rules have never had its samples.
	optional bool
}

// gapCache keeps the series that have been read, because fetching them costs the former island
// several times as much as the rule costs the leader.
type gapCache struct {
	version string   // Changes with the unmerged samples, and with each delete.
	reads   sync.Map // Holds a cachedRead for each node, selector and range.
	bytes   atomic.Int64
}

type cachedRead struct {
	mint   int64
	series []*fetchedSeries
	bytes  int64
}

// add reports whether the cache has room for a read. Other readers may fill only half of it, so that
// dashboards cannot make the rules fetch their series again.
func (c *gapCache) add(key string, read cachedRead, byRule bool) bool {
	limit := memory.Limit() / gapMemoryDivisor
	if !byRule {
		limit /= 2
	}
	read.bytes += int64(len(key))
	if c.bytes.Add(read.bytes) > limit {
		c.bytes.Add(-read.bytes)
		return false
	}
	if old, replaced := c.reads.Swap(key, read); replaced {
		c.bytes.Add(-old.(cachedRead).bytes)
	}
	return true
}

func (g *gap) isCurrent() bool {
	select {
	case <-g.changed:
		return false
	default:
		return g.expires.IsZero() || time.Now().Before(g.expires)
	}
}

func (g *gap) overlaps(mint, maxt int64) bool {
	return slices.ContainsFunc(g.islands, func(p unmerged) bool { return p.mint <= maxt && mint <= p.maxt })
}

// currentGap returns the gap as this node knows it. It is cheap in a healthy cluster.
func (i *Island) currentGap() *gap {
	old := i.gap.Load()
	if old != nil && old.isCurrent() {
		return old
	}
	g := &gap{changed: i.opts.Cluster.Roster.MembersChanged()}
	defer i.gap.Store(g)
	members := i.opts.Cluster.Roster.Members()
	stores := peersWhere(members, func(s protocol.IslandStatus) bool { return s.Store })
	if len(stores) == 0 && len(members) == len(i.opts.Cluster.Roster.Servers()) {
		return g
	}
	r, _ := i.currentRecord() // The leader reports a record that cannot be decoded.
	g.outage, g.expires = r.latest(), time.Now().Add(gapMaxAge)
	for _, p := range stores {
		if u, found := p.unmerged(r); found {
			g.islands = append(g.islands, u)
		}
	}
	g.cache = nextCache(old, g.islands, i.opts.FSM.LastDelete())
	g.islands = append(g.islands, r.absent(members)...)
	return g
}

// nextCache returns the cache of old if it is still valid, and otherwise an empty one. old may be nil.
func nextCache(old *gap, islands []unmerged, lastDelete uint64) *gapCache {
	version := fmt.Sprint(lastDelete)
	for _, u := range islands {
		version = fmt.Sprintln(version, u.id, u.mint, u.maxt, u.Newest.UnixMilli(), u.Changed.UnixMilli())
	}
	if old != nil && old.cache != nil && old.cache.version == version {
		return old.cache
	}
	return &gapCache{version: version}
}

// unmerged returns the range of p that readers lack. While a node is cut off from a working cluster
// it has none, because the cluster's own failed scrapes show what is missing.
func (p peer) unmerged(r outageRecord) (_ unmerged, found bool) {
	u := unmerged{peer: p, mint: p.Oldest.UnixMilli(), maxt: math.MaxInt64}
	if p.HasRejoined() {
		u.maxt = p.Newest.Add(markerReach).UnixMilli()
	}
	if p.Oldest.IsZero() { // The store is empty, or its samples are on a disk that is not open yet.
		outage := r.latestOutages().timestamps()
		u.mint, u.maxt = outage.From, min(u.maxt, outage.To)
	}
	if !p.MergedFrom.IsZero() {
		u.maxt = p.MergedFrom.UnixMilli() - 1
	}
	// Exposed timestamps can lie long before the outage, so a recent one counts in any case.
	u.optional = !slices.ContainsFunc(r.Outages, func(o outage) bool {
		return u.mint < o.timestamps().To && (p.Newest.After(o.From) || o.recent() && !p.Newest.IsZero())
	})
	return u, !u.optional || p.HasRejoined() && !p.Oldest.IsZero()
}

// read returns the matching series of a former island in a closed range.
func (g *gap) read(ctx context.Context, i *Island, p unmerged, mint, maxt int64, matchers []*labels.Matcher) ([]*fetchedSeries, error) {
	key := fmt.Sprint(p.id, matchers, maxt-mint)
	mint, maxt = max(mint, p.mint), min(maxt, p.maxt)
	if mint > maxt || p.optional && isRule(ctx) {
		return nil, nil
	}
	if !p.Store {
		return nil, errAbsent
	}
	if !g.recent() && (p.IsIsland() || !p.Covers) { // It cannot tell which samples the cluster lacks.
		return nil, errBehind
	}
	if cached, ok := g.cache.reads.Load(key); ok && cached.(cachedRead).mint <= mint {
		return cached.(cachedRead).series, nil
	}
	maxt += min(maxStateAge.Milliseconds(), p.maxt-maxt) // Also for the next missed evaluations.
	if p.HasRejoined() && maxt >= p.Newest.UnixMilli() { // Only stale markers follow.
		maxt = p.maxt
	}
	series, bytes, err := i.readPeer(ctx, p.id, mint, maxt, matchers)
	if err != nil {
		return nil, err
	}
	reusable := maxt == p.maxt && p.HasRejoined() && !slices.ContainsFunc(series, isAlert)
	if reusable && g.cache.add(key, cachedRead{mint, series, bytes}, isRule(ctx)) {
		return series, nil
	}
	return series, readbudget.Reserve(ctx, bytes)
}

// isAlert reports whether s is a series of ALERTS. It ends where the cluster stores the alert's other
// state, which protocol.IslandStatus.Changed does not show.
func isAlert(s *fetchedSeries) bool {
	_, found := writers.OtherAlertState(s.Labels())
	return found
}

// failsRule reports whether a rule fails if it cannot read a former island, which leaves its alerts as
// they are. Later, only a rule that reads too much does, because alerting must not depend on one node.
func (g *gap) failsRule(err error) bool {
	_, tooLarge := errors.AsType[*http.MaxBytesError](err)
	return g.recent() || tooLarge || errors.Is(err, errSlowRead)
}

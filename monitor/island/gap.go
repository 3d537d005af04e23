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
	"github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/internal/query/admission"
	"github.com/deucaliondb/deucalion/internal/util/memory"
)

const (
	// gapMaxAge is how long a gap is reused, because it also depends on the outage record.
	gapMaxAge = 100 * time.Millisecond
	// lookback is how long a sample without a stale marker stays visible to queries by default.
	lookback = 5 * time.Minute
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

	changed <-chan struct{} // See cluster.Node.MembersChanged.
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

// gapCache keeps the series that have been read, because fetching them for every evaluation would
// triple the cost of a rule.
type gapCache struct {
	version string   // Changes with the unmerged ranges, and with each delete.
	reads   sync.Map // Holds a cachedRead for each node, selector and range.
	bytes   atomic.Int64
}

type cachedRead struct {
	mint   int64
	series []storage.Series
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
	g := &gap{changed: i.opts.Cluster.MembersChanged()}
	defer i.gap.Store(g)
	members := i.opts.Cluster.Members()
	stores := peersWhere(members, func(s nodeStatus) bool { return s.Store })
	if len(stores) == 0 && len(members) == len(i.opts.Cluster.Servers()) {
		return g
	}
	r, _ := i.currentRecord() // The leader reports a record that cannot be decoded.
	g.outage, g.expires = r.latest(), time.Now().Add(gapMaxAge)
	version := fmt.Sprint(i.opts.FSM.LastDelete())
	for _, p := range stores {
		if u, found := p.unmerged(r); found {
			g.islands, version = append(g.islands, u), fmt.Sprint(version, p.id, u.mint, u.maxt)
		}
	}
	g.islands = append(g.islands, r.absent(members)...)
	g.cache = &gapCache{version: version}
	if old != nil && old.cache != nil && old.cache.version == version {
		g.cache = old.cache
	}
	return g
}

// unmerged returns the range of p that readers lack. While a node is cut off from a working cluster
// it has none, because the cluster's own failed scrapes show what is missing.
func (p peer) unmerged(r outageRecord) (_ unmerged, found bool) {
	u := unmerged{peer: p, mint: p.Oldest.UnixMilli(), maxt: math.MaxInt64}
	if p.hasRejoined() {
		// Until the first window is merged, running scrapes add samples, and the cluster's scrapes add
		// stale markers. The end therefore follows the clock, which also renews the gapCache.
		sinceNewest := time.Since(p.Newest).Truncate(time.Second)
		u.maxt = p.Newest.Add(min(max(sinceNewest, 0), lookback) + 2*time.Second).UnixMilli() // The report may lag.
	}
	if p.Oldest.IsZero() { // The store is empty, or the node runs 0.6.0 or earlier and filters nothing.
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
	return u, !u.optional || p.hasRejoined() && !p.Oldest.IsZero()
}

// read returns the matching series of a former island in a closed range.
func (g *gap) read(ctx context.Context, i *Island, p unmerged, mint, maxt int64, matchers []*labels.Matcher) ([]storage.Series, error) {
	key := fmt.Sprint(p.id, matchers, maxt-mint)
	mint, maxt = max(mint, p.mint), min(maxt, p.maxt)
	if mint > maxt || p.optional && isRule(ctx) {
		return nil, nil
	}
	if !p.Store {
		return nil, errAbsent
	}
	if !g.recent() && (p.isIsland() || !p.Covers) { // It cannot tell which samples the cluster lacks.
		return nil, errBehind
	}
	if cached, ok := g.cache.reads.Load(key); ok && cached.(cachedRead).mint <= mint {
		return cached.(cachedRead).series, nil
	}
	maxt += min(maxStateAge.Milliseconds(), p.maxt-maxt) // Also for the next missed evaluations.
	series, bytes, err := i.readPeer(ctx, p.id, mint, maxt, matchers)
	if err != nil {
		return nil, err
	}
	reusable := maxt == p.maxt && p.hasRejoined()
	if reusable && g.cache.bytes.Add(bytes+int64(len(key))) <= memory.Limit()/gapMemoryDivisor {
		g.cache.reads.Store(key, cachedRead{mint, series})
		return series, nil
	}
	return series, admission.Reserve(ctx, bytes)
}

// failsRule reports whether a rule fails if it cannot read a former island, which leaves its alerts as
// they are. Later, only a rule that reads too much does, because alerting must not depend on one node.
func (g *gap) failsRule(err error) bool {
	_, tooLarge := errors.AsType[*http.MaxBytesError](err)
	return g.recent() || tooLarge || errors.Is(err, errSlowRead)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"net/http"
	"net/url"
	"os"
	"slices"
	"strings"
	"time"

	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/cluster/imports"
	apiclient "github.com/deucaliondb/deucalion/history/client"
)

// This file has the steps of TestRandomWalk that add and remove samples.

// someSeries returns between 1 and most of the first n series.
func (r *walk) someSeries(n, most int) []int {
	return r.random.Perm(n)[:1+r.random.IntN(most)]
}

// somePoint usually returns a stored sample, which may be hidden, and otherwise a place for one.
func (r *walk) somePoint() point {
	stored := slices.DeleteFunc(r.model.stored.sorted(), func(p point) bool { return p.series == clockSeries })
	if len(stored) > 0 && r.random.IntN(4) > 0 {
		return pick(r.random, stored...)
	}
	age := upTo(r.random, pick(r.random, 2*time.Hour, 8*day)).Truncate(walkInterval)
	return point{r.random.IntN(walkSeries), r.model.newest - age.Milliseconds()}
}

// rangeUpTo returns a closed time range of random length.
func (r *walk) rangeUpTo(end int64) (mint, maxt int64) {
	length := pick(r.random, 0, time.Hour, 3*time.Hour, 9*time.Hour, 30*time.Hour)
	return end - length.Milliseconds(), end
}

// generate returns samples of the series at an interval in a closed time range.
func (r *walk) generate(series []int, mint, maxt int64, interval time.Duration) points {
	generated := points{}
	for t := mint; t <= maxt; t += interval.Milliseconds() {
		for _, i := range series {
			p := point{i, t}
			generated[p] = r.model.valueFor(p)
		}
	}
	return generated
}

func (r *walk) write() bool {
	r.writeFor(pick(r.random, walkInterval, 2*time.Hour, 5*time.Hour, 12*time.Hour))
	return true
}

// writeFor skips some time, and writes the samples of that time.
func (r *walk) writeFor(d time.Duration) {
	r.killed.Wait()
	end := time.Now().Truncate(walkInterval).Add(d)
	series := append(r.someSeries(walkSeries, walkSeries), clockSeries)
	r.idleThrough(r.runningNodes()[0], end)
	r.announce("write %s of the series %v", d, series)
	r.model.newest = end.UnixMilli()
	for t := end.Add(walkInterval - d).UnixMilli(); t <= r.model.newest; t += walkInterval.Milliseconds() {
		r.send(r.generate(series, t, t, walkInterval))
	}
	time.Sleep(pick(r.random, time.Millisecond, awakeTime)) // The next step may overlap the background work.
}

// writeLate writes samples out of order. Some of them exist, and some have been deleted.
func (r *walk) writeLate() bool {
	series := r.someSeries(walkSeries, walkSeries)
	age := upTo(r.random, walkOutOfOrderWindow).Truncate(walkInterval / 2)
	r.announce("write the last %s of the series %v again", age, series)
	r.send(r.generate(series, r.model.newest-age.Milliseconds(), r.model.newest, pick(r.random, walkInterval/2, time.Hour)))
	return true
}

// writeFew adds a few samples that are up to a minute older than age, without skipping any time.
func (r *walk) writeFew(age time.Duration) {
	t := r.model.newest - 1 - (age + upTo(r.random, time.Minute)).Milliseconds()
	r.send(r.generate(r.someSeries(walkSeries, 2), t, t, walkInterval))
}

// scrape adds a sample to every series, just after the newest ones and without skipping any time.
// The given series get a stale marker, so the previous step must have been a scrape too.
func (r *walk) scrape(stale ...int) {
	r.scrapedAt = max(r.scrapedAt, r.model.newest) + 1
	samples := r.generate(indexes(walkSeries), r.scrapedAt, r.scrapedAt, walkInterval)
	for _, i := range stale {
		samples[point{i, r.scrapedAt}] = staleValue
	}
	r.send(samples)
}

func (r *walk) send(samples points) {
	r.forwarding.expect(samples, r.model.stored)
	r.call(func(ctx context.Context, p *process) error {
		b := p.fsm.NewBatch()
		defer b.Release()
		for _, at := range samples.sorted() {
			b.Series(walkLabels(at.series))
			b.Add(sampleAt(at, samples[at]))
		}
		out, err := b.Commit(ctx, p.cluster.Requests)
		if err == nil && len(out.Refused) > 0 {
			return fmt.Errorf("samples were rejected: %v", out.Refused)
		}
		return err
	})
	r.model.add(samples)
}

// importBlock imports floats. Where the cluster has a visible sample, the block has another value,
// which no query may return.
func (r *walk) importBlock() bool {
	series := r.someSeries(floatSeries, floatSeries)
	mint, maxt := r.rangeUpTo(r.somePoint().t)
	if r.bucket == nil && r.model.expired(point{clockSeries, maxt}) {
		return false // The cluster would reject the block.
	}
	r.announce("import the series %v from %s to %s", series, formatTime(mint), formatTime(maxt))
	samples := r.generate(series, mint, maxt, pick(r.random, walkInterval/2, walkInterval, time.Hour))
	rows := map[int][]sample{}
	for _, p := range samples.sorted() {
		v := samples[p]
		if r.model.isCertain(p) && !r.model.expired(p) {
			v = -v
		}
		rows[p.series] = append(rows[p.series], sample{p.t, sampleAt(p, v).V})
	}
	var list []promstorage.Series
	for i, row := range rows {
		list = append(list, promstorage.NewListSeries(walkLabels(i), chunkSamples(row)))
	}
	parent, err := os.MkdirTemp(r.dir, "import-")
	require.NoError(r, err)
	defer os.RemoveAll(parent)
	dir, err := tsdb.CreateBlock(list, parent, (2 * blockSpan).Milliseconds(), slog.New(slog.DiscardHandler))
	require.NoError(r, err)
	// An import fails unless every live node can fetch it from the node that has received it.
	r.callOn(pick(r.random, r.fullyConnectedNodes()...), func(ctx context.Context, p *process) error {
		_, err := apiclient.Import(ctx, p.endpoint(), []string{dir}, apiclient.ImportOptions{Dedup: imports.DedupNever, AcceptGaps: true}, func(int64) {})
		return err
	})
	r.model.add(samples)
	return true
}

func (r *walk) delete() bool {
	target := r.somePoint()
	series := r.someSeries(walkSeries, pick(r.random, 1, 2, walkSeries))
	series[0] = target.series
	selector := fmt.Sprintf(`m{i=~"%s"}`, strings.ReplaceAll(strings.Trim(fmt.Sprint(series), "[]"), " ", "|"))
	form := url.Values{"match[]": {selector}}
	mint, maxt := int64(math.MinInt64), int64(math.MaxInt64)
	when := "at all times"
	if r.random.IntN(6) > 0 {
		mint, maxt = r.rangeUpTo(target.t)
		form.Set("start", apiclient.Seconds(mint))
		form.Set("end", apiclient.Seconds(maxt))
		when = fmt.Sprintf("from %s to %s", formatTime(mint), formatTime(maxt))
	}
	isDeleted := func(p point) bool { return slices.Contains(series, p.series) && mint <= p.t && p.t <= maxt }
	removed := r.model.remove(isDeleted)
	r.forwarding.expectDelete(isDeleted)
	r.announce("delete %d samples of %s %s", removed, selector, when)
	r.post("delete_series", form)
	return true
}

func (r *walk) cleanTombstones() bool {
	if r.corruption != nil {
		return false // The call needs every live node to read its blocks.
	}
	r.announce("clean tombstones")
	r.post("clean_tombstones", nil)
	r.model.endUndoWindow()
	return true
}

// post makes an admin call that returns no data.
func (r *walk) post(name string, form url.Values) {
	// Such a call succeeds only once its node has heard from every live node.
	r.callOn(pick(r.random, r.fullyConnectedNodes()...), func(ctx context.Context, p *process) error {
		header := map[string]string{"Content-Type": "application/x-www-form-urlencoded"}
		resp, err := apiclient.Do(ctx, p.endpoint(), http.MethodPost, "api/v1/admin/tsdb/"+name, header, strings.NewReader(form.Encode()))
		if err != nil {
			return err
		}
		defer resp.Body.Close()
		if resp.StatusCode/100 != 2 {
			return apiclient.ResponseError(resp)
		}
		return nil
	})
}

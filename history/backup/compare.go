// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/url"
	"time"

	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"

	report "github.com/deucaliondb/deucalion/cluster/digest"
	"github.com/deucaliondb/deucalion/fsm/digest"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/expiry"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blocks"
)

// expiryMargin excludes the samples that may expire during the comparison.
const expiryMargin = 5 * time.Minute

// digestOf hashes the samples of the given block directories in a time range, in the same way as
// the nodes do.
func digestOf(ctx context.Context, dirs []string, x entry.TimeRange) (digest.Range, error) {
	var qs []promstorage.Querier
	for _, dir := range dirs {
		b, err := tsdb.OpenBlock(nil, dir, nil, nil)
		if err != nil {
			return digest.Range{}, err
		}
		defer b.Close() // Close waits for the querier, so it must run after q.Close.
		q, err := blocks.NewQuerier(b, x.Mint, x.Maxt)
		if err != nil {
			return digest.Range{}, err
		}
		defer q.Close()
		qs = append(qs, q)
	}
	return digest.Samples(ctx, promstorage.NewMergeQuerier(qs, nil, promstorage.ChainedSeriesMerge), x, digest.NewPacer(true))
}

// compare checks that every node has the samples of the imported blocks in dirs.
func (r *restorer) compare(ctx context.Context, dirs []string, parts []blockRange) error {
	// The newest block of a backup extends into the future, where the target cluster may already be
	// scraping. So the nodes must match exactly up to exactEnd, and may have more samples after it.
	start, exactEnd, end := parts[0].mint, int64(math.MinInt64), int64(math.MinInt64)
	for _, p := range parts {
		end = max(end, p.maxt)
		if !p.longTerm {
			p.maxt = min(p.maxt, r.plan.Backup.Time.UnixMilli())
		}
		exactEnd = max(exactEnd, p.maxt)
	}
	start = max(start, r.cutoff()+min(expiryMargin, r.plan.Retention/10).Milliseconds())
	var ranges []entry.TimeRange
	if start <= exactEnd {
		ranges = append(ranges, entry.TimeRange{Mint: start, Maxt: exactEnd})
	}
	if start = max(start, exactEnd+1); start <= end {
		ranges = append(ranges, entry.TimeRange{Mint: start, Maxt: end})
	}
	if len(ranges) == 0 {
		return fmt.Errorf("the samples up to %s are about to expire and could not be compared; raise --storage.tsdb.retention.time or, "+
			"if the source cluster had a retention policy, set the same --storage.retention.policy-file, and restore again",
			formatTime(end))
	}
	nodes, err := r.nodeDigests(ctx, ranges)
	if err != nil {
		return fmt.Errorf("the samples up to %s were imported, but could not be compared: %w", formatTime(end), err)
	}
	// All nodes hash at one log index, so they have the same cutoffs.
	if err := hideExpired(ctx, dirs, nodes[0].Result.Policy); err != nil {
		return fmt.Errorf("apply the retention policy of the target cluster to the source: %w", err)
	}
	var mismatches []error
	for i, x := range ranges {
		want, err := digestOf(ctx, dirs, x)
		if err != nil {
			return err
		}
		for _, n := range nodes {
			if got := n.Result.Ranges[i]; got != want && (x.Maxt <= exactEnd || got.Samples <= want.Samples) {
				mismatches = append(mismatches,
					fmt.Errorf("node %s has %d samples in %d series from %s to %s (hash %s), the source has %d in %d (hash %s)",
						n.ID, got.Samples, got.Series, formatTime(x.Mint), formatTime(x.Maxt), got.Hash, want.Samples, want.Series, want.Hash))
			}
		}
	}
	if len(mismatches) > 0 {
		return fmt.Errorf("the cluster differs from the source; either it already had other samples of that time, or its retention dropped some:\n%w",
			errors.Join(mismatches...))
	}
	return nil
}

// hideExpired adds tombstones to the staged blocks for the samples that have expired under p.
func hideExpired(ctx context.Context, dirs []string, p expiry.Policy) error {
	for i := 0; i < len(dirs) && len(p) > 0; i++ {
		if err := storage.DeleteFromBlock(ctx, dirs[i], storage.NewExpiry(p).Deletes()); err != nil {
			return err
		}
	}
	return nil
}

// nodeDigests returns the digests of all nodes. It fails if any node did not return one.
func (r *restorer) nodeDigests(ctx context.Context, ranges []entry.TimeRange) ([]report.Node, error) {
	form := url.Values{}
	for _, x := range ranges {
		form.Add("start", client.Seconds(x.Mint))
		form.Add("end", client.Seconds(x.Maxt))
	}
	got, err := client.PostForm[report.Report](ctx, r.To, "api/v1/admin/cluster/digest", form)
	if err != nil {
		return nil, err
	}
	if len(got.Nodes) == 0 {
		return nil, errors.New("no node returned a digest")
	}
	for _, n := range got.Nodes {
		reason := n.Missing
		if n.Result != nil {
			if reason = n.Result.Err; reason == "" && len(n.Result.Ranges) == len(ranges) {
				continue
			}
		}
		return nil, fmt.Errorf("node %s could not be checked (%s); make sure that it is running, then restore again",
			n.ID, cmp.Or(reason, "no digest"))
	}
	return got.Nodes, nil
}

func formatTime(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }

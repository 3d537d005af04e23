// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"

	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb"

	report "github.com/deucaliondb/deucalion/cluster/digest"
	"github.com/deucaliondb/deucalion/fsm/digest"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/lifecycle/expiry"
	"github.com/deucaliondb/deucalion/internal/query/blockread"
	"github.com/deucaliondb/deucalion/internal/query/rankmerge"
	"github.com/deucaliondb/deucalion/internal/util/plural"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/view"
)

// expiryMargin excludes the samples that may expire during the comparison.
const expiryMargin = 5 * time.Minute

// maxComparedBlocks limits the blocks that are open at once, each with at least two files, so that a
// restore works with the common limit of 1,024 open files.
const maxComparedBlocks = 256

// The wait for another digest. A consistency check times out after 15 minutes.
const (
	minDigestPause = 100 * time.Millisecond
	maxDigestPause = 30 * time.Second
	maxDigestWait  = 20 * time.Minute
)

var errExpiring = errors.New("they are about to expire")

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
		q, err := blockread.NewQuerier(b, x.Mint, x.Maxt)
		if err != nil {
			return digest.Range{}, err
		}
		defer q.Close()
		qs = append(qs, q)
	}
	return digest.Samples(ctx, rankmerge.Queriers(view.Overlay, qs...), x, digest.NewPacer(true))
}

// confirm compares a batch of imported blocks with the target, and records the differences. isLast
// reports that the batch has the newest samples of the restore.
func (t *restoreTarget) confirm(ctx context.Context, staged []stagedBlock, isLast bool) {
	newest := staged[len(staged)-1].maxt
	for some := range slices.Chunk(staged, maxComparedBlocks) {
		mint, maxt := some[0].mint, some[len(some)-1].maxt
		err := t.compare(ctx, some)
		// The oldest samples may expire during any restore. That is a failure only if all of them do.
		newerFollow := !isLast || maxt < newest
		if err == nil || newerFollow && errors.Is(err, errExpiring) {
			continue
		}
		t.report.unconfirmed = append(t.report.unconfirmed,
			fmt.Errorf("check the imported samples from %s to %s: %w", formatTime(mint), formatTime(maxt), err))
	}
}

// compare checks that the nodes serve the samples of the imported blocks, which are sorted by time.
func (t *restoreTarget) compare(ctx context.Context, staged []stagedBlock) error {
	if err := t.refresh(ctx); err != nil {
		return err
	}
	margin := min(expiryMargin, t.report.plan.Retention/10).Milliseconds()
	x := entry.TimeRange{Mint: max(staged[0].mint, t.cutoff()+margin), Maxt: staged[len(staged)-1].maxt}
	if x.Mint > x.Maxt {
		return fmt.Errorf("%w; %s", errExpiring, t.report.plan.Remedy())
	}
	nodes, err := t.nodeDigests(ctx, []entry.TimeRange{x})
	if err != nil {
		return err
	}
	first := nodes[0].Result
	for _, n := range nodes[1:] {
		if a, b := first.Ranges[0], n.Result.Ranges[0]; a != b {
			return fmt.Errorf("node %s has %d samples (hash %s), but node %s has %d (hash %s); run \"deucalion digest\"",
				nodes[0].ID, a.Samples, a.Hash, n.ID, b.Samples, b.Hash)
		}
	}
	// All nodes hash at one log index, so they have the same cutoffs.
	if err := hideExpired(ctx, dirsOf(staged), first.Policy); err != nil {
		return fmt.Errorf("apply the retention policy of the target cluster to the source: %w", err)
	}
	if want, err := digestOf(ctx, dirsOf(staged), x); err != nil || want == first.Ranges[0] {
		return err
	}
	// The hash also differs if the cluster has additional samples, or keeps some in its bucket.
	var d difference
	for _, b := range staged {
		b.mint = max(b.mint, x.Mint)
		if err := t.diff(ctx, b, &d); err != nil {
			return err
		}
	}
	if d.changed > 0 {
		err = fmt.Errorf("the cluster already had other values for %s, and keeps them; to replace them, delete them and restore again", plural.Count(int64(d.changed), "sample"))
	}
	if d.missing > 0 {
		err = errors.Join(err, fmt.Errorf("the cluster lacks %s; check its retention", plural.Count(int64(d.missing), "sample")))
	}
	if err != nil {
		return fmt.Errorf("the cluster differs from the source, first in %s: %w", d.example, err)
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

// nodeDigests returns the digests of the nodes that respond, which must be at least half of them. The
// others get the same blocks through the log, and verify their checksums.
func (t *restoreTarget) nodeDigests(ctx context.Context, ranges []entry.TimeRange) ([]report.Node, error) {
	form := url.Values{}
	for _, x := range ranges {
		form.Add("start", client.Seconds(x.Mint))
		form.Add("end", client.Seconds(x.Maxt))
	}
	got, err := t.requestDigests(ctx, form)
	if err != nil {
		return nil, err
	}
	if len(got.Nodes) == 0 {
		return nil, errors.New("no node returned a digest")
	}
	var checked, absent []report.Node
	for _, n := range got.Nodes {
		switch {
		case n.Result == nil:
			absent = append(absent, n)
		case n.Result.Busy:
			return nil, errUnchecked(n.ID, n.Result.Err, "restore again after that one has ended")
		case n.Result.Err != "" || len(n.Result.Ranges) != len(ranges):
			return nil, errUnchecked(n.ID, n.Result.Err, "see its log, then restore again")
		default:
			checked = append(checked, n)
		}
	}
	if len(checked) < len(absent) {
		return nil, errUnchecked(absent[0].ID, absent[0].Missing, "make sure that it is running, then restore again")
	}
	for _, n := range absent {
		if !slices.Contains(t.absent, n.ID) {
			t.absent = append(t.absent, n.ID)
			t.logger.Warn("A node could not be checked; it receives the samples when it returns", "node", n.ID, "reason", n.Missing)
		}
	}
	return checked, nil
}

// requestDigests asks again while a node is busy with another digest, such as the hourly consistency
// check, because each node computes one at a time.
func (t *restoreTarget) requestDigests(ctx context.Context, form url.Values) (got *report.Report, err error) {
	isBusy := func(n report.Node) bool { return n.Result != nil && n.Result.Busy }
	deadline := time.Now().Add(maxDigestWait)
	for pause := minDigestPause; ; pause = min(2*pause, maxDigestPause) {
		err = t.node.Do(ctx, func() (err error) {
			got, err = client.PostForm[report.Report](ctx, t.node.url, "api/v1/admin/cluster/digest", form)
			return err
		})
		if err != nil || !slices.ContainsFunc(got.Nodes, isBusy) || time.Now().After(deadline) {
			return got, err
		}
		t.logger.Info("Waiting for a running consistency check before checking the imported samples")
		select {
		case <-time.After(pause):
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

func errUnchecked(node, reason, advice string) error {
	return fmt.Errorf("node %s could not be checked (%s); %s", node, cmp.Or(reason, "no digest"), advice)
}

func formatTime(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }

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

	"github.com/cenkalti/backoff/v7"
	"github.com/dustin/go-humanize/english"
	promstorage "github.com/prometheus/prometheus/storage"

	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/internal/timeutil"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/blockfile"
	"github.com/deucaliondb/deucalion/storage/expiry"
	"github.com/deucaliondb/deucalion/storage/querier"
	"github.com/deucaliondb/deucalion/storage/seriesutil"
)

// expiryMargin excludes the samples that may expire during the comparison.
const expiryMargin = 5 * time.Minute

// maxComparedBlocks is the number of time ranges that the nodes of every release hash in one request.
const maxComparedBlocks = entry.MaxDigestRanges

// The pauses while a node is busy with another digest.
const (
	minDigestPause = 100 * time.Millisecond
	maxDigestPause = 30 * time.Second
)

var (
	errExpiring = errors.New("they are about to expire")
	errDiffers  = errors.New("the cluster differs from the source")
)

// digestOf hashes the samples of the given block directories in a time range, in the same way as
// the nodes do.
func digestOf(ctx context.Context, dirs []string, x entry.TimeRange) (fsm.DigestRange, error) {
	var qs []promstorage.Querier
	for _, dir := range dirs {
		q, err := blockfile.OpenQuerier(dir, x.Mint, x.Maxt)
		if err != nil {
			return fsm.DigestRange{}, err
		}
		defer q.Close()
		qs = append(qs, q)
	}
	return fsm.DigestSamples(ctx, seriesutil.MergeQueriers(querier.Overlay, qs...), x, fsm.NewPacer(true))
}

// confirm compares imported blocks with the target, and records the differences. newerFollow reports
// that the restore has newer samples. An error means that the comparison has no result.
func (t *restoreTarget) confirm(ctx context.Context, staged []*stagedBlock, newerFollow bool) error {
	err := t.compare(ctx, staged)
	switch {
	case err == nil:
	// The oldest samples may expire during any restore. That is a failure only if all of them do.
	case errors.Is(err, errExpiring) && newerFollow:
	case errors.Is(err, errExpiring), errors.Is(err, errDiffers):
		t.report.unconfirmed = append(t.report.unconfirmed, fmt.Errorf("check the imported samples from %s to %s: %w",
			timeutil.FormatMillis(staged[0].mint), timeutil.FormatMillis(staged[len(staged)-1].maxt), err))
	default:
		return fmt.Errorf("check the imported samples: %w", err)
	}
	return nil
}

// compare checks that the target serves the samples of the imported blocks, which are sorted by time.
// It sets the proofs of those that it does.
func (t *restoreTarget) compare(ctx context.Context, staged []*stagedBlock) error {
	if err := t.refresh(ctx); err != nil {
		return err
	}
	from := t.comparedFrom()
	staged = slices.DeleteFunc(slices.Clone(staged), func(b *stagedBlock) bool { return b.maxt < from })
	if len(staged) == 0 {
		return fmt.Errorf("%w; %s", errExpiring, t.report.plan.Remedy())
	}
	var ranges []entry.TimeRange
	for _, b := range staged {
		ranges = append(ranges, entry.TimeRange{Mint: max(b.mint, from), Maxt: b.maxt})
	}
	got, err := t.agreedDigests(ctx, ranges)
	if err != nil {
		return err
	}
	var d difference
	for i, b := range staged {
		// All nodes hash at one log index, so they have the same cutoffs.
		equal, err := b.hasDigest(ctx, got.Ranges[i], got.Policy)
		if err == nil && !equal {
			// The hash also differs if the cluster has additional samples, or keeps some in its bucket.
			err = t.diff(ctx, b, from, &d)
		}
		if err != nil {
			return err
		}
		isOnNodes := b.proofs != nil && !t.hasBucket()
		if equal || isOnNodes { // The nodes' digest is cheaper to check again than an export.
			b.proofs = []proof{{DigestRange: got.Ranges[i]}}
		}
	}
	if d.changed > 0 {
		t.report.addConflict(staged, fmt.Sprintf("the cluster already had other values for %s, and keeps them, first in %s",
			english.Plural(int(d.changed), "sample", ""), d.example))
	}
	if d.missing > 0 {
		return fmt.Errorf("%w, first in %s: the cluster lacks %s; check its retention", errDiffers, d.example, english.Plural(int(d.missing), "sample", ""))
	}
	return nil
}

// hasDigest reports whether the samples of b that the policy retains have the given digest. It decodes
// the block only if its first digest does not settle that.
func (b *stagedBlock) hasDigest(ctx context.Context, got fsm.DigestRange, policy expiry.Policy) (bool, error) {
	var known fsm.DigestRange
	if len(b.parts) == 1 {
		known = b.parts[0].digest
	}
	hasExpired := policy.HighestCutoff() > got.Mint
	isComparable := known.Hash != "" && known.TimeRange == got.TimeRange && !hasExpired
	if known == got || isComparable {
		return known == got, nil
	}
	if hasExpired {
		if err := storage.DeleteFromBlock(ctx, b.dir, storage.NewExpiry(policy).Deletes()); err != nil {
			return false, fmt.Errorf("apply the retention policy of the target cluster to the source: %w", err)
		}
	}
	want, err := digestOf(ctx, []string{b.dir}, got.TimeRange)
	return want == got, err
}

// agreedDigests returns the digests of the ranges, and fails if the nodes differ.
func (t *restoreTarget) agreedDigests(ctx context.Context, ranges []entry.TimeRange) (*fsm.DigestResult, error) {
	nodes, err := t.nodeDigests(ctx, ranges)
	if err != nil {
		return nil, err
	}
	first := nodes[0]
	for _, n := range nodes[1:] {
		for i, a := range first.Result.Ranges {
			b := n.Result.Ranges[i]
			if a != b {
				return nil, fmt.Errorf("from %s, node %s has %d samples (hash %s), but node %s has %d (hash %s); run \"deucalion digest\"",
					timeutil.FormatMillis(a.Mint), first.ID, a.Samples, a.Hash, n.ID, b.Samples, b.Hash)
			}
		}
	}
	return first.Result, nil
}

// nodeDigests returns the digests of the nodes that respond, which must be at least half of them. The
// others get the same blocks through the log, and verify their checksums.
func (t *restoreTarget) nodeDigests(ctx context.Context, ranges []entry.TimeRange) ([]protocol.DigestNode, error) {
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
	var checked, absent []protocol.DigestNode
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

// requestDigests asks again while a node is busy with another digest, because each node computes one
// at a time. That wait is a stall, although each request is answered.
func (t *restoreTarget) requestDigests(ctx context.Context, form url.Values) (got *protocol.DigestReport, err error) {
	isBusy := func(n protocol.DigestNode) bool { return n.Result != nil && n.Result.Busy }
	deadline := time.Now().Add(stallLimit)
	err = progress.RetryLoop(ctx, progress.Doubling(minDigestPause, maxDigestPause), func() error {
		err := t.node.Do(ctx, func() (err error) {
			got, err = client.PostForm[protocol.DigestReport](ctx, t.node.api, "api/v1/admin/cluster/digest", form)
			return err
		})
		if err != nil || !slices.ContainsFunc(got.Nodes, isBusy) || time.Now().After(deadline) {
			return backoff.Permanent(err)
		}
		return errors.New("a node is busy")
	}, func(error, time.Duration) {
		t.logger.Info("Waiting for a running consistency check before checking the imported samples")
	})
	return got, err
}

func errUnchecked(node, reason, advice string) error {
	return fmt.Errorf("node %s could not be checked (%s); %s", node, cmp.Or(reason, "no digest"), advice)
}

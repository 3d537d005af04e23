// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"time"

	"github.com/deucaliondb/deucalion/history/catalog"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/history/ship"
	"github.com/deucaliondb/deucalion/storage"
)

// belongsOnNodes reports whether a block range is imported even if the target serves it from its
// bucket, so that recent samples stay available during an outage of the bucket. Under a size limit,
// only the samples that the source's nodes held can be expected to fit.
func (r *restorer) belongsOnNodes(p blockRange) bool {
	return p.maxt >= r.localCutoff() && (!p.longTerm || !r.result.SizeLimit)
}

// queriesBlock reports whether the target cluster queries the block x of long-term storage, and
// hides no more of it than the restore would. Blocks are immutable, so this needs no comparison.
func (r *restorer) queriesBlock(x catalog.Block) bool {
	i := slices.IndexFunc(r.served, func(b catalog.Block) bool { return b.ULID == x.ULID })
	bucketRemoved := r.target.Retention != nil && !r.hasBucket() // The catalog outlives the bucket.
	if i < 0 || bucketRemoved || !r.served[i].Readable() || r.served[i].Replica != x.Replica {
		return false
	}
	if r.served[i].MinTime > x.MinTime || r.served[i].MaxTime < x.MaxTime {
		return false
	}
	target := catalog.Catalog{Masks: r.target.LongTerm.Deletes, InheritedMasks: r.target.LongTerm.Inherited}
	applied := r.deletes(x)
	for _, d := range append(target.Pending(r.served[i]), target.Inherited(r.served[i])...) {
		if !slices.ContainsFunc(applied, func(a storage.Deletion) bool {
			return a.Mint == d.Mint && a.Maxt == d.Maxt && fmt.Sprint(a.Selectors) == fmt.Sprint(d.Selectors)
		}) {
			return false
		}
	}
	return true
}

// leaveToTarget reports whether the block x needs no import, because the target cluster queries it
// and has just read it. A corrupt copy is recorded as a failure. An import would not help, because
// queries would still read that copy.
func (r *restorer) leaveToTarget(ctx context.Context, x catalog.Block) bool {
	if !r.queriesBlock(x) || r.verifyErr != nil {
		return false
	}
	v, err := r.verifyInTarget(ctx, x)
	switch {
	case err != nil:
		r.Logger.Warn("The target cluster cannot verify a block in its bucket; reading the source instead", "block", x.ULID, "err", err)
		// Status 400 means that the block is gone. Other failures would delay every further block.
		var status *client.StatusError
		if !errors.As(err, &status) || status.Code != http.StatusBadRequest {
			r.verifyErr = err
		}
	case v.Fault != "":
		r.skipped = append(r.skipped, fmt.Errorf("block %s (%s to %s) in the bucket of the target cluster: %s; "+
			`replace its objects and run "deucalion bucket verify", or move it out and run "deucalion bucket forget"`,
			x.ULID, formatTime(x.MinTime), formatTime(x.MaxTime), v.Fault))
	default:
		r.plan.Served++
		r.Logger.Info("Verified a block in the bucket of the target cluster", "block", x.ULID, "verified", r.plan.Served, "in_bucket", len(r.served))
	}
	return err == nil
}

// verifyInTarget has the target cluster compare one of r.served with its checksums.
func (r *restorer) verifyInTarget(ctx context.Context, x catalog.Block) (v *ship.VerifyResult, err error) {
	const minTimeout, minBytesPerSecond = 5 * time.Minute, 1 << 20
	i := slices.IndexFunc(r.served, func(b catalog.Block) bool { return b.ULID == x.ULID })
	transfer := time.Duration(r.served[i].Bytes()/minBytesPerSecond) * time.Second
	ctx, cancel := context.WithTimeout(ctx, minTimeout+transfer)
	defer cancel()
	err = r.node.Do(ctx, func() error {
		v, err = client.PostForm[ship.VerifyResult](ctx, r.To, "api/v1/admin/bucket/verify", url.Values{"block": {x.ULID.String()}})
		return err
	})
	return v, err
}

// withoutServed removes the blocks whose samples the target cluster already serves, because an
// import would upload them to its bucket a second time.
func (r *restorer) withoutServed(ctx context.Context, staged []stagedBlock) []stagedBlock {
	var err error
	return slices.DeleteFunc(staged, func(b stagedBlock) bool {
		local := slices.ContainsFunc(b.parts, r.belongsOnNodes)
		if r.result.SizeLimit { // One block of the backup must not pull days of history onto the nodes.
			local = !slices.ContainsFunc(b.parts, func(p blockRange) bool { return !r.belongsOnNodes(p) })
		}
		if local || !r.hasBucket() || err != nil {
			return false
		}
		var d difference
		if err = r.diff(ctx, b, &d); err != nil {
			r.Logger.Warn("Cannot tell which samples the target cluster already serves; importing the blocks", "err", err)
		}
		if err != nil || d != (difference{}) {
			return false
		}
		r.result.Identical += len(b.parts)
		return true
	})
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package backup

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/deucaliondb/deucalion/fsm"
	"github.com/deucaliondb/deucalion/fsm/entry"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/fileutil"
)

// proof is a digest that the target has only if it serves all samples of the source in that range.
// Digests are never trusted without asking the target, because it may have lost samples since.
type proof struct {
	fsm.DigestRange
	// Exported reports that the digest is that of an export, because the range may be in the target's
	// bucket, which the digests of the nodes do not cover.
	Exported bool `json:"exported,omitempty"`
}

// restoreUnit is a set of overlapping block ranges, which are merged before they are imported.
type restoreUnit struct {
	parts      []blockRange
	mint, maxt int64  // Both inclusive.
	key        string // Identifies the samples that the target must get.
}

// resumer finds the units that the target already has, without downloading them.
//
// The manifest has the digest of each of its blocks, so that works on any machine. The digests of
// all other units are only known once they have been restored, and are kept in a journal.
type resumer struct {
	source  *restoreSource
	target  *restoreTarget
	journal *fileutil.Journal[[]proof]
	tempDir string
}

// unitsOf groups block ranges that are sorted by time.
func (r *resumer) unitsOf(parts []blockRange) (units []restoreUnit) {
	for _, group := range Overlapping(parts, blockRange.bounds) {
		u := restoreUnit{parts: group, mint: group[0].mint, maxt: group[0].maxt}
		var text []byte
		for _, p := range group {
			u.maxt = max(u.maxt, p.maxt)
			text = fmt.Appendln(text, p.block.ULID, p.mint, p.maxt, p.rank())
			text = fmt.Appendln(text, p.entry.Replica, r.source.deletesIn(p))
		}
		for _, rule := range r.target.policy() {
			text = fmt.Appendln(text, rule.Selector(), min(max(rule.Cutoff, u.mint), u.maxt+1))
		}
		sum := sha256.Sum256(text)
		u.key = fmt.Sprintf("%x", sum[:16])
		units = append(units, u)
	}
	return units
}

// proofsOf returns the digests that would prove that the target has a unit, if they are known.
func (r *resumer) proofsOf(u restoreUnit) (_ []proof, known bool) {
	if u.mint < r.target.comparedFrom() { // The expired samples must be counted.
		return nil, false
	}
	proofs, known := r.journal.Get(u.key)
	if !known && len(u.parts) == 1 {
		d := r.source.recordedDigest(u.parts[0])
		proofs, known = []proof{{DigestRange: d}}, d.Hash != ""
	}
	proofs = slices.Clone(proofs)
	for i, p := range proofs {
		proofs[i].Exported = p.Exported || r.target.mayBeInBucket(p.Mint)
	}
	return proofs, known
}

// hasUncountedDeletes reports whether an earlier run has restored a unit, and may have left out samples
// of the backup because of later deletes.
func (r *resumer) hasUncountedDeletes(u restoreUnit) bool {
	_, isRecorded := r.journal.Get(u.key)
	hasDeletes := func(p blockRange) bool { return !p.longTerm && len(r.source.deletesIn(p)) > 0 }
	return isRecorded && slices.ContainsFunc(u.parts, hasDeletes)
}

// findRestored returns the proofs of the units that the target already has, by their keys.
func (r *resumer) findRestored(ctx context.Context, units []restoreUnit) (map[string][]proof, error) {
	restored := map[string][]proof{}
	var onNodes []entry.TimeRange
	for _, u := range units {
		proofs, known := r.proofsOf(u)
		if !known {
			continue
		}
		restored[u.key] = proofs
		for _, p := range proofs {
			if !p.Exported {
				onNodes = append(onNodes, p.TimeRange)
			}
		}
	}
	served := map[fsm.DigestRange]bool{}
	for some := range slices.Chunk(onNodes, maxComparedBlocks) {
		got, err := r.target.agreedDigests(ctx, some)
		if err != nil {
			return nil, err
		}
		for _, d := range got.Ranges {
			served[d] = true
		}
	}
	for key, proofs := range restored {
		for _, p := range proofs {
			holds := served[p.DigestRange]
			if p.Exported {
				d, err := r.exportedDigest(ctx, p.TimeRange)
				if err != nil {
					return nil, err
				}
				holds = d == p.DigestRange
			}
			if !holds {
				delete(restored, key)
				break
			}
		}
	}
	return restored, nil
}

func (r *resumer) exportedDigest(ctx context.Context, x entry.TimeRange) (_ fsm.DigestRange, err error) {
	work, err := fileutil.NewWorkDir(r.tempDir)
	if err != nil {
		return fsm.DigestRange{}, err
	}
	defer func() { err = errors.Join(err, work.Remove()) }()
	_, d, err := r.target.export(ctx, client.Partition{Start: x.Mint, End: x.Maxt + 1}, filepath.Join(work.Path, "block"))
	return d, err
}

// record adds the units to the journal whose staged blocks all have proofs.
func (r *resumer) record(units []restoreUnit, staged []*stagedBlock) {
	finished := map[string][]proof{}
	for _, u := range units {
		var proofs []proof
		isProven := u.mint >= r.target.comparedFrom()
		for _, b := range staged {
			if u.mint <= b.mint && b.mint <= u.maxt {
				proofs = append(proofs, b.proofs...)
				isProven = isProven && len(b.proofs) > 0 && b.proofs[0].Mint == b.mint
			}
		}
		if isProven {
			finished[u.key] = proofs
		}
	}
	r.journal.Add(finished)
}

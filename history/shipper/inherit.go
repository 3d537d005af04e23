// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shipper

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/fsm/kv"
	"github.com/deucaliondb/deucalion/history/bucket"
)

// loadInherited returns the deletes of the clusters that this one replaces, under its current labels
// and under the former ones whose blocks it still queries.
func (l *leader) loadInherited(ctx context.Context, c bucket.Catalog, id identity) (masks []bucket.Mask, err error) {
	scopes := []bucket.Scope{id.scope}
	for _, former := range id.history.Former {
		if id.keepsQuerying(former) && !slices.Contains(scopes, former.Scope) {
			scopes = append(scopes, former.Scope)
		}
	}
	for _, scope := range scopes {
		records, err := readEarlierRecords(ctx, l.store, c, scope, func(err error) {
			l.metrics.failures.Inc()
			l.opts.Logger.Error("Ignoring the owner record of an earlier cluster; samples that it deleted may be visible again", "err", err)
		})
		if err != nil {
			return nil, err
		}
		masks = append(masks, inheritedMasks(records, c.Created)...)
	}
	// Adopted blocks stay in service when the labels change, so keep the deletes that were confirmed
	// with them. Deletes that came from a backup are in no record.
	for _, m := range c.InheritedMasks {
		confirmed := slices.Contains(c.Review.Confirmed, m.Record) && !strings.HasPrefix(m.Record, recordPrefix(id.scope))
		stillQueried := slices.Contains(scopes[1:], m.Scope)
		if (confirmed || stillQueried) && !hasMask(masks, m) {
			masks = append(masks, m)
		}
	}
	return masks, nil
}

// hasMask reports whether the inherited delete m is among masks.
func hasMask(masks []bucket.Mask, m bucket.Mask) bool {
	return slices.ContainsFunc(masks, func(x bucket.Mask) bool { return x.Record == m.Record && x.Index == m.Index })
}

// readEarlierRecords returns the owner records of other clusters with the same labels, by name. It
// calls invalid for each record that it cannot decode.
func readEarlierRecords(
	ctx context.Context, store objstore.BucketReader, c bucket.Catalog, scope bucket.Scope, invalid func(error),
) (map[string]ownerRecord, error) {
	var names []string
	err := store.Iter(ctx, recordDir, func(name string) error {
		if strings.HasPrefix(name, recordPrefix(scope)) && strings.HasSuffix(name, ".json") && name != recordName(c, scope) {
			names = append(names, name)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	records := map[string]ownerRecord{}
	for _, name := range names {
		switch record, err := readRecord(ctx, store, name); {
		case errors.Is(err, errBadRecord):
			invalid(err)
		case err != nil:
			return nil, err
		default:
			records[name] = record
		}
	}
	return records, nil
}

// inheritedMasks returns the deletes in the records that were made before the time created. It
// omits the deletes that an operator has discarded, and those of a trial cluster. A cluster counts
// as a trial if another cluster already existed at the time of the delete and outlived it.
func inheritedMasks(records map[string]ownerRecord, created int64) (masks []bucket.Mask) {
	all := slices.Collect(maps.Values(records))
	for _, name := range slices.Sorted(maps.Keys(records)) {
		for _, m := range records[name].Deletes {
			rejects := func(other ownerRecord) bool {
				return slices.Contains(other.Discarded, name) ||
					other.Created < m.Time && other.Origin.Time > records[name].Origin.Time
			}
			if m.Record = name; m.Time < created && !slices.ContainsFunc(all, rejects) {
				masks = append(masks, m)
			}
		}
	}
	return masks
}

// InheritDeletes makes the cluster inherit the deletes in a backup of the cluster source, as if the
// owner records had them. A record is written after the delete, so it lacks those made just before the
// source was lost, or during an outage of the bucket. It returns the number of new deletes.
func (a *Admin) InheritDeletes(ctx context.Context, source string, deletes []bucket.Mask) (int, error) {
	// The first listing replaces the inherited deletes.
	scope := bucket.ScopeOf(a.opts.Labels())
	err := a.await(ctx, "the leader has not listed the bucket yet; a majority of the nodes needs access to it",
		func(c bucket.Catalog) bool { return c.Listed && c.InheritedFor == scope })
	if err != nil {
		return 0, err
	}
	c, store, err := a.open(ctx)
	if err != nil {
		return 0, err
	}
	records, err := readEarlierRecords(ctx, store, c, scope, func(error) {}) // The leader has reported them.
	if err != nil {
		return 0, err
	}
	missing := missingMasks(c, records, source, deletes)
	if len(missing) == 0 {
		return 0, nil
	}
	var changes kv.Changes
	bucket.SetInheritedMasks(&changes, slices.Concat(c.InheritedMasks, missing))
	if err := put(ctx, a.opts.Cluster.Requests, kv.Unfenced, changes); err != nil {
		return 0, err
	}
	a.opts.Logger.Info("Inherited deletes from a backup, because the owner record of its cluster lacks them",
		"source_cluster", source, "deletes", len(missing))
	return len(missing), nil
}

// missingMasks returns those deletes of a backup that c should inherit but lacks. It modifies records.
func missingMasks(c bucket.Catalog, records map[string]ownerRecord, source string, deletes []bucket.Mask) []bucket.Mask {
	for name, record := range records {
		record.Deletes = nil
		for _, m := range deletes {
			ofSource := m.Record == "" && sameCluster(record.Origin.Cluster, source)
			// A delete has no scope until the leader has processed it.
			sameLabels := m.Scope == 0 || m.Scope == c.InheritedFor
			if sameLabels && (ofSource || m.Record == name) {
				m.Scope = c.InheritedFor
				record.Deletes = append(record.Deletes, m)
			}
		}
		records[name] = record
	}
	return slices.DeleteFunc(inheritedMasks(records, c.Created), func(m bucket.Mask) bool {
		known := slices.ContainsFunc(c.InheritedMasks, func(x bucket.Mask) bool {
			return x.Record == m.Record && (x.Index == m.Index || x.Covers(m))
		})
		return known || slices.Contains(c.Review.Discarded, m.Record)
	})
}

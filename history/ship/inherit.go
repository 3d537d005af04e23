// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ship

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	"github.com/deucaliondb/deucalion/history/catalog"
)

// loadInherited returns the deletes of the clusters that this one replaces.
func (l *leader) loadInherited(ctx context.Context, c catalog.Catalog) ([]catalog.Mask, error) {
	var names []string
	err := l.store.Iter(ctx, recordDir, func(name string) error {
		if strings.HasPrefix(name, recordPrefix(l.scope)) && strings.HasSuffix(name, ".json") && name != recordName(c, l.scope) {
			names = append(names, name)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	records := map[string]ownerRecord{}
	for _, name := range names {
		switch record, err := readRecord(ctx, l.store, name); {
		case errors.Is(err, errBadRecord):
			l.metrics.failures.Inc()
			l.opts.Logger.Error("Ignoring the owner record of an earlier cluster; samples that it deleted may be visible again", "err", err)
		case err != nil:
			return nil, err
		default:
			records[name] = record
		}
	}
	return inheritedMasks(records, c.Created), nil
}

// inheritedMasks returns the deletes in the records that were made before the time created. It
// omits the deletes that an operator has discarded, and those of a trial cluster. A cluster counts
// as a trial if another cluster already existed at the time of the delete and outlived it.
func inheritedMasks(records map[string]ownerRecord, created int64) (masks []catalog.Mask) {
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

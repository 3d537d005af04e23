// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package retentionpreview

import (
	"context"
	"maps"
	"slices"

	"github.com/prometheus/prometheus/model/labels"
	promstorage "github.com/prometheus/prometheus/storage"
	"github.com/prometheus/prometheus/tsdb/index"

	"github.com/deucaliondb/deucalion/internal/progress"
	"github.com/deucaliondb/deucalion/storage"
	"github.com/deucaliondb/deucalion/storage/expiry"
	"github.com/deucaliondb/deucalion/storage/querier"
)

// seriesPerClass is the size of a sample. Each of its series may cost a page of the index.
const seriesPerClass = 512

// sample holds some of the series of a block, each with the number of series that it stands for.
type sample map[promstorage.SeriesRef]float64

func (s sample) postings() index.Postings { return index.NewListPostings(slices.Sorted(maps.Keys(s))) }

// drawSample picks evenly spaced series from the candidates, and reads only postings lists to do so.
// The series that fall under the same rule in each policy form a class, and each class has its own
// sample. A change that affects a single series among millions is therefore not missed.
func drawSample(ctx context.Context, s *querier.Source, candidates index.Postings, policies []expiry.Policy) (sample, error) {
	refs, err := index.ExpandPostings(candidates)
	if err != nil {
		return nil, err
	}
	c := classes{refs: refs, of: make([]uint32, len(refs)), count: 1}
	if len(refs) > seriesPerClass {
		for _, p := range policies {
			if err := c.splitBy(ctx, s, p); err != nil {
				return nil, err
			}
		}
	}
	sizes, passed := make([]int64, c.count), make([]int64, c.count)
	for _, class := range c.of {
		sizes[class]++
	}
	drawn := sample{}
	for i, class := range c.of {
		size, position := sizes[class], passed[class]
		wanted := min(size, seriesPerClass)
		if (position+1)*wanted/size > position*wanted/size {
			drawn[refs[i]] = float64(size) / float64(wanted)
		}
		passed[class]++
	}
	return drawn, nil
}

// classes partitions series. The classes are numbered from 0, and may be empty.
type classes struct {
	refs  []promstorage.SeriesRef // Sorted.
	of    []uint32                // The class of each series in refs.
	count uint32
}

// splitBy separates the series that fall under different rules of a policy.
func (c *classes) splitBy(ctx context.Context, s *querier.Source, policy expiry.Policy) error {
	firstNew := c.count // A series in a new class has matched an earlier rule.
	for _, r := range policy {
		if r.IsDefault() {
			break
		}
		renamed := map[uint32]uint32{}
		p := postingsOf(ctx, s, storage.Deletion{Selectors: [][]*labels.Matcher{r.Matchers}})
		for p.Next() {
			i, found := slices.BinarySearch(c.refs, p.At())
			if !found || c.of[i] >= firstNew {
				continue
			}
			if renamed[c.of[i]] == 0 {
				renamed[c.of[i]] = c.count
				c.count++
			}
			c.of[i] = renamed[c.of[i]]
		}
		if err := p.Err(); err != nil {
			return err
		}
		progress.Tick(ctx)
	}
	return nil
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package querier

import "github.com/prometheus/prometheus/tsdb/chunkenc"

// Decoder reads single chunks with the iterators of queries. The zero value is ready to use.
type Decoder struct {
	floats     xorIterator
	histograms histogramIterator
}

// Open returns an iterator for the data of a chunk. It is valid until the next call.
func (d *Decoder) Open(e chunkenc.Encoding, data []byte) (chunkenc.Iterator, error) {
	if e == chunkenc.EncXOR {
		d.floats.reset(data)
		return &d.floats, nil
	}
	c, err := chunkenc.FromData(e, data)
	if err != nil {
		return nil, err
	}
	return chunkIterator(c, &d.histograms), nil
}

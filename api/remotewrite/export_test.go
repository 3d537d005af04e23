// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package remotewrite

// Sink exports sink, so that tests can record the decoder's output.
type Sink = sink

// Decoder exposes the decoder to external tests, without HTTP.
type Decoder struct{ d decoder }

// Decode decodes one request body and returns the number of rejected samples by reason.
func (d *Decoder) Decode(s Sink, v2 bool, body []byte, maxTime int64, maxLabel int) (map[string]int, error) {
	d.d.reset(s, maxTime, maxTime, maxLabel)
	d.d.reserve = func(int) error { return nil }
	defer d.d.release()
	if v2 {
		err := d.d.v2(body)
		return d.d.rejected.counts, err
	}
	err := d.d.v1(body)
	return d.d.rejected.counts, err
}

// WithoutMetadata returns the number of samples without metadata in the last request.
func (d *Decoder) WithoutMetadata() int { return d.d.withoutMetadata }

// RetainedBytes returns the approximate size of the buffers that are retained between requests.
func (d *Decoder) RetainedBytes() int {
	return cap(d.d.key) + 4*cap(d.d.refs) + 40*cap(d.d.seenMetadata) + 24*(cap(d.d.symbols)+cap(d.d.series)) + 32*cap(d.d.items)
}

// GenerationSize exports generationSize.
const GenerationSize = generationSize

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ingest

import (
	"errors"

	"github.com/prometheus/prometheus/model/histogram"
)

var errBucketLimit = errors.New("histogram bucket limit exceeded")

// limitResolution lowers the resolution of a histogram until it meets native_histogram_min_bucket_factor
// and native_histogram_bucket_limit.
func (s *Settings) limitResolution(x *Sample) error {
	schema, _ := shapeOf(x)
	if histogram.IsExponentialSchemaReserved(schema) && schema > s.maxSchema {
		if err := reduceResolution(x, s.maxSchema); err != nil {
			return err
		}
	}
	for {
		schema, buckets := shapeOf(x)
		if !exceeds(buckets, s.job.NativeHistogramBucketLimit) {
			return nil
		}
		if !histogram.IsExponentialSchema(schema) || schema == histogram.ExponentialSchemaMin {
			return errBucketLimit
		}
		if err := reduceResolution(x, schema-1); err != nil {
			return err
		}
	}
}

func shapeOf(x *Sample) (schema int32, buckets int) {
	if x.H != nil {
		return x.H.Schema, len(x.H.PositiveBuckets) + len(x.H.NegativeBuckets)
	}
	return x.FH.Schema, len(x.FH.PositiveBuckets) + len(x.FH.NegativeBuckets)
}

func reduceResolution(x *Sample, schema int32) error {
	if x.H != nil {
		return x.H.ReduceResolution(schema)
	}
	return x.FH.ReduceResolution(schema)
}

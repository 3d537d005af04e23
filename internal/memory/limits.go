// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package memory

// This file holds the fixed limits: bounds on a single item, or on a structure whose size cannot be
// measured. They depend only on the memory limit of the process, so the same input is always
// accepted or always rejected. Unlike the shares in shares.go, they set no memory aside.

// MaxExpressionStackBytes limits the stack that walking one PromQL expression may need.
func MaxExpressionStackBytes() int64 { return partOfLimit(1./8, Unlimited) }

// MaxRegexpBytes limits the memory for compiling one regular expression.
func MaxRegexpBytes() int64 { return partOfLimit(1./4, 1<<30) }

// MaxSymbolBufferBytes limits the label names and values that the writer of one block sorts in
// memory. It sorts the rest on disk.
func MaxSymbolBufferBytes() int64 { return partOfLimit(1./128, 64<<20) }

// MaxProposalBytes limits the total size of the Raft proposals in flight. Each is in memory several
// times: once encoded for each other node, and once decoded.
func MaxProposalBytes() int64 { return partOfLimit(1./16, 64<<20) }

// MaxLogCacheBytes limits the newest Raft log entries that are kept in memory for replication.
func MaxLogCacheBytes() int64 { return partOfLimit(1./48, 8<<20) }

// DefaultScrapeBodyBytes is the body_size_limit of a job that sets none.
func DefaultScrapeBodyBytes() int64 {
	if limit := Limit(); limit != Unlimited {
		return limit
	}
	return 1 << 30
}

// MaxDiscoveryResponseBytes limits one response of service discovery, which is decoded as a whole
// into targets that are several times larger.
func MaxDiscoveryResponseBytes() int64 { return partOfLimit(1./32, 256<<20) }

// MaxAlertBytes limits the labels and annotations of all alerts of one rule.
func MaxAlertBytes() int64 { return partOfLimit(1./16, Unlimited) }

// partOfLimit returns the fraction f of the memory limit, capped at maxBytes.
func partOfLimit(f float64, maxBytes int64) int64 {
	limit := Limit()
	if limit == Unlimited {
		return maxBytes
	}
	return min(maxBytes, fraction(limit, f))
}

// MetadataReserve returns the bytes of metadata that a proposer may add per generation beyond the
// allowance, for sources other than the one that has used it up. limit is the memory limit.
func MetadataReserve(limit int64) int64 { return limit / 200 }

// MetadataBesideSeries estimates the metadata allowance and reserve of another node from the bytes
// of series that it can hold.
func MetadataBesideSeries(seriesBytes int64) (allowance, reserve int64) {
	return seriesBytes / 4, seriesBytes / 64
}

// ExemplarReserve returns the bytes that an exemplar ring of up to the default size may hold even if
// its allowance is lower. limit is the memory limit.
func ExemplarReserve(limit int64) int64 { return limit / 12 }

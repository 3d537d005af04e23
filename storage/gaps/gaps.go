// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package gaps has the list of the time ranges that a node knows to be incomplete, and tells each
// reader about them.
//
// The packages that know of gaps each provide a Source, and package server joins those in one List.
// A reader never asks a source directly, so it cannot overlook a kind of gap. The sets ForQueries,
// ForPrograms, ForBackups and ForChanges say which gaps concern which reader. A rule waits for a
// gap that is Closing, and ignores the others.
//
// A failure that shows only during a read, such as an unreachable bucket or former island, is not
// in the list. The querier that meets it returns the warning or the error.
package gaps

import (
	"math"
	"slices"
)

// Kind is the cause of a gap, or a set of causes.
type Kind uint8

const (
	// Migration means that a node has yet to import samples of a Prometheus server, or has failed to.
	Migration Kind = 1 << iota
	// Bucket means that queries leave out blocks in object storage, such as unreadable ones.
	Bucket
	// Unlisted means that the cluster does not know the blocks in its object storage yet.
	Unlisted
	// Downsampled means that object storage has only downsampled blocks, which the cluster never
	// reads or changes.
	Downsampled
	// Expired means that the retention has kept a migration from importing samples, perhaps on
	// purpose.
	Expired
	// Inherited means that the deletes of an earlier cluster hide samples, and are not confirmed.
	Inherited
	// Island means that this node is in island mode, and lacks the samples that it has not scraped.
	Island
	// Unmerged means that samples of an outage are only on a former island, where queries read them.
	Unmerged
)

const (
	// ForChanges has the gaps that concern a reader which prepares a change of the stored samples.
	ForChanges = Bucket | Unlisted
	// ForBackups has the gaps that concern a backup, which copies only the replicated samples.
	ForBackups = ForChanges | Migration | Unmerged
	// ForPrograms has the gaps that concern remote read, federation, exports and the Thanos Store API.
	// It omits Island, because an island has all samples of most series.
	ForPrograms = ForChanges | Migration | Downsampled
	// ForQueries has the gaps that PromQL and label queries warn of.
	ForQueries = ForPrograms | Expired | Inherited | Island
)

// Gap is a time range in which samples may be missing.
type Gap struct {
	Kind Kind
	// From and To are the first and the last timestamp of the range.
	From, To int64
	// Text gives a user the cause and, if there is one, the remedy.
	Text string
	// Closing reports that the samples are being added, and that this work makes progress.
	Closing bool
}

// Overlaps reports whether g overlaps the closed range [mint, maxt].
func (g Gap) Overlaps(mint, maxt int64) bool { return g.From <= maxt && mint <= g.To }

// Texts returns the sorted, distinct texts of the gaps.
func Texts(gaps []Gap) (texts []string) {
	for _, g := range gaps {
		texts = append(texts, g.Text)
	}
	slices.Sort(texts)
	return slices.Compact(texts)
}

// Source provides the gaps of some kinds.
type Source struct {
	Kinds Kind
	// Find returns at least the gaps that overlap the closed range [mint, maxt]. It is called for each
	// read, so it must be cheap and safe for concurrent use.
	Find func(mint, maxt int64) []Gap
}

// List has all gaps of a node. It is safe for concurrent use.
type List struct{ sources []Source }

// NewList returns the list of the gaps of the given sources.
func NewList(sources ...Source) *List { return &List{sources} }

// In returns the gaps of the given kinds that overlap the closed range [mint, maxt].
func (l *List) In(kinds Kind, mint, maxt int64) (found []Gap) {
	for _, source := range l.sources {
		if source.Kinds&kinds == 0 {
			continue
		}
		for _, g := range source.Find(mint, maxt) {
			if g.Kind&kinds != 0 && g.Overlaps(mint, maxt) {
				found = append(found, g)
			}
		}
	}
	return found
}

// Closing returns the gaps that are worth waiting for.
func (l *List) Closing() []Gap {
	all := l.In(Migration, math.MinInt64, math.MaxInt64)
	return slices.DeleteFunc(all, func(g Gap) bool { return !g.Closing })
}

// Open calls open for the closed range [mint, maxt], and also returns the gaps of the given kinds
// in the querier that it has opened.
func Open[Q any](l *List, kinds Kind, mint, maxt int64, open func(mint, maxt int64) (Q, error)) (Q, []Gap, error) {
	// A gap that closes during the call is in the list only before it, and a new one only after it.
	found := l.In(kinds, mint, maxt)
	q, err := open(mint, maxt)
	if len(found) == 0 {
		found = l.In(kinds, mint, maxt)
	}
	return q, found, err
}

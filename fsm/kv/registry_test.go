// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package kv

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestRegistryIsPinned writes a value through every handle and checks the stored key and bytes.
// Existing logs and snapshots contain them, so cases may be added but never changed.
func TestRegistryIsPinned(t *testing.T) {
	var c Changes
	raw, object := []byte("raw"), map[string]int{"a": 1}
	for _, k := range []Key[[]byte]{HistoryBlocks, HistoryRetired, RetentionPolicy, RetentionGrace, RetentionState, LoneMarkers} {
		k.Set(&c, raw)
	}
	for _, m := range []Map[[]byte]{ScrapeSlots, ScrapedTargets, HistoryChanges, HistoryPastDeletes, RuleAlerts, HistoryAdded, AgreedConfig} {
		m.Set(&c, HexID(255), raw)
	}
	for _, k := range []JSONKey{RetentionStall, RetentionSizeLimit, IslandRecord, HistoryInherited, HistoryReview, HistoryLabels, HistoryForgotten, HistoryState, FlagsInEffect} {
		BindJSON[map[string]int](k).Set(&c, object)
	}
	for _, m := range []JSONMap{RuleGroups, HistoryMasks, Migrations, StoredRuleGroups, InheritanceRecords} {
		BindJSONMap[map[string]int](m).Set(&c, "id", object)
	}
	for _, m := range []JSONMap{PendingSnapshots, RemovedSnapshots, DeletedSnapshots} {
		BindJSONMap[map[string]int](m).Set(&c, "id", object)
	}
	BindJSON[map[string]int](ScrapeMembers).Set(&c, object)
	BindJSON[map[string]int](MachineTags).Set(&c, object)
	BindJSON[map[string]int](SharedAddresses).Set(&c, object)
	BindJSON[map[string]int](UpgradeHold).Set(&c, object)
	BindJSON[map[string]int](DigestProgress).Set(&c, object)
	BindJSON[map[string]int](DigestFindings).Set(&c, object)
	BindJSON[map[string]int](LastBackup).Set(&c, object)
	BindJSON[map[string]int](LastScheduledBackup).Set(&c, object)
	DenyRules.Set(&c, "id", []byte(`{"a":1}`))
	BackupTurns.Set(&c, "id", 5000)
	BackupsScheduledSince.Set(&c, "id", 6000)
	RemovedNodes.Set(&c, "id", 300)
	RequiredFeatures.Set(&c, "id", Marker{})
	LastImport.Set(&c, 300)
	LastPurge.Set(&c, 300)
	ErasedDeletes.Set(&c, 300)
	LastErasure.Set(&c, 300)
	ErasureBarrier.Delete(&c)
	ForgottenTo.Set(&c, 1_700_000_000_000)
	PurgedBefore.Set(&c, 1_700_000_000_000)
	HistoryPastComplete.Set(&c, Marker{})
	HistoryUploading.Set(&c, "id", -7)
	HistorySuspects.Set(&c, "id", Marker{})
	HistoryKept.Set(&c, 1000)
	UploadPosition.Set(&c, 2000)
	UploadBarrier.Delete(&c)
	BindJSONMap[map[string]int](ConfigVersions).Set(&c, "id", object)
	ConfigBundles.Set(&c, "id", raw)
	ConfigBarrier.Delete(&c)
	IslandReturns.Delete(&c, "id")
	UsageSince.Set(&c, 3000)
	MetricUses.Set(&c, "up", 4000)

	got, err := c.Encoded()
	require.NoError(t, err)
	asJSON := []byte(`{"a":1}`)
	require.Equal(t, map[string][]byte{
		"config-barrier":                  nil,
		"config/bundle/id":                raw,
		"config/version/id":               asJSON,
		"adopt/id":                        asJSON,
		"backup/last":                     asJSON,
		"backup/scheduled":                asJSON,
		"backup/since/id":                 []byte("6000"),
		"backup/turn/id":                  []byte("5000"),
		"digest/findings":                 asJSON,
		"digest/progress":                 asJSON,
		"upgrade/hold":                    asJSON,
		"history/added/00000000000000ff":  raw,
		"history/blocks":                  raw,
		"history/change/00000000000000ff": raw,
		"history/inherited":               asJSON,
		"history/kept":                    []byte("1000"),
		"history/mask/id":                 asJSON,
		"history/past/00000000000000ff":   raw,
		"history/past/complete":           {1},
		"history/retired":                 raw,
		"history/review":                  asJSON,
		"history/labels":                  asJSON,
		"history/forgotten":               asJSON,
		"history/state":                   asJSON,
		"history/suspect/id":              {1},
		"history/uploading/id":            []byte("-7"),
		"import/last":                     {0xac, 0x02},
		"island/record":                   asJSON,
		"island/return/id":                nil,
		"scraper/members":                 asJSON,
		"machines/tags":                   asJSON,
		"machines/shared-addresses":       asJSON,
		"removed/id":                      {0xac, 0x02},
		"required/id":                     {1},
		"retention/policy":                raw,
		"retention/grace":                 raw,
		"retention/state":                 raw,
		"retention/last-purge":            {0xac, 0x02},
		"retention/purged-before":         []byte("1700000000000"),
		"retention/size-limit":            asJSON,
		"retention/stall":                 asJSON,
		"rules/alerts/00000000000000ff":   raw,
		"rules/group/id":                  asJSON,
		"scrape/00000000000000ff":         raw,
		"scraped/00000000000000ff":        raw,
		"series/lone-markers":             raw,
		"series/forgotten":                []byte("1700000000000"),
		"erase/deletes":                   {0xac, 0x02},
		"erase/last":                      {0xac, 0x02},
		"erase/barrier":                   nil,
		"ship/barrier":                    nil,
		"ship/until":                      []byte("2000"),
		"usage/metric/up":                 []byte("4000"),
		"usage/since":                     []byte("3000"),
		"agreed/00000000000000ff":         raw,
		"inherit/flags":                   asJSON,
		"inherit/group/id":                asJSON,
		"snapshot/pending/id":             asJSON,
		"snapshot/removed/id":             asJSON,
		"snapshot/deleted/id":             asJSON,
		"deny/id":                         asJSON,
		"stored-rules/id":                 asJSON,
	}, got)
	require.Len(t, got, len(registered), "every registered handle must be pinned here")
	require.Equal(t, "history/", History.Prefix())
	require.Equal(t, "rules/", Rules.Prefix())

	// The names of handles of the same type must not be swapped either.
	require.Equal(t, []string{
		"history/blocks", "scrape/", "history/change/", "history/past/", "rules/alerts/",
		"retention/stall", "retention/size-limit", "island/record", "history/inherited", "history/review",
		"rules/group/", "history/mask/",
	}, []string{
		HistoryBlocks.name, ScrapeSlots.prefix, HistoryChanges.prefix, HistoryPastDeletes.prefix, RuleAlerts.prefix,
		RetentionStall.name, RetentionSizeLimit.name, IslandRecord.name, HistoryInherited.name, HistoryReview.name,
		RuleGroups.prefix, HistoryMasks.prefix,
	})
}

func TestRegistryHasNoAccidentalOverlap(t *testing.T) {
	var overlaps []string
	names := slices.Sorted(maps.Keys(registered))
	for _, prefix := range names {
		require.Equal(t, registered[prefix], strings.HasSuffix(prefix, "/"), "%s: only prefixes end with a slash", prefix)
		for _, name := range names {
			if registered[prefix] && name != prefix && strings.HasPrefix(name, prefix) {
				overlaps = append(overlaps, name)
			}
		}
	}
	require.Equal(t, []string{HistoryPastComplete.Name()}, overlaps)
}

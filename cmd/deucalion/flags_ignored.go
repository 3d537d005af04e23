// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"errors"
	"log/slog"

	"github.com/alecthomas/kingpin/v2"
	"github.com/alecthomas/units"
	"github.com/prometheus/common/model"
)

// ignoredFlags are Prometheus flags that have no effect, but are accepted so that existing command
// lines keep working. /api/v1/status/flags always shows their defaults. A Thanos sidecar reads some
// of them to decide whether it can upload blocks, and with the given values it would wait
// indefinitely for blocks that never appear.
type ignoredFlags struct {
	set          []*ignoredFlag
	delayCompact string
}

type ignoredFlag struct {
	name, reason string
	byUser       bool
}

// flags adds the ignored flags to app. Their values are validated as in Prometheus.
func (g *ignoredFlags) flags(app *kingpin.Application) {
	const (
		noWAL         = "the Raft log is the only write-ahead log"
		ownCompaction = "memtable flushes and block compaction follow their own rules"
		noUpload      = ownCompaction + ", so a Thanos sidecar can serve queries but cannot upload blocks"
	)
	flag := func(name, reason string) *kingpin.FlagClause {
		f := &ignoredFlag{name: name, reason: reason}
		g.set = append(g.set, f)
		return app.Flag(name, "Accepted for compatibility, but has no effect: "+reason+".").IsSetByUser(&f.byUser)
	}
	duration := func(f *kingpin.FlagClause) { f.SetValue(new(model.Duration)) }
	bytes := func(f *kingpin.FlagClause) { f.BytesVar(new(units.Base2Bytes)) }

	duration(flag("storage.tsdb.min-block-duration", noUpload).Hidden().Default("2h"))
	bytes(flag("storage.tsdb.max-block-chunk-segment-size", ownCompaction).Hidden().Default("512MB"))
	bytes(flag("storage.tsdb.wal-segment-size", noWAL).Hidden().Default("128MB"))
	flag("storage.tsdb.wal-compression", noWAL).Hidden().Default("true").Bool()
	flag("storage.tsdb.wal-compression-type", noWAL).Hidden().Default("snappy").Enum("snappy", "zstd")
	flag("storage.tsdb.no-lockfile", "two processes in one data directory would corrupt it").Default("false").Bool()
	flag("storage.tsdb.allow-overlapping-compaction", ownCompaction).Hidden().Default("true").Bool()
	flag("storage.tsdb.head-chunks-write-queue-size", "chunks are only written to disk when a memtable is flushed").Default("0").Int()
	flag("storage.tsdb.samples-per-chunk", ownCompaction).Hidden().Default("120").Int()
	flag("storage.tsdb.delayed-compaction.max-percent", ownCompaction).Hidden().Default("10").Int()
	app.Flag("storage.tsdb.delay-compact-file.path", "Must be empty: a Thanos sidecar cannot upload the blocks of this server. See --objstore.config-file.").
		Default("").StringVar(&g.delayCompact)
	duration(flag("storage.tsdb.block-reload-interval", "blocks are only added through the Raft log").Hidden().Default("1m"))
}

// check rejects --storage.tsdb.delay-compact-file.path, because ignoring it would silently stop
// uploads. A Thanos sidecar that is set up for this flag skips its check of the block durations, so
// it would become ready, find no blocks and upload nothing.
func (g *ignoredFlags) check() error {
	if g.delayCompact == "" {
		return nil
	}
	return errors.New("--storage.tsdb.delay-compact-file.path: a Thanos sidecar cannot upload the blocks of this server, which uploads them itself; " +
		"remove the object storage configuration from the sidecar and pass it to --objstore.config-file")
}

// ignoredFlagDefaults returns the default value of each ignored flag by name.
func ignoredFlagDefaults() (map[string]string, error) {
	app := kingpin.New("", "")
	(&ignoredFlags{}).flags(app)
	_, err := app.Parse(nil)
	return flagValues(app), err
}

// warn logs a warning for each ignored flag that was given on the command line.
func (g *ignoredFlags) warn(logger *slog.Logger) {
	for _, f := range g.set {
		if f.byUser {
			logger.Warn("This flag has no effect", "flag", "--"+f.name, "reason", f.reason)
		}
	}
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"log/slog"
	"math"
	"path/filepath"
	"testing"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/model/value"
	"github.com/prometheus/prometheus/tsdb"
	"github.com/stretchr/testify/require"
)

// The series of a localhost target ends where the first one with the name of a machine begins.
func TestMigrationEndsRenamedSeries(t *testing.T) {
	up := func(job, instance string) labels.Labels {
		return labels.FromStrings("__name__", "up", "job", job, "instance", instance)
	}
	renamed := []labels.Labels{up("machine", "localhost:9100"), up("address", "127.0.0.1:9100"), up("labelled", "db")}
	// Neither has a successor, so each must stay visible until its next scrape.
	others := []labels.Labels{up("machine", "n2:9200"), up("pushed", "localhost:9100")}
	inWorld(t, 1, 0, func(w *world) {
		w.config = "global: {}"
		w.startNodes(3)
		defer w.stopAll()
		w.awaitHealthy()
		m := w.machines[0]
		m.stop()
		w.writeAheadLog(m.dir, append(renamed, others...))
		w.config = `
scrape_configs:
- {job_name: machine, static_configs: [{targets: ['localhost:9100']}]}
- {job_name: address, static_configs: [{targets: ['127.0.0.1:9100']}]}
- {job_name: labelled, static_configs: [{targets: ['localhost:9187'], labels: {instance: db}}]}`
		m.start()
		w.restart(0)
		time.Sleep(3 * time.Minute)

		for _, old := range renamed {
			ofJob, err := m.running.Load().dump(named(old), labels.MustNewMatcher(labels.MatchEqual, "job", old.Get("job")))
			require.NoError(w, err)
			row := ofJob[old.String()]
			delete(ofJob, old.String())
			delete(ofJob, others[0].String())
			require.Len(w, ofJob, 3, old)
			firstScrape := int64(math.MaxInt64)
			for _, successor := range ofJob {
				firstScrape = min(firstScrape, successor[0].t)
			}
			require.Len(w, row, 2, old)
			require.True(w, value.IsStaleNaN(row[1].v), old)
			require.Equal(w, firstScrape, row[1].t, old)
		}
		for _, ls := range others {
			require.Len(w, w.stored(ls), 1, ls)
		}
	})
}

// writeAheadLog leaves the files of a Prometheus in dir that has just scraped each series once.
func (w *world) writeAheadLog(dir string, series []labels.Labels) {
	o := tsdb.DefaultOptions()
	o.NoLockfile = true
	source := filepath.Join(w.dir, "prometheus")
	db, err := tsdb.Open(source, slog.New(slog.DiscardHandler), nil, o, nil)
	require.NoError(w, err)
	a := db.Appender(w.Context())
	for _, ls := range series {
		_, err := a.Append(0, ls, ago(0), 1)
		require.NoError(w, err)
	}
	require.NoError(w, a.Commit())
	require.NoError(w, db.Close())
	w.moveBlock(filepath.Join(source, "wal"), dir)
}

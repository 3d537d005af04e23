// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package compare

import (
	"context"
	"encoding/json"
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"time"

	"github.com/prometheus/prometheus/tsdb"

	"github.com/deucaliondb/deucalion/test/bench"
	"github.com/deucaliondb/deucalion/test/bench/shapes"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/local"
)

const (
	// countDelay is the age at which samples are counted, because newer ones may be on their way.
	countDelay = 2 * time.Minute
	// dayPatience is the real time for which a reading is retried. To the servers, a short stall of
	// the machine is long enough for an election.
	dayPatience = time.Minute
)

// read adds a reading of each server to the record.
func (d *dayRun) read(ctx context.Context) error {
	all := make(readings, len(d.servers))
	for i, s := range d.servers {
		err := retryOn(ctx, s, func(ctx context.Context) (err error) {
			all[i], err = s.read(ctx, d.record.began)
			return err
		})
		if err != nil {
			return err
		}
	}
	d.record.steps = append(d.record.steps, all)
	return nil
}

func retryOn(ctx context.Context, s *meteredServer, f func(context.Context) error) error {
	patience, cancel := context.WithTimeout(ctx, dayPatience)
	defer cancel()
	err := local.Poll(patience, func(ctx context.Context) error {
		if !s.Running() {
			return local.ErrExited
		}
		return f(ctx)
	})
	if err != nil && ctx.Err() == nil {
		return withLog(err, s.Server)
	}
	return err
}

func (s *meteredServer) read(ctx context.Context, began time.Time) (reading, error) {
	usage, errUsage := bench.ReadUsage(s.PID())
	// A bench.Volume is more exact, but the fast clock would multiply its slower syncs too.
	written, errWritten := bench.WrittenBytes(s.PID())
	disk, errDisk := bench.ReadDisk(s.Dir)
	oldest, errOldest := oldestBlock(s.Dir)
	m, errMetrics := fetchMetrics(ctx, s.Server)
	if err := errors.Join(errUsage, errWritten, errDisk, errOldest, errMetrics); err != nil {
		return reading{}, err
	}
	return reading{
		cpuSeconds:      usage.CPU.Seconds(),
		memoryMiB:       bench.MiB(usage.RSS),
		ownMemoryMiB:    bench.MiB(usage.Anonymous),
		peakMemoryMiB:   bench.MiB(usage.Peak),
		writtenMiB:      bench.MiB(written),
		diskMiB:         bench.MiB(disk.Allocated),
		oldestBlockHour: (oldest - float64(began.UnixMilli())) / float64(time.Hour.Milliseconds()),
		goroutines:      m.Sum("go_goroutines"),
		openFiles:       m.Sum("process_open_fds"),
		flushes:         flushesOf(m),
		compactions:     m.Sum("deucalion_storage_merges_total"),
		equalChecks:     checksWith(m, "equal"),
		failedChecks:    checksWith(m, "mismatch") + checksWith(m, "error"),
		raftTerm:        m.Sum("deucalion_raft_term"),
	}, nil
}

// flushesOf returns the flushes of a node or of Prometheus. With a retention this short, Prometheus
// compacts only its head. A node has Prometheus's counter too, but it counts each written block.
func flushesOf(m client.Metrics) float64 {
	const ofNode = "deucalion_storage_flushes_total"
	if _, ok := m[ofNode]; ok {
		return m.Sum(ofNode)
	}
	return m.Sum("prometheus_tsdb_compactions_total")
}

// checksWith returns the number of consistency checks that a node has started and that had a result.
func checksWith(m client.Metrics, result string) (n float64) {
	for _, series := range m["deucalion_cluster_digests_total"].GetMetric() {
		for _, label := range series.GetLabel() {
			if label.GetName() == "result" && label.GetValue() == result {
				n += series.GetCounter().GetValue()
			}
		}
	}
	return n
}

// oldestBlock returns the start in milliseconds of the oldest block anywhere below dir, so that a
// block counts for as long as a Raft snapshot keeps it on disk. It returns NaN if there is none.
func oldestBlock(dir string) (float64, error) {
	oldest := math.NaN()
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		var text []byte
		if err == nil && filepath.Base(path) == "meta.json" {
			text, err = os.ReadFile(path)
		}
		if errors.Is(err, fs.ErrNotExist) { // The server has deleted it meanwhile.
			return nil
		}
		var meta tsdb.BlockMeta
		isBlock := json.Unmarshal(text, &meta) == nil && meta.Stats.NumSamples > 0
		if isBlock && (math.IsNaN(oldest) || float64(meta.MinTime) < oldest) {
			oldest = float64(meta.MinTime)
		}
		return err
	})
	return oldest, err
}

// countHour counts the data of the hour that has just ended, where 1 is the first. It also recounts
// the oldest hour within the retention, which has been flushed and compacted since its first count.
func (d *dayRun) countHour(ctx context.Context, hour int) error {
	counts, err := d.count(ctx, hour)
	if err != nil {
		return err
	}
	d.record.hours = append(d.record.hours, counts)
	oldest := hour - int(d.Retention/time.Hour) + 2
	if oldest < 1 {
		return nil
	}
	if counts, err = d.count(ctx, oldest); err != nil {
		return err
	}
	d.record.recounts = append(d.record.recounts, counts)
	return nil
}

// count asks each server what it has stored of an hour. Reading all samples would add to the
// measured cost, so each hour has one metric that stands for them.
func (d *dayRun) count(ctx context.Context, hour int) ([]stored, error) {
	end := d.record.began.Add(time.Duration(hour)*time.Hour - countDelay)
	counts := make([]stored, len(d.servers))
	for i, s := range d.servers {
		err := retryOn(ctx, s, func(ctx context.Context) error {
			samples, errSamples := s.total(ctx, "count_over_time", []string{shapes.DayMetric(hour)}, time.Hour, end)
			results, errResults := s.total(ctx, "count_over_time", d.run.shape.Recorded, time.Hour, end)
			counts[i] = stored{scrapes: samples / shapes.DayMetricSeries, results: results}
			return errors.Join(errSamples, errResults)
		})
		if err != nil {
			return nil, err
		}
	}
	return counts, nil
}

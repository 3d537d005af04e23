// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"sync"
	"time"

	"github.com/prometheus/prometheus/model/labels"
	"github.com/thanos-io/objstore"

	"github.com/deucaliondb/deucalion/history/bucket"
	"github.com/deucaliondb/deucalion/history/cold"
	"github.com/deucaliondb/deucalion/history/ship"
	"github.com/deucaliondb/deucalion/monitor/appender"
)

// storageFlags configure the retention and the object storage of a node.
type storageFlags struct {
	cloud       *cloud        // nil: there is no object storage
	keeps       time.Duration // local retention; 0 keeps everything
	bucketKeeps time.Duration // bucket retention; 0 keeps everything
	name        string        // the value of the external label "cluster"; "" stands for "sim"
}

func (f storageFlags) externalLabels() labels.Labels {
	return labels.FromStrings("cluster", cmp.Or(f.name, "sim"))
}

// cacheBytes is less than the indexes of a life, so that pages come and go.
const cacheBytes = 1 << 20

// history is a process's access to object storage, wired as in cmd/deucalion/history.go.
type history struct {
	all   *cold.Samples // the source of queries
	admin *ship.Admin
	store *cold.Store
	tidy  sync.WaitGroup
	stop  context.CancelFunc
}

func (p *process) openHistory(appendable *appender.Appendable, logger *slog.Logger) (err error) {
	if p.cloud == nil {
		p.all = ship.NewSamples(p.fsm, p.island.Source(), nil, false)
		return nil
	}
	objects := bucket.OpenLater(func() (objstore.Bucket, error) { return access{p.cloud, &p.dead}, nil })
	p.store, err = cold.Open(cold.Options{
		Bucket: objects, Dir: filepath.Join(p.dir, "objstore-cache"), Bytes: cacheBytes, Logger: logger, Registerer: p.registry,
	})
	if err != nil {
		return err
	}
	exact := ship.NewSamples(p.fsm, p.fsm.ExactQueryable(), p.store, true)
	p.all = ship.NewSamples(p.fsm, p.island.Source(), p.store, false)
	ctx, cancel := context.WithCancel(context.Background())
	p.stop = cancel
	p.tidy.Go(func() { exact.Run(ctx) })
	p.imports.KeepOld((&ship.Old{Open: objects.Open, FSM: p.fsm, Appendable: appendable, Labels: p.externalLabels, Dir: p.store.Dir}).Put)
	o := ship.Options{
		Open: objects.Open, Cluster: p.cluster, FSM: p.fsm, Appendable: appendable, Labels: p.externalLabels, FileLabels: p.externalLabels,
		Samples: exact, Retention: p.bucketKeeps, Logger: logger, Registerer: p.registry,
		Incomplete: func(term context.Context) error {
			if !p.island.Settled(term) {
				return errors.New("the time without a majority is being filled")
			}
			return nil
		},
	}
	p.admin = ship.NewAdmin(o)
	return ship.Start(o)
}

// notShipped returns the time from which retention must keep samples for their upload.
func (p *process) notShipped() int64 { return ship.NotUploaded(p.fsm, p.cloud != nil) }

// closeHistory follows the end of the leadership and of all queries.
func (p *process) closeHistory() error {
	if p.store == nil {
		return nil
	}
	p.stop()
	p.tidy.Wait()
	return p.store.Close()
}

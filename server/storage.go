// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package server

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/prometheus/prometheus/tsdb/chunkenc"

	"github.com/deucaliondb/deucalion/server/reload"
)

// openState opens the local state and subscribes it to configuration changes.
func openState(env Env, cfg *Config, r *reload.Reloader) (*State, error) {
	state, err := OpenState(env, cfg.Storage.Options, cfg.Features.has("st-storage"))
	if err != nil {
		return nil, err
	}
	r.Subscribe("db_storage", func(c *config.Config) error {
		state.FSM.Storage().SetFloatEncoding(floatEncoding(c, cfg.Features))
		return nil
	})
	return state, nil
}

// floatEncoding returns the encoding for the float chunks of new blocks. The configuration file
// takes precedence over the feature flags.
func floatEncoding(c *config.Config, f Features) chunkenc.Encoding {
	switch c.StorageConfig.TSDBConfig.ChunkEncoding.Floats {
	case config.FloatChunkEncodingXOR:
		return chunkenc.EncXOR
	case config.FloatChunkEncodingXOR2:
		return chunkenc.EncXOR2
	}
	if f.has("xor2-encoding") || f.has("st-storage") {
		return chunkenc.EncXOR2
	}
	return chunkenc.EncXOR
}

// openLongTerm opens the long-term storage that cfg describes, which may be none.
func openLongTerm(env Env, cfg LongTermConfig, repl *Replication, r *reload.Reloader) (*LongTerm, error) {
	o := LongTermOptions{
		CacheBytes: cfg.CacheBytes,
		FileLabels: func() labels.Labels { return r.Config().Labels },

		LabelsLater: r.Config().Absent,
	}
	if cfg.ConfigFile != "" {
		b, err := reload.LoadBucketFile(cfg.ConfigFile, r, env.ComponentLogger("history"))
		if err != nil {
			return nil, err
		}
		o.OpenBucket = b.Open
	}
	longTerm, err := OpenLongTerm(env, repl, o)
	if err != nil {
		return nil, err
	}
	promauto.With(env.Registerer).NewGaugeFunc(prometheus.GaugeOpts{
		Name: "prometheus_tsdb_lowest_timestamp_seconds",
		Help: "Lowest timestamp that a query can return. The largest integer if there are no samples.",
	}, func() float64 { return float64(longTerm.MinTime()) / 1000 })
	return longTerm, nil
}

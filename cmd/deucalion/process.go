// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"strconv"
	"time"

	"github.com/KimMachineGun/automemlimit/memlimit"
	"github.com/alecthomas/kingpin/v2"
	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"go.yaml.in/yaml/v2"

	"github.com/deucaliondb/deucalion/internal/memory"
)

// processOptions holds the flags that configure the Go runtime. They are the same as in Prometheus.
type processOptions struct {
	maxProcs         bool
	memLimit         bool
	memLimitRatio    float64
	memLimitInterval model.Duration
}

func (p *processOptions) flags(app *kingpin.Application) {
	app.Flag("auto-gomaxprocs", "Automatically set GOMAXPROCS to match Linux container CPU quota").
		Default("true").BoolVar(&p.maxProcs)
	app.Flag("auto-gomemlimit", "Automatically set GOMEMLIMIT to match Linux container or system memory limit").
		Default("true").BoolVar(&p.memLimit)
	app.Flag("auto-gomemlimit.ratio", "The ratio of reserved GOMEMLIMIT memory to the detected maximum container or system memory").
		Default("0.9").FloatVar(&p.memLimitRatio)
	app.Flag("auto-gomemlimit.refresh-interval", "Interval at which to re-detect the container or system memory limit and update GOMEMLIMIT accordingly. Set to 0 to detect the limit only once at startup. Only used when --auto-gomemlimit is set.").
		Default("0s").SetValue(&p.memLimitInterval)
}

// apply sets GOMAXPROCS and GOMEMLIMIT. The Go runtime already follows a container's CPU quota, so
// GOMAXPROCS only needs to be set to opt out of that.
func (p *processOptions) apply(logger *slog.Logger) {
	if !p.maxProcs && os.Getenv("GOMAXPROCS") == "" {
		runtime.GOMAXPROCS(runtime.NumCPU())
	}
	if !p.memLimit {
		return
	}
	hardLimit := memlimit.ApplyFallback(memlimit.FromCgroup, memlimit.FromSystem)
	_, err := memlimit.Set(
		memlimit.WithRatio(p.memLimitRatio),
		memlimit.WithRefreshInterval(context.Background(), time.Duration(p.memLimitInterval)),
		memlimit.WithProvider(memory.CapAtMemoryHigh(os.DirFS("/"), hardLimit)),
		memlimit.WithLogger(logger.With("component", "automemlimit")),
	)
	if err != nil {
		logger.Warn("GOMEMLIMIT was not set automatically", "err", err)
	}
}

// minMemoryLimit is far too little for a node, so a lower limit is a mistake, such as a missing unit.
const minMemoryLimit = 16 << 20

// checkMemoryLimit rejects a limit with which the node would stop new series in the whole cluster.
func checkMemoryLimit(limit int64) error {
	if limit < minMemoryLimit {
		return fmt.Errorf("the memory limit of %d bytes is too low; GOMEMLIMIT needs a unit, as in GOMEMLIMIT=2GiB", limit)
	}
	return nil
}

var (
	gcPacer memory.Pacer
	// environmentSetsGOGC is read before applyRuntime overwrites the variable.
	environmentSetsGOGC = os.Getenv("GOGC") != ""
)

// isGOGCSet reports whether the user has chosen c.GoGC. It reads the configuration file again,
// because c does not distinguish the default from the same value in the file.
func isGOGCSet(c config.RuntimeConfig, configFile string) bool {
	if environmentSetsGOGC || c.GoGC != config.DefaultGoGCPercentage {
		return true
	}
	var file struct{ Runtime struct{ GoGC int } }
	text, err := os.ReadFile(configFile)
	return err == nil && yaml.Unmarshal(text, &file) == nil && file.Runtime.GoGC != 0
}

// applyRuntime applies the runtime section of the configuration file. --log.level applies unless
// the file sets a level. As in Prometheus, GOGC defaults to 75, and is written back to the
// environment, from where /api/v1/status/runtimeinfo reads it. The default is only an upper bound.
func (o *options) applyRuntime(c config.RuntimeConfig) error {
	if err := o.log.Level.Set(cmp.Or(string(c.LogLevel), o.logLevel)); err != nil {
		return err
	}
	gcPacer.Set(c.GoGC, !isGOGCSet(c, o.server.File.Path))
	if c.GoGC < 0 {
		return os.Setenv("GOGC", "off")
	}
	return os.Setenv("GOGC", strconv.Itoa(c.GoGC))
}

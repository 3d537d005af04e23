// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package reload

import (
	"errors"
	"fmt"
	"reflect"

	common "github.com/prometheus/common/config"
	"github.com/prometheus/prometheus/config"

	"github.com/deucaliondb/deucalion/internal/libmetrics"
	"github.com/deucaliondb/deucalion/server/configcheck"
)

// ScrapeSubscriber returns the subscriber that passes the scrape jobs to apply.
func ScrapeSubscriber(apply ApplyFunc, options []common.HTTPClientOption) Subscriber {
	return Subscriber{Name: "scrape", Monitors: true, Partial: true, Prepare: func(c, previous *Config) (ApplyFunc, error) {
		return func(file *config.Config) error {
			loaded := *file
			loaded.ScrapeConfigs, loaded.ScrapeConfigFiles = c.Jobs, nil
			return apply(&loaded)
		}, checkJobs(c, previous, options)
	}}
}

// checkJobs returns an error for each job of c that cannot be applied.
//
// Only the HTTP clients of the jobs that a reload adds or changes are checked. A node that lacks a
// job's CA file leaves the targets to other nodes, so the file must block neither a start nor
// changes of other jobs.
func checkJobs(c, previous *Config, options []common.HTTPClientOption) error {
	// A client under the job's name would leave connection metrics behind if the reload fails.
	const clientName = "deucalion_config_check"
	defer libmetrics.DeleteDialers(func(name string) bool { return name == clientName })
	before := map[string]*config.ScrapeConfig{}
	if previous != nil {
		for _, job := range previous.Jobs {
			before[job.JobName] = job
		}
	}
	var errs []error
	for _, job := range c.Jobs {
		err := configcheck.LogFile(job.ScrapeFailureLogFile)
		if err == nil && previous != nil && !reflect.DeepEqual(before[job.JobName], job) {
			_, err = common.NewClientFromConfig(job.HTTPClientConfig, clientName, options...)
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("job %q: %w", job.JobName, err))
		}
	}
	return errors.Join(errs...)
}

// RuntimeSubscriber returns the subscriber that passes the runtime section to apply.
func RuntimeSubscriber(apply func(config.RuntimeConfig) error) Subscriber {
	return Subscriber{Name: "runtime", Partial: true, Prepare: func(c, _ *Config) (ApplyFunc, error) {
		return func(*config.Config) error { return apply(c.Runtime()) }, nil
	}}
}

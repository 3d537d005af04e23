// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package reload

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/model/labels"
	"github.com/stretchr/testify/require"
)

// reloadHarness is a reloader whose scrape subscriber records the jobs that it is given.
type reloadHarness struct {
	*Reloader
	t      *testing.T
	dir    string
	jobs   []string // the first job of each applied configuration
	reject string   // the job that the subscriber fails to apply
}

func newReloadHarness(t *testing.T, files map[string]string) *reloadHarness {
	h := &reloadHarness{t: t, dir: t.TempDir()}
	for name, text := range files {
		h.write(name, text)
	}
	h.Reloader = newTestReloader(t, FileConfig{Path: filepath.Join(h.dir, "c.yml")})
	h.Add(ScrapeSubscriber(func(c *config.Config) error {
		jobs, err := c.GetScrapeConfigs()
		require.NoError(t, err)
		if h.jobs = append(h.jobs, jobs[0].JobName); jobs[0].JobName == h.reject {
			return errors.New("failed halfway")
		}
		return nil
	}, nil))
	return h
}

func (h *reloadHarness) write(name, text string) {
	require.NoError(h.t, os.WriteFile(filepath.Join(h.dir, name), []byte(text), 0o600))
}

func TestReloadThatFailsLateIsUndone(t *testing.T) {
	h := newReloadHarness(t, map[string]string{
		"c.yml": "scrape_config_files: [jobs.yml]", "jobs.yml": "scrape_configs: [{job_name: old}]",
	})
	var lateErr error
	var published []string
	h.holdHashes = func() func() {
		return func() { published = append(published, h.jobs[len(h.jobs)-1]) }
	}
	h.Subscribe("late", func(*config.Config) error {
		require.Equal(t, "old", h.Config().Jobs[0].JobName, "published before it is in effect")
		return lateErr
	})
	require.NoError(t, h.applyInitial())
	before := h.Config()

	h.write("jobs.yml", "scrape_configs: [{job_name: new}]")
	lateErr = errors.New("the file has just been removed")
	require.ErrorContains(t, h.Reload(), "late: the file has just been removed")
	require.Equal(t, []string{"old", "new", "old"}, h.jobs)

	h.jobs, h.reject, lateErr = nil, "new", nil
	require.ErrorContains(t, h.Reload(), "scrape: failed halfway")
	require.Equal(t, []string{"new", "old"}, h.jobs)
	require.Same(t, before, h.Config())
	require.Equal(t, []string{"old", "old", "old"}, published)

	// New external labels neither bring in the rejected files nor hide the failure.
	h.jobs = nil
	h.clusterLabels = func(labels.Labels) labels.Labels { return labels.FromStrings("site", "a") }
	h.SyncExternalLabels()
	require.Equal(t, []string{"old"}, h.jobs)
	require.Equal(t, "a", h.Config().File.GlobalConfig.ExternalLabels.Get("site"))
	ok, _ := h.LastReload()
	require.False(t, ok)
}

func TestInvalidRolesFileFailsTheWholeReload(t *testing.T) {
	h := newReloadHarness(t, map[string]string{"c.yml": "scrape_configs: [{job_name: old}]"})
	require.NoError(t, h.applyInitial())
	h.write("c.yml", "scrape_configs: [{job_name: new}]")
	h.reloadRoles = func() error { return errors.New("invalid roles") }
	require.ErrorContains(t, h.Reload(), "invalid roles")
	require.Equal(t, []string{"old"}, h.jobs)
}

func TestMissingCAFileBlocksOnlyChangesOfItsJob(t *testing.T) {
	const broken = "{job_name: tls, tls_config: {ca_file: missing.pem}, relabel_configs: [{action: labeldrop, regex: a.*}]"
	h := newReloadHarness(t, map[string]string{"c.yml": "scrape_configs: [{job_name: old}, " + broken + "}]"})
	require.NoError(t, h.applyInitial())
	h.write("c.yml", "scrape_configs: [{job_name: new}, "+broken+"}]")
	require.NoError(t, h.Reload())
	h.write("c.yml", "scrape_configs: [{job_name: newer}, "+broken+", metrics_path: /other}]")
	require.ErrorContains(t, h.Reload(), `job "tls"`)
	require.Equal(t, []string{"old", "new"}, h.jobs)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build simulation

package simulation_test

import (
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	commonconfig "github.com/prometheus/common/config"
	prommodel "github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/storage/expiry"
)

// configDir returns the directory of the machine's configuration. It is right below the working
// directory, which neighbors share.
func (m *machine) configDir() string { return fmt.Sprintf("etc-%s-%s", filepath.Base(m.w.dir), m.id) }

func (p *process) configPath() string { return filepath.Join(p.m.configDir(), "prometheus.yml") }

func (p *process) policyPath() string { return filepath.Join(p.m.configDir(), "retention.yml") }

// writeFiles writes the configuration of the machine, for a start or a reload.
func (p *process) writeFiles() {
	w := p.m.w
	require.NoError(w, os.MkdirAll(p.m.configDir(), 0o755))
	c, err := config.Load(w.config, slog.New(slog.DiscardHandler))
	require.NoError(w, err)
	if p.bucket != nil {
		c.GlobalConfig.ExternalLabels = p.externalLabels()
	}
	if w.editConfig != nil {
		w.editConfig(p.m, c)
	}
	if w.fleet != nil {
		w.fleet.addTo(c)
	}
	for i, file := range c.RuleFiles { // All nodes share the rule files; see rulePath.
		c.RuleFiles[i] = commonconfig.JoinDir("..", file)
	}
	c.StorageConfig = config.StorageConfig{}
	require.NoError(w, os.WriteFile(p.configPath(), []byte(c.String()+p.storageSection()), 0o644))
	if p.hasPolicyFile {
		p.writePolicy()
	}
}

// storageSection returns that section of prometheus.yml.
func (p *process) storageSection() string {
	text := fmt.Sprintf("storage:\n  tsdb:\n    out_of_order_time_window: %s\n", prommodel.Duration(p.m.w.outOfOrderWindow))
	if p.retention == 0 && p.retentionSize == 0 { // Flags cannot express that.
		text += "    retention: {time: 0s}\n"
	}
	return text
}

func (p *process) writePolicy() {
	var rules []string
	for _, r := range *p.m.policy.Load() {
		rules = append(rules, fmt.Sprintf("{match: '%s', retention: %s}", r.Selector(), expiry.FormatRetention(r.Retention)))
	}
	assert.NoError(p.m.w, os.WriteFile(p.policyPath(), []byte("rules: ["+strings.Join(rules, ", ")+"]"), 0o644))
}

// loadConfig writes the configuration of the machine, and reloads it through the API.
func (p *process) loadConfig() error {
	p.writeFiles()
	response := p.call(p.m.w.Context(), http.MethodPost, "/-/reload", http.Header{}, nil)
	if response.Code != http.StatusOK {
		return fmt.Errorf("reload: status %d: %s", response.Code, response.Body)
	}
	return nil
}

// loadPolicy replaces the retention policy file of m. If the node is running, it gets a SIGHUP, or a
// restart if it needs the flag for the file first.
func (m *machine) loadPolicy(policy *expiry.Policy) {
	m.starting.Lock()
	m.policy.Store(policy)
	p := m.running.Load()
	m.starting.Unlock()
	switch {
	case p == nil:
	case p.hasPolicyFile != (policy != nil):
		m.stop()
		m.start()
	case p.hasPolicyFile:
		p.writePolicy()
		p.server.Reload()
	}
}

func parsePolicy(w *world, text string) *expiry.Policy {
	policy, err := expiry.Parse([]byte(text))
	require.NoError(w, err)
	return &policy
}

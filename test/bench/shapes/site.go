// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package shapes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"time"

	"golang.org/x/sync/errgroup"
)

// metaLabels is the number of discovered labels in jobs that drop targets, as on Kubernetes.
const metaLabels = 25

// Site is the environment of the servers that run a shape: its files and its HTTP endpoints.
type Site struct {
	shape  Shape
	dir    string
	mux    *http.ServeMux
	server *httptest.Server

	stopChurn context.CancelFunc
	churn     errgroup.Group
}

// Open writes the files of the shape to dir, and serves its endpoints on loopback until Close.
func (s Shape) Open(dir string) (*Site, error) {
	var targets http.Handler = newExporter(s)
	var err error
	if s.exporter == recordedExporter {
		if targets, err = newReplay(s); err != nil {
			return nil, err
		}
	}
	ctx, cancel := context.WithCancel(context.Background())
	site := &Site{shape: s, dir: dir, mux: http.NewServeMux(), stopChurn: cancel}
	site.mux.Handle("/metrics/{target}", targets)
	site.mux.HandleFunc("/api/v2/alerts", func(_ http.ResponseWriter, r *http.Request) { _, _ = io.Copy(io.Discard, r.Body) })
	site.server = httptest.NewServer(site.mux)
	err = site.writeJSON(site.ruleFile(), map[string]any{"groups": s.groups})
	for job := 0; job < s.jobs && err == nil; job++ {
		err = site.writeTargets(job, 0)
	}
	if err != nil {
		return nil, errors.Join(err, site.Close())
	}
	if s.churn > 0 {
		site.churn.Go(func() error { return site.replaceTargets(ctx) })
	}
	return site, nil
}

// Close stops the endpoints. It returns an error if targets could not be replaced.
func (s *Site) Close() error {
	s.stopChurn()
	s.server.Close()
	return s.churn.Wait()
}

// Configure writes a configuration file for one server or cluster, whose name must be unique. It
// returns the path of the file, and the endpoint that receives the remote writes of that server.
func (s *Site) Configure(name string) (string, *Receiver, error) {
	var b strings.Builder
	interval := cmp.Or(s.shape.interval, Interval)
	fmt.Fprintf(&b, "rule_files: [%q]\nglobal:\n  scrape_interval: %s\n  evaluation_interval: %[2]s\n", s.ruleFile(), interval)
	if s.shape.speed > 1 { // The default timeout would be a fraction of a real second.
		fmt.Fprintf(&b, "  scrape_timeout: %s\n", interval)
	}
	if s.shape.Fleet.Late > 0 {
		b.WriteString("storage: {tsdb: {out_of_order_time_window: 2h}}\n")
	}
	fmt.Fprintf(&b, "alerting: {alertmanagers: [{static_configs: [{targets: [%q]}]}]}\n", s.server.Listener.Addr())
	b.WriteString("scrape_configs:\n")
	for job := range s.shape.jobs {
		fmt.Fprintf(&b, "- job_name: app%d\n  file_sd_configs: [{files: [%q]}]\n", job, s.targetFile(job))
		b.WriteString("  relabel_configs: [{action: keep, source_labels: [__meta_scrape], regex: 'true'}]\n")
		if s.shape.variant == timestamps { // Unlike Prometheus, VictoriaMetrics ignores them by default.
			b.WriteString("  honor_timestamps: true\n")
		}
		if s.shape.variant == nativeHistograms {
			b.WriteString("  scrape_native_histograms: true\n")
		}
	}
	receiver := &Receiver{}
	if s.shape.RemoteWrite {
		s.mux.Handle("/write/"+name, receiver)
		fmt.Fprintf(&b, "remote_write: [{url: '%s/write/%s'}]\n", s.server.URL, name)
	}
	path := filepath.Join(s.dir, name+".yml")
	return path, receiver, os.WriteFile(path, []byte(b.String()), 0o644)
}

// KeepOneTarget removes all other targets. The shape must have one job, and no churn.
func (s *Site) KeepOneTarget() error {
	s.shape.targets = 1
	return s.writeTargets(0, 0)
}

func (s *Site) ruleFile() string { return filepath.Join(s.dir, "rules.yml") }

func (s *Site) targetFile(job int) string {
	dir := filepath.Join(s.dir, "targets")
	if !s.shape.sharedDir {
		dir = filepath.Join(dir, fmt.Sprint(job))
	}
	return filepath.Join(dir, fmt.Sprint(job, ".json"))
}

func (s *Site) replaceTargets(ctx context.Context) error {
	for replaced := 1; ; replaced++ {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(s.shape.churn / s.shape.clockSpeed()):
		}
		if err := s.writeTargets(0, replaced); err != nil {
			return err
		}
	}
}

// writeTargets writes the discovery file of a job. Dropped targets have negative numbers. In a
// shape with one job, half of the targets are permanent. The others have been replaced in turn.
func (s *Site) writeTargets(job, replaced int) error {
	permanent := 0
	if s.shape.jobs == 1 {
		permanent = s.shape.targets / 2
	}
	var groups []map[string]any
	for i := -s.shape.dropped; i < s.shape.targets; i++ {
		id := i
		if i >= permanent {
			id += replaced
		}
		labels := map[string]string{
			"instance": fmt.Sprint("host-", id), "__metrics_path__": fmt.Sprint("/metrics/", id), "__meta_scrape": fmt.Sprint(id >= 0),
		}
		if s.shape.exporter == recordedExporter {
			labels["instance"] = fmt.Sprintf("host-%d.example.org:9100", id)
			labels["rack"] = fmt.Sprint("r", id%12)
		}
		if s.shape.podLabels {
			labels["namespace"], labels["container"] = fmt.Sprint("team-", id%40), "main"
			labels["pod"] = fmt.Sprintf("backend-%d-5c8d7b9f4-%05d", id/8, id)
			labels["node"] = fmt.Sprintf("worker-%d.example.test", id%200)
		}
		if s.shape.dropped > 0 {
			for k := range metaLabels {
				labels[fmt.Sprint("__meta_annotation_", k)] = fmt.Sprintf("text-%d-%d", id, k)
			}
		}
		groups = append(groups, map[string]any{"targets": []string{s.server.Listener.Addr().String()}, "labels": labels})
	}
	return s.writeJSON(s.targetFile(job), groups)
}

// writeJSON replaces a file atomically. The temporary file is outside of the watched directories,
// so that discovery sees one event.
func (s *Site) writeJSON(path string, value any) error {
	text, err := json.Marshal(value)
	if err != nil {
		return err
	}
	temp := filepath.Join(s.dir, "next.tmp")
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o755), os.WriteFile(temp, text, 0o644)); err != nil {
		return err
	}
	return os.Rename(temp, path)
}

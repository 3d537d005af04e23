// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package ctl

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster/protocol"
	"github.com/deucaliondb/deucalion/cmd/deucalion/provision"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/timeutil"
)

// Activation is the last step of "deucalion apply". It makes the nodes load their files, and says what
// is left to do.
type Activation struct {
	*provision.ApplyResult

	Dir        string
	NewPackage bool
	Timeout    time.Duration
	Stdout     io.Writer
}

// Run reloads the nodes. It fails if a machine lacks the files, or a node does not load them.
func (a Activation) Run(ctx context.Context) error {
	errs := []error{a.MissedError()}
	var pending, strangers []string
	for _, node := range a.Reached {
		status, err := a.activate(ctx, node)
		if ctx.Err() != nil {
			return errors.New("the command was interrupted; run it again")
		}
		if err != nil {
			errs = append(errs, activationError(ctx, node, err))
		}
		if a.needsRestart(node, status) {
			pending = append(pending, node)
		}
		strangers = append(strangers, a.strangers(status)...)
	}
	for _, id := range sortedSet(strangers) {
		errs = append(errs, fmt.Errorf("node %s is a member of the cluster, but gets no files, because the directory lacks it; "+
			"run \"deucalion remove-peer --id=%[1]s\", or add it with \"deucalion init %s %s\"", id, a.Dir, provision.MachineOf(id)))
	}
	err := errors.Join(errs...)
	if err == nil {
		fmt.Fprintf(a.Stdout, "All machines have generation %s.\n", a.Directory.Generation)
		err = a.updateConfiguration()
	}
	if a.Directory.EnvChanged {
		fmt.Fprintf(a.Stdout, "The settings of your shell have changed. Run: source %s\n", filepath.Join(a.Dir, "operator/env"))
	}
	if len(pending) > 0 {
		fmt.Fprintf(a.Stdout, "A restart is pending on %s. Run: deucalion restart\n", strings.Join(pending, ", "))
	}
	return err
}

// activationError explains why a node has not loaded its files, and what to do.
func activationError(ctx context.Context, node string, cause error) error {
	state, err := provision.SSH(ctx, node, provision.ServiceState, nil)
	if err == nil && strings.Contains(state, "service inactive") {
		return fmt.Errorf("node %s has the files, but its service is stopped, and this command starts only new nodes; "+
			"if it should run, start it with \"ssh -n %[1]s sudo systemctl enable --now deucalion\"", node)
	}
	return fmt.Errorf("node %s has the files, but %w; read its log with \"ssh %[1]s sudo journalctl -u deucalion -n 50\"", node, cause)
}

func (a Activation) updateConfiguration() error {
	moved, err := provision.UseNodeFiles(a.Dir)
	if moved {
		fmt.Fprintln(a.Stdout, "The job deucalion in operator/config/prometheus.yml now names the nodes' own CA, password and targets.")
	}
	if moved || a.Directory.Push {
		fmt.Fprintf(a.Stdout, "The configuration has changed. Run: deucalion config push %s\n", filepath.Join(a.Dir, "operator/config"))
	}
	return err
}

// needsRestart prefers the node's own report, because a change may return to the flags that it runs with.
func (a Activation) needsRestart(node string, status api.ClusterStatus) bool {
	if a.NewPackage && !slices.Contains(a.Started, node) {
		return true
	}
	for _, n := range status.Nodes {
		files, reported := protocol.NodeFilesField.Get(n).LastKnown()
		if reported && n.ID == provision.NodeID(node) {
			return files.RestartPending
		}
	}
	return slices.Contains(a.Restart, node)
}

// strangers returns the voters that the directory lacks.
func (a Activation) strangers(status api.ClusterStatus) (ids []string) {
	for _, n := range status.Nodes {
		if n.Voter && !slices.Contains(a.Directory.Nodes, provision.MachineOf(n.ID)) {
			ids = append(ids, n.ID)
		}
	}
	return ids
}

// activate waits for a node to accept the directory's credentials, and reloads it unless it is new.
func (a Activation) activate(ctx context.Context, node string) (api.ClusterStatus, error) {
	u, err := client.ParseURL(a.Directory.NodeURLs[node])
	if err != nil {
		return api.ClusterStatus{}, err
	}
	s, err := client.Connect(client.ConnectOptions{URL: u, ConfigFile: filepath.Join(a.Dir, "operator/http.yml")})
	if err != nil {
		return api.ClusterStatus{}, err
	}
	defer s.Client.CloseIdleConnections()
	status, err := awaitStatus(ctx, s, a.Timeout)
	switch {
	case client.HasStatus(err, http.StatusNotFound) && slices.Contains(a.Restart, node):
		return api.ClusterStatus{}, nil // The node gets a new path prefix with its restart.
	case err != nil:
		return api.ClusterStatus{}, fmt.Errorf("does not respond: %w", s.Explain(err))
	case slices.Contains(a.Started, node):
		return *status, nil
	}
	err = reloadNode(ctx, s)
	if client.HasStatus(err, http.StatusForbidden) {
		// The node runs without --web.enable-lifecycle.
		_, err = provision.SSH(ctx, node, provision.Reload, nil)
	}
	if err != nil {
		return *status, fmt.Errorf("cannot load them: %w", err)
	}
	return *status, nil
}

// awaitStatus waits for a response of the node. timeout begins again whenever its start progresses.
func awaitStatus(ctx context.Context, s *client.Server, timeout time.Duration) (*api.ClusterStatus, error) {
	var ticks uint64
	for deadline := time.Now().Add(timeout); ; timeutil.Sleep(ctx, agreementPollInterval) {
		requestCtx, cancel := context.WithTimeout(ctx, statusTimeout)
		status, err := client.Get[api.ClusterStatus](requestCtx, s.Endpoint, "api/v1/cluster", nil)
		cancel()
		start := client.StartProgress(err)
		if start != nil && start.Ticks != ticks {
			ticks, deadline = start.Ticks, time.Now().Add(timeout)
		}
		if err == nil || client.HasStatus(err, http.StatusNotFound) || ctx.Err() != nil || time.Now().After(deadline) {
			return status, err
		}
	}
}

// reloadTimeout exceeds the time in which a node reloads many rule groups and tests a bucket.
const reloadTimeout = 5 * time.Minute

func reloadNode(ctx context.Context, s *client.Server) error {
	ctx, cancel := context.WithTimeout(ctx, reloadTimeout)
	defer cancel()
	resp, err := client.Do(ctx, s.Endpoint, http.MethodPost, "-/reload", nil, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return client.ResponseError(resp)
	}
	return nil
}

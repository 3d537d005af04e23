// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/api"
	"github.com/deucaliondb/deucalion/cluster"
	"github.com/deucaliondb/deucalion/cmd/deucalion/internal/apply"
	"github.com/deucaliondb/deucalion/cmd/deucalion/internal/clusterdir"
	"github.com/deucaliondb/deucalion/cmd/deucalion/internal/connect"
	"github.com/deucaliondb/deucalion/cmd/deucalion/internal/remote"
	"github.com/deucaliondb/deucalion/history/client"
	"github.com/deucaliondb/deucalion/internal/config/nodefiles"
	"github.com/deucaliondb/deucalion/internal/util/durable"
)

// packageFile is the package in a cluster directory, which new machines get.
const packageFile = "deucalion.deb"

func applyCommand(stdout, stderr io.Writer) job {
	app := kingpin.New("deucalion apply", "Bring the flags, users, keys and certificates of a cluster directory to all its machines, through your ssh and sudo. "+
		"It runs \"deucalion init\", checks all machines, and shows the changes. It then installs and starts new nodes, reloads the others, and updates the load balancer. "+
		"It changes nothing if a machine has newer files, and fails if it has missed a machine.")
	o := apply.Options{Run: remote.SSH, Out: stdout}
	dir := app.Arg("dir", "Directory that \"deucalion init\" has written.").Required().String()
	app.Flag("package", "Debian package to install on all nodes, as for an upgrade. It is saved as "+packageFile+" in the directory, which new machines get by default.").
		PlaceHolder("<file>").StringVar(&o.Package)
	app.Flag("no-start", "New node that gets its files, but is not started. Can be repeated.").PlaceHolder("<host>").StringsVar(&o.NoStart)
	app.Flag("dry-run", "Only show what would change on the machines.").BoolVar(&o.DryRun)
	app.Flag("force", "Replace the files of a machine even if they are newer, were edited there, or belong to another node.").BoolVar(&o.Force)
	timeout := app.Flag("timeout", "How long to wait for each node to respond once it has its files.").Default("1m").Duration()
	return job{app: app, action: "applying the directory", work: func(ctx context.Context) error {
		o.Update = func(supersede []nodefiles.Generation) (*clusterdir.Result, error) {
			result, err := updateDirectory(ctx, clusterdir.Options{Dir: *dir, Supersede: supersede})
			if err == nil && supersede == nil {
				printNotes(stdout, result)
			}
			return result, err
		}
		newPackage, err := choosePackage(&o, *dir)
		if err != nil {
			return err
		}
		r, err := apply.Run(ctx, o)
		if err != nil {
			return err
		}
		if o.DryRun {
			fmt.Fprintln(stdout, "No machine was changed.")
			return describeMissed(r.Missed)
		}
		var saveErr error
		if newPackage != nil {
			saveErr = durable.ReplaceFile(filepath.Join(*dir, packageFile), newPackage)
		}
		return errors.Join(finishApply(ctx, r, *dir, *timeout, stdout, stderr), saveErr)
	}}
}

// choosePackage completes o, and returns the contents of --package, or nil without that flag.
func choosePackage(o *apply.Options, dir string) ([]byte, error) {
	if o.Package == "" {
		o.Package = filepath.Join(dir, packageFile)
		return nil, nil
	}
	o.Reinstall = true
	content, err := os.ReadFile(o.Package)
	if err == nil && !bytes.HasPrefix(content, []byte("!<arch>\n")) {
		err = fmt.Errorf("%s is not a Debian package; install any other kind on the nodes yourself", o.Package)
	}
	return content, err
}

func describeMissed(missed map[string]error) error {
	if len(missed) == 0 {
		return nil
	}
	text := "not all machines have the files; run the command again once you have removed the cause"
	for _, machine := range slices.Sorted(maps.Keys(missed)) {
		text += fmt.Sprintf("\n  %s: %s", machine, missed[machine])
	}
	return errors.New(text)
}

// finishApply makes the nodes load their files, and says what is left to do.
func finishApply(ctx context.Context, r *apply.Result, dir string, timeout time.Duration, stdout, stderr io.Writer) error {
	errs := []error{describeMissed(r.Missed)}
	for _, node := range r.Reached {
		pending, err := activate(ctx, r, node, filepath.Join(dir, "operator/http.yml"), timeout, stderr)
		if err != nil {
			errs = append(errs, fmt.Errorf("node %s has the files, but %w; read its log with \"ssh %[1]s sudo journalctl -u deucalion -n 50\"", node, err))
		}
		if pending && !slices.Contains(r.Restart, node) {
			r.Restart = append(r.Restart, node)
		}
	}
	if len(r.Missed) == 0 {
		fmt.Fprintf(stdout, "All machines have generation %s.\n", r.Directory.Generation)
		moved, err := clusterdir.UseNodeFiles(dir)
		errs = append(errs, err)
		if moved {
			fmt.Fprintln(stdout, "The job deucalion in operator/config/prometheus.yml now names the nodes' own CA, password and targets.")
		}
		if moved || r.Directory.Push {
			fmt.Fprintf(stdout, "The configuration has changed. Run: deucalion config push %s\n", filepath.Join(dir, "operator/config"))
		}
	}
	if r.Directory.EnvChanged {
		fmt.Fprintf(stdout, "The nodes' addresses have changed. Run: source %s\n", filepath.Join(dir, "operator/env"))
	}
	if len(r.Restart) > 0 {
		slices.Sort(r.Restart)
		fmt.Fprintf(stdout, "A restart is pending on %s. Run: deucalion restart\n", strings.Join(r.Restart, ", "))
	}
	return errors.Join(errs...)
}

// activate waits for a node to accept the directory's credentials, and reloads it unless it is new. It
// reports whether the node itself knows of a pending restart.
func activate(ctx context.Context, r *apply.Result, node, clientConfig string, timeout time.Duration, stderr io.Writer) (restartPending bool, _ error) {
	u, err := connect.ParseURL(r.Directory.NodeURLs[node])
	if err != nil {
		return false, err
	}
	s, err := connect.New(connect.Options{URL: u, ConfigFile: clientConfig})
	if err != nil {
		return false, err
	}
	defer s.Client.CloseIdleConnections()
	ctx = client.WithHTTPClient(ctx, s.Client)
	status, err := awaitStatus(ctx, s, timeout)
	if hasStatus(err, http.StatusNotFound) {
		return true, nil // The node gets a new path prefix with its restart.
	}
	if err != nil {
		return false, fmt.Errorf("does not respond: %w", s.Explain(err))
	}
	for _, n := range status.Nodes {
		if n.ID == clusterdir.NodeID(node) {
			restartPending = nodefiles.Field.Get(n).Or(nodefiles.Status{}).RestartPending
		}
	}
	if slices.Contains(r.Started, node) {
		return restartPending, nil
	}
	err = reloadNode(ctx, s)
	if hasStatus(err, http.StatusForbidden) {
		fmt.Fprintf(stderr, "warning: node %s runs without --web.enable-lifecycle, so it reads a changed bucket or retention policy file only after "+
			"\"ssh %[1]s sudo systemctl reload deucalion\"\n", node)
		return restartPending, nil
	}
	if err != nil {
		return restartPending, fmt.Errorf("cannot load them: %w", err)
	}
	return restartPending, nil
}

func hasStatus(err error, code int) bool {
	response, ok := errors.AsType[*client.StatusError](err)
	return ok && response.Code == code
}

func awaitStatus(ctx context.Context, s *connect.Server, timeout time.Duration) (*api.ClusterStatus, error) {
	for deadline := time.Now().Add(timeout); ; cluster.Sleep(ctx, agreementPollInterval) {
		requestCtx, cancel := context.WithTimeout(ctx, statusTimeout)
		status, err := client.Get[api.ClusterStatus](requestCtx, s.URL, "api/v1/cluster", nil)
		cancel()
		if err == nil || hasStatus(err, http.StatusNotFound) || ctx.Err() != nil || time.Now().After(deadline) {
			return status, err
		}
	}
}

// reloadTimeout exceeds the time in which a node reloads many rule groups and tests a bucket.
const reloadTimeout = 5 * time.Minute

func reloadNode(ctx context.Context, s *connect.Server) error {
	ctx, cancel := context.WithTimeout(ctx, reloadTimeout)
	defer cancel()
	resp, err := client.Do(ctx, s.URL, http.MethodPost, "-/reload", nil, nil)
	if err != nil {
		return err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		return client.ResponseError(resp)
	}
	return nil
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package kubernetes_test

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/deucaliondb/deucalion/test/framework/fake"
)

// site is a namespace with restricted Pod Security, and a working directory with the packaged chart.
type site struct {
	t              *testing.T
	namespace, dir string
	name           string // The name of the release and of its StatefulSet.

	alerts       *fake.Alertmanager
	alertAddress string

	// These fields describe how clients connect.
	prefix string
	tls    *tls.Config
}

func newSite(t *testing.T) *site {
	t.Helper()
	t.Parallel()
	s := &site{t: t, dir: t.TempDir(), name: "deucalion", alerts: fake.NewAlertmanager()}
	s.namespace = strings.ToLower(filepath.Base(filepath.Dir(s.dir)))
	t.Cleanup(s.alerts.Close)
	s.alertAddress = s.serve(s.alerts.Server.Config.Handler.ServeHTTP)
	s.run(`KUBECONFIG=$DEUCALION_KUBERNETES/kubeconfig kubectl config view --flatten >kubeconfig
		chmod 600 kubeconfig
		kubectl config set-context --current --namespace "$NAMESPACE"
		kubectl create namespace "$NAMESPACE"
		kubectl label namespace "$NAMESPACE" pod-security.kubernetes.io/enforce=restricted
		helm package "$ROOT/deploy/helm"`)
	// All machines claim the host's few cores, and several tests share them.
	s.write("base.yaml", fmt.Sprintf("image: {repository: %s}\nresources: {requests: {cpu: 10m, memory: 100Mi}}\n"+
		"enableRemoteWriteReceiver: true\n"+
		"alertmanagers: [{static_configs: [{targets: [%q]}]}]\n", repository, s.alertAddress))
	t.Cleanup(func() {
		if t.Failed() {
			out, _ := s.try(`kubectl get pods,pvc -o wide; kubectl events | tail -n 15
				for pod in $(kubectl get pods -o name); do kubectl logs --prefix --tail=25 "$pod" || true; done`)
			t.Log(out)
		}
		s.run(`kubectl delete namespace "$NAMESPACE" --wait=false`)
	})
	return s
}

// serve starts a server that pods can reach, and returns its address.
func (s *site) serve(handler http.HandlerFunc) string {
	listener, err := net.Listen("tcp", hub+":0")
	require.NoError(s.t, err)
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: handler}}
	server.Start()
	s.t.Cleanup(server.Close)
	return listener.Addr().String()
}

// try runs a shell script in the site's directory and namespace.
func (s *site) try(script string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", script)
	cmd.Dir, cmd.WaitDelay = s.dir, time.Second
	cmd.Env = append(os.Environ(), "KUBECONFIG="+filepath.Join(s.dir, "kubeconfig"),
		"ROOT="+root, "NAMESPACE="+s.namespace, "NAME="+s.name, "CHART=deucalion-"+version+".tgz")
	out, err := cmd.CombinedOutput()
	if err != nil {
		err = fmt.Errorf("%s: %w\n%s", script, err, out)
	}
	return strings.TrimSpace(string(out)), err
}

func (s *site) run(script string) string {
	s.t.Helper()
	s.t.Log(time.Now().Format(time.TimeOnly), script)
	out, err := s.try(script)
	require.NoError(s.t, err)
	return out
}

func (s *site) write(name, text string) {
	require.NoError(s.t, os.WriteFile(filepath.Join(s.dir, name), []byte(text), 0o644))
}

// block returns the code block of a how-to guide that starts with the given comment.
func (s *site) block(page, comment string) string {
	s.t.Helper()
	text, err := os.ReadFile(filepath.Join(root, "docs/how-to", page))
	require.NoError(s.t, err)
	m := regexp.MustCompile(`(?s)\n( *)# ` + regexp.QuoteMeta(comment) + "(\n.*?)```").FindStringSubmatch(string(text))
	require.NotNil(s.t, m, "%s has no block %q", page, comment)
	return strings.ReplaceAll(m[2], "\n"+m[1], "\n")
}

// save writes a file that a guide shows, after replacing pairs of old and new text.
func (s *site) save(page, name string, replacements ...string) {
	s.t.Helper()
	s.write(name, strings.NewReplacer(replacements...).Replace(s.block(page, name)))
}

const helmUpgrade = `helm upgrade --install "$NAME" "$CHART" --values base.yaml `

// upgrade installs or upgrades the release, and waits for its pods.
func (s *site) upgrade(args string) string {
	s.t.Helper()
	out := s.run(helmUpgrade + args)
	s.awaitRollout()
	return out
}

// requireRefusal checks that a command fails for a reason, and leaves the release as it is.
func (s *site) requireRefusal(command, reason string) {
	s.t.Helper()
	const state = `kubectl get configmap,service,statefulset "$NAME" -o jsonpath='{.items[*].data} {.items[*].spec}'`
	before := s.run(state)
	out, err := s.try(command)
	require.Error(s.t, err, out)
	require.Contains(s.t, out, reason)
	require.Equal(s.t, before, s.run(state))
}

// await polls slowly, because most checks start kubectl.
func (s *site) await(check func() error) {
	s.t.Helper()
	err := check()
	for deadline := time.Now().Add(patience); err != nil && time.Now().Before(deadline); err = check() {
		time.Sleep(2 * time.Second)
	}
	require.NoError(s.t, err)
}

// awaitOutput waits until the output of a script matches a regular expression.
func (s *site) awaitOutput(script, pattern string) {
	s.t.Helper()
	s.await(func() error {
		out, err := s.try(script)
		if err == nil && !regexp.MustCompile(pattern).MatchString(out) {
			err = fmt.Errorf("the output of %s does not match %s:\n%s", script, pattern, out)
		}
		return err
	})
}

// awaitRollout also waits for surplus pods to go, which "kubectl rollout status" does not.
func (s *site) awaitRollout() {
	s.t.Helper()
	s.run(`kubectl rollout status "statefulset/$NAME"
		kubectl wait "statefulset/$NAME" --timeout=1h \
			--for=jsonpath="{.status.replicas}=$(kubectl get "statefulset/$NAME" -o jsonpath='{.spec.replicas}')"`)
}

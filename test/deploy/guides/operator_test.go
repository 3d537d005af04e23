// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

//go:build e2e

package guides_test

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/deucaliondb/deucalion/cluster/transport"
	"github.com/deucaliondb/deucalion/test/framework"
	"github.com/deucaliondb/deucalion/test/framework/client"
	"github.com/deucaliondb/deucalion/test/framework/harness"
	"github.com/deucaliondb/deucalion/test/framework/local"
	"github.com/deucaliondb/deucalion/test/framework/netns"
)

// kubernetes simulates the pods of a StatefulSet without a kubelet. It runs the image's files with
// the container's arguments, mounts and permissions, and serves a fake Kubernetes API.
type kubernetes struct {
	t     *testing.T
	net   *netns.Net
	set   *appsv1.StatefulSet
	files map[string]string // contents of the mounted volumes, by path
	image string            // directory with the image's files
	api   *httptest.Server

	mu   sync.Mutex // protects pods
	pods map[string]corev1.Pod
}

func startKubernetes(t *testing.T, set *appsv1.StatefulSet) *kubernetes {
	t.Helper()
	if err := netns.Check(); err != nil {
		t.Skip(err)
	}
	k := &kubernetes{t: t, set: set, files: map[string]string{}, pods: map[string]corev1.Pod{}}

	root, err := filepath.Abs("../../..")
	require.NoError(t, err)
	if _, prebuilt := os.LookupEnv(framework.PrebuiltEnv); !prebuilt {
		out, err := exec.CommandContext(t.Context(), "make", "--no-print-directory", "-C", root, "image-root").CombinedOutput()
		require.NoError(t, err, "%s", out)
	}
	k.image = filepath.Join(root, "bin/image/root")
	k.net, err = netns.Create(int(*k.set.Spec.Replicas))
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, k.net.Close()) })
	k.api = httptest.NewUnstartedServer(http.HandlerFunc(k.serveAPI))
	require.NoError(t, k.api.Listener.Close())
	k.api.Listener, err = net.Listen("tcp", k.net.Addr+":0")
	require.NoError(t, err)
	k.api.StartTLS()
	t.Cleanup(k.api.Close)
	return k
}

// serveAPI implements the fake Kubernetes API, which lists pods.
func (k *kubernetes) serveAPI(w http.ResponseWriter, r *http.Request) {
	k.mu.Lock()
	defer k.mu.Unlock()
	switch what, _ := strings.CutPrefix(r.URL.Path, "/api/v1/namespaces/monitoring/"); {
	case r.Header.Get("Authorization") != "Bearer token":
		w.WriteHeader(http.StatusForbidden)
		return
	case what != "pods":
		w.WriteHeader(http.StatusNotFound)
		return
	}
	var list corev1.PodList
	for _, p := range k.pods {
		list.Items = append(list.Items, p)
	}
	_ = json.NewEncoder(w).Encode(list)
}

// registerPod adds or updates pod i in the fake API and returns its name.
func (k *kubernetes) registerPod(i int, ready bool) (name string) {
	name = fmt.Sprintf("%s-%d", k.set.Name, i)
	yes := true
	p := corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, OwnerReferences: []metav1.OwnerReference{{Kind: "StatefulSet", Name: k.set.Name, Controller: &yes}}},
		Status:     corev1.PodStatus{Phase: corev1.PodRunning, PodIP: k.net.Hosts[i].Addr},
	}
	if ready {
		p.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	k.pods[name] = p
	return name
}

// startPrometheus starts pod i with an unmodified Prometheus that scrapes itself.
func (k *kubernetes) startPrometheus(i int, volume string) (name string, p *local.Process) {
	k.t.Helper()
	dir := k.t.TempDir()
	config := filepath.Join(dir, "prometheus.yml")
	require.NoError(k.t, os.WriteFile(config, []byte("scrape_configs: [{job_name: old, scrape_interval: 1s, static_configs: [{targets: [localhost:9090]}]}]\n"), 0o644))
	args := append(k.net.Hosts[i].Command(), "prometheus", "--config.file="+config, "--storage.tsdb.path="+volume)
	p, err := local.StartProcess(args[0], args[1:], filepath.Join(dir, "log"))
	require.NoError(k.t, err)
	k.t.Cleanup(func() { require.NoError(k.t, p.Kill()) })
	return k.registerPod(i, true), p
}

// container is the process of a pod. It must be killed directly: it runs as another user, so it
// would outlive the unshare process that started it.
type container struct{ unshare *local.Process }

// pid returns the PID of the container's process, or 0 if it has exited.
func (c container) pid() int {
	children, _ := os.ReadFile(fmt.Sprintf("/proc/%d/task/%[1]d/children", c.unshare.PID()))
	pid, _ := strconv.Atoi(strings.TrimSpace(string(children)))
	return pid
}

func (c container) kill(t *testing.T) {
	t.Helper()
	if pid := c.pid(); pid != 0 {
		require.NoError(t, syscall.Kill(pid, syscall.SIGKILL))
		<-c.unshare.Done()
	}
	require.NoError(t, c.unshare.Kill())
}

// start starts pod i with the Deucalion image.
func (k *kubernetes) start(i int, volume string) (name string, p container) {
	k.t.Helper()
	dir := k.t.TempDir()
	write := func(path, text string) {
		path = filepath.Join(dir, path)
		require.NoError(k.t, os.MkdirAll(filepath.Dir(path), 0o755))
		require.NoError(k.t, os.WriteFile(path, []byte(text), 0o644))
	}
	out, err := exec.CommandContext(k.t.Context(), "cp", "-a", k.image+"/.", dir).CombinedOutput()
	require.NoError(k.t, err, "%s", out)
	c := k.set.Spec.Template.Spec.Containers[0]
	require.Empty(k.t, c.Command, "the container must use the image's entrypoint")
	for _, m := range c.VolumeMounts {
		if m.SubPath == "" {
			require.NoError(k.t, os.MkdirAll(filepath.Join(dir, m.MountPath), 0o755))
		}
	}
	for path, text := range k.files {
		write(path, text)
	}
	out, err = exec.CommandContext(k.t.Context(), "chown", "-R", "1000:2000", volume).CombinedOutput()
	require.NoError(k.t, err, "%s", out)
	const account = "var/run/secrets/kubernetes.io/serviceaccount/"
	write(account+"token", "token")
	write(account+"namespace", "monitoring")
	write(account+"ca.crt", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: k.api.Certificate().Raw})))
	hosts := k.net.Addr + " example.com\n" // the name in httptest's certificate
	for _, h := range k.net.Hosts {
		hosts += h.Addr + " " + k.set.Spec.ServiceName + "\n"
	}
	write("etc/hosts", hosts)

	name = k.registerPod(i, false)
	script, err := filepath.Abs("testdata/pod.sh")
	require.NoError(k.t, err)
	data := slices.IndexFunc(c.VolumeMounts, func(m corev1.VolumeMount) bool { return !m.ReadOnly })
	var own []string
	for _, arg := range c.Args {
		own = append(own, strings.NewReplacer("$(POD_NAME)", name, "$(POD_IP)", k.net.Hosts[i].Addr).Replace(arg))
	}
	args := append(k.net.Hosts[i].Command(), "unshare", "--mount", "--uts", "--pid", "--fork", "--kill-child", script, dir, volume, c.VolumeMounts[data].MountPath, name, "/bin/prometheus")
	log := filepath.Join(k.t.TempDir(), "log")
	port := k.api.Listener.Addr().(*net.TCPAddr).Port
	p.unshare, err = local.StartProcess(args[0], append(args[1:], own...), log, "KUBERNETES_SERVICE_HOST=example.com", fmt.Sprintf("KUBERNETES_SERVICE_PORT=%d", port))
	require.NoError(k.t, err)
	k.t.Cleanup(func() {
		p.kill(k.t)
		if k.t.Failed() {
			text, _ := os.ReadFile(log)
			k.t.Logf("end of the log of %s:\n%s", name, text[max(0, len(text)-4000):])
		}
	})
	return name, p
}

// voters returns a check that succeeds once every node reports exactly the given live voters.
func (k *kubernetes) voters(names []string) func(context.Context) error {
	return func(ctx context.Context) error {
		for i, h := range k.net.Hosts {
			var status struct {
				Nodes []struct {
					ID           string
					Voter, Alive bool
				}
			}
			if err := client.New("http://"+h.Addr+":9090").Data(ctx, "/api/v1/cluster", nil, &status); err != nil {
				return err
			}
			var got []string
			for _, n := range status.Nodes {
				if n.Voter && n.Alive {
					got = append(got, n.ID)
				}
			}
			if !slices.Equal(got, names) {
				return fmt.Errorf("%s reports the voters %s", names[i], got)
			}
		}
		return nil
	}
}

// TestPrometheusOperator migrates a Prometheus HA pair to a three-node cluster with the documented
// Operator resource, which lists no peers. Like Kubernetes, it replaces the pods from the last to
// the first, and waits for each to be ready. It then checks that a pod which has lost its volume
// rejoins as the same node, and that a rollback and a second migration work.
func TestPrometheusOperator(t *testing.T) {
	text, err := os.ReadFile("testdata/operator.json") // see test/deploy/operator
	require.NoError(t, err)
	var generated struct {
		Sets   []*appsv1.StatefulSet `json:"sets"`
		Config string                `json:"config"`
	}
	require.NoError(t, json.Unmarshal(text, &generated))
	k := startKubernetes(t, generated.Sets[0])
	k.files["etc/prometheus/config_out/prometheus.env.yaml"] = generated.Config
	k.files["etc/prometheus/web_config/web-config.yaml"] = ""
	k.files["etc/prometheus/secrets/deucalion/cluster.key"] = transport.NewKey()
	harness.Installed(t, "prometheus")
	volumes := []string{t.TempDir(), t.TempDir(), t.TempDir()}
	first, old0 := k.startPrometheus(0, volumes[0])
	second, old1 := k.startPrometheus(1, volumes[1])
	old := func(i int) func(context.Context) error {
		return func(ctx context.Context) error {
			r, err := client.New("http://"+k.net.Hosts[i].Addr+":9090").Query(ctx, `count_over_time(up{job="old"}[1h]) > 2`, time.Now().UnixMilli())
			if err == nil && len(r.Series) == 0 {
				err = errors.New("no samples")
			}
			return err
		}
	}
	harness.Await(t, time.Minute, "the HA pair to collect samples", old(1))
	third, last := k.start(2, volumes[2])
	names := []string{first, second, third}
	probe := func(i int, agent string) func(context.Context) error {
		return func(ctx context.Context) error {
			r, err := client.New("http://"+k.net.Hosts[i].Addr+":9090").Do(ctx, http.MethodGet, "/-/ready", http.Header{"User-Agent": {agent}}, nil)
			if err != nil {
				return err
			}
			return r.Err()
		}
	}
	harness.Await(t, time.Minute, "the first node to be ready", probe(2, "kube-probe/1.34"))
	require.ErrorIs(t, probe(2, "")(t.Context()), client.ErrStatus)
	require.NoError(t, old1.Stop(time.Minute))
	_, node1 := k.start(1, volumes[1])
	harness.Await(t, time.Minute, "the second node to be ready", probe(1, "kube-probe/1.34"))
	require.NoError(t, old0.Stop(time.Minute))
	_, node0 := k.start(0, volumes[0])
	voters := k.voters(names)
	harness.Await(t, time.Minute, "the cluster to form", voters)
	for i := range names {
		harness.Await(t, time.Minute, "the samples of the HA pair to be migrated", old(i))
	}
	comm, err := os.ReadFile(fmt.Sprintf("/proc/%d/comm", last.pid()))
	require.NoError(t, err)
	require.Equal(t, "prometheus\n", string(comm), "reloadStrategy ProcessSignal looks for this name")

	last.kill(t)
	volumes[2] = t.TempDir()
	_, last = k.start(2, volumes[2])
	harness.Await(t, time.Minute, "the last pod to rejoin with an empty volume", voters)

	node0.kill(t)
	k.startPrometheus(0, volumes[0])
	harness.Await(t, time.Minute, "Prometheus to serve its old data after a rollback", old(0))
	node1.kill(t)
	k.startPrometheus(1, volumes[1])
	last.kill(t)
	k.start(2, volumes[2])
	harness.Await(t, time.Minute, "a node that belongs to the first cluster to be ready in a second migration", probe(2, "kube-probe/1.34"))
}

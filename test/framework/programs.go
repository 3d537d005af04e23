// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package framework

// Tags are the build tags that tests and their servers have in common, so that they share the build
// cache. Cloud service discovery is 60% of the source to compile, and few tests need it.
const Tags = "disable_grpc_modules,remove_all_sd"

// Releases are the commits of the releases in docs/contributing/releasing.md, oldest first.
var Releases = []string{"febe96c", "4d36677", "f953d4e4", "4f8a2e55", "92089f36", "42de8e7b", "8f17147d", "2cfaef28", "49b1ecc3"}

// LastRelease is the commit of the latest release. It is the only one that tests build and run; the
// others are covered by their recorded data.
var LastRelease = Releases[len(Releases)-1]

// Program describes how a binary is built.
type Program struct {
	// Name is the program's directory below bin/test.
	Name string

	module  string // The directory of its Go module, relative to the repository.
	pkg     string
	tags    string
	ldflags string
	race    bool
	clock   bool   // Whether ClockEnv adjusts its clock.
	commit  string // If set, the source is this commit instead of the working tree.

	fastClock FastClock // 0 means the real clock. It cannot be combined with race or clock.
}

const serverPackage = "./cmd/deucalion"

// The variants of the server. The race detector and the clock each recompile all dependencies, so
// extend one of these variants instead of adding another.
var (
	// Server is the product without cloud service discovery.
	Server = Program{Name: "server", pkg: serverPackage, tags: Tags}
	// RaceServer has the race detector and failpoints.
	RaceServer = Program{Name: "race", pkg: serverPackage, tags: Tags + ",faults", race: true}
	// FaultServer has an adjustable clock and failpoints. It is not combined with RaceServer, which
	// is too slow for the fault suite's limits on recovery times.
	FaultServer = Program{Name: "faults", pkg: serverPackage, tags: Tags + ",faults", clock: true}
)

// The programs that Deucalion is compared with, or works with.
var (
	// Stock is the Prometheus release that Deucalion is based on.
	Stock = Program{
		Name: "stock", module: "test/tools/stock", tags: Tags,
		pkg: "github.com/prometheus/prometheus/cmd/prometheus",
		// Prometheus sends this version in its User-Agent header.
		ldflags: "-X github.com/prometheus/common/version.Version=3.16.0",
	}
	Thanos = Program{
		Name: "thanos", module: "test/tools/thanos", tags: "disable_grpc_modules,slicelabels",
		pkg: "github.com/thanos-io/thanos/cmd/thanos",
	}
	VMAgent = Program{
		Name: "vmagent", module: "test/tools/victoria",
		pkg: "github.com/VictoriaMetrics/VictoriaMetrics/app/vmagent",
	}
	VictoriaMetrics = Program{
		Name: "victoria-metrics", module: "test/tools/victoria",
		pkg: "github.com/VictoriaMetrics/VictoriaMetrics/app/victoria-metrics",
	}
	// Collector is an OpenTelemetry Collector. With Tags, it shares compiled packages with the server.
	Collector = Program{
		Name: "collector", module: "test/tools/collector", tags: Tags + ",collector",
		pkg: "../collector",
	}
	// OldClient calls the gRPC API with the stubs of an old Prometheus.
	OldClient = Program{Name: "oldclient", module: "test/conformance/clients/oldclient", pkg: "../oldclient"}
)

// WithKubernetes returns p with Kubernetes service discovery.
func (p Program) WithKubernetes() Program {
	p.Name += "-kubernetes"
	p.tags += ",enable_kubernetes_sd"
	return p
}

// Release returns the server of a commit.
func Release(commit string) Program {
	return Program{Name: commit, pkg: serverPackage, tags: Tags, commit: commit}
}

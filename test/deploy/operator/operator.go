// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

// Package operator generates the StatefulSets and the configuration that the Prometheus Operator
// would create for a Prometheus resource. It is a separate module to keep the Operator's
// dependencies out of the main module.
//
// The output for the resource in the Kubernetes guide is stored in
// test/deploy/guides/testdata/operator.json, from which test/deploy/guides runs pods.
package operator

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	_ "unsafe" // for go:linkname

	v1 "github.com/prometheus-operator/prometheus-operator/pkg/apis/monitoring/v1"
	"github.com/prometheus-operator/prometheus-operator/pkg/assets"
	"github.com/prometheus-operator/prometheus-operator/pkg/operator"
	"github.com/prometheus-operator/prometheus-operator/pkg/prometheus"
	_ "github.com/prometheus-operator/prometheus-operator/pkg/prometheus/server" // has makeStatefulSet
	appsv1 "k8s.io/api/apps/v1"
	"sigs.k8s.io/yaml"
)

// makeStatefulSet links to the unexported function of the same name in the Operator.
//
//go:linkname makeStatefulSet github.com/prometheus-operator/prometheus-operator/pkg/prometheus/server.makeStatefulSet
func makeStatefulSet(name string, p *v1.Prometheus, c prometheus.Config, cg *prometheus.ConfigGenerator, rules []string, hash string, shard int32,
	tls *operator.ShardedSecret) (*appsv1.StatefulSet, error)

// Generated is the Operator's output for one Prometheus resource.
type Generated struct {
	Sets   []*appsv1.StatefulSet `json:"sets"` // One per shard.
	Config string                `json:"config"`
}

// Generate returns the Operator's output for a Prometheus resource as a JSON-encoded Generated. It
// rejects unknown fields, like an API server with strict validation.
func Generate(object []byte) ([]byte, error) {
	var p v1.Prometheus
	if err := yaml.UnmarshalStrict(object, &p); err != nil {
		return nil, err
	}
	if p.Kind != v1.PrometheusesKind {
		return nil, fmt.Errorf("resource has kind %s, want %s", p.Kind, v1.PrometheusesKind)
	}
	// An API server would fill in these defaults from the custom resource definition.
	p.Spec.ScrapeInterval, p.Spec.EvaluationInterval = cmp.Or(p.Spec.ScrapeInterval, "30s"), cmp.Or(p.Spec.EvaluationInterval, "30s")
	cg, err := prometheus.NewConfigGenerator(nil, &p)
	if err != nil {
		return nil, err
	}
	config, err := cg.GenerateServerConfiguration(&p, nil, nil, nil, nil, assets.NewTestStoreBuilder(), nil, nil, nil, nil)
	if err != nil {
		return nil, err
	}
	out := Generated{Config: string(config)}
	c := prometheus.Config{ReloaderConfig: operator.DefaultReloaderTestConfig.ReloaderConfig, PrometheusDefaultBaseImage: operator.DefaultPrometheusBaseImage}
	for shard, name := range prometheus.ExpectedStatefulSetShardNames(&p) {
		set, err := makeStatefulSet(name, &p, c, cg, nil, "", int32(shard), &operator.ShardedSecret{})
		if err != nil {
			return nil, err
		}
		out.Sets = append(out.Sets, set)
	}
	var text bytes.Buffer
	e := json.NewEncoder(&text)
	e.SetEscapeHTML(false)
	e.SetIndent("", " ")
	err = e.Encode(out)
	return text.Bytes(), err
}

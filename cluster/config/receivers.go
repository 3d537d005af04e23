// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package config

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/prometheus/common/model"
	"github.com/prometheus/prometheus/config"
	"github.com/prometheus/prometheus/discovery"
	"go.yaml.in/yaml/v3"

	"github.com/deucaliondb/deucalion/internal/textfile"
)

// receiverSections are the sections of the main file that make a cluster send to other systems.
var receiverSections = []string{"alerting", "remote_write"}

// Receivers describes the Alertmanagers and remote_write endpoints of b. It leaves out the user, path
// and query of a URL, because any of them can hold a secret.
func (b Bundle) Receivers() (receivers []string, _ error) {
	main, err := parseFile(MainFile, b[MainFile], parseMain)
	if err != nil {
		return nil, err
	}
	for _, alertmanagers := range main.AlertingConfig.AlertmanagerConfigs {
		receivers = append(receivers, describeAlertmanagers(alertmanagers)...)
	}
	for _, endpoint := range main.RemoteWriteConfigs {
		receivers = append(receivers, fmt.Sprintf("remote_write endpoint %s://%s", endpoint.URL.Scheme, endpoint.URL.Host))
	}
	return receivers, nil
}

func describeAlertmanagers(c *config.AlertmanagerConfig) (receivers []string) {
	for _, mechanism := range c.ServiceDiscoveryConfigs {
		groups, isStatic := mechanism.(discovery.StaticConfig)
		if !isStatic {
			receivers = append(receivers, "Alertmanagers from "+mechanism.Name()+"_sd_configs")
		}
		for _, group := range groups {
			for _, target := range group.Targets {
				receivers = append(receivers, fmt.Sprintf("Alertmanager %s://%s", c.Scheme, withoutUser(string(target[model.AddressLabel]))))
			}
		}
	}
	return receivers
}

func withoutUser(address string) string { return address[strings.LastIndex(address, "@")+1:] }

// WithoutReceivers returns b without its Alertmanagers and remote_write endpoints, and without the
// files that only they name.
func (b Bundle) WithoutReceivers() (Bundle, error) {
	// The parser has rejected recursive and excessive aliases once this succeeds.
	if _, err := parseFile(MainFile, b[MainFile], parseMain); err != nil {
		return nil, err
	}
	var document yaml.Node
	if err := yaml.Unmarshal(b[MainFile], &document); err != nil {
		return nil, textfile.ExplainYAML(b[MainFile], err)
	}
	// Other sections may refer to an anchor in a removed one.
	expandAliases(&document)
	for _, top := range document.Content {
		removeReceiverSections(top)
	}
	text, err := yaml.Marshal(&document)
	if err != nil {
		return nil, textfile.ExplainYAML(b[MainFile], err)
	}
	edited := maps.Clone(b)
	edited[MainFile] = text
	named, err := collect(edited)
	if err != nil {
		return nil, err
	}
	left, err := named.files.Receivers()
	if err == nil && len(left) > 0 {
		err = errors.New("cannot remove the sections alerting and remote_write from " + MainFile)
	}
	return named.files, err
}

func expandAliases(n *yaml.Node) {
	n.Anchor = ""
	for i, child := range n.Content {
		if child.Kind == yaml.AliasNode {
			n.Content[i] = child.Alias // It comes earlier in the file, so it is already expanded.
			continue
		}
		expandAliases(child)
	}
}

func removeReceiverSections(mapping *yaml.Node) {
	var kept []*yaml.Node
	for pair := range slices.Chunk(mapping.Content, 2) {
		if !slices.Contains(receiverSections, pair[0].Value) {
			kept = append(kept, pair...)
		}
	}
	mapping.Content = kept
}

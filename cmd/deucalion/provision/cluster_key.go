// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package provision

import (
	"fmt"
	"path"
	"slices"

	"github.com/deucaliondb/deucalion/cluster/config/nodefiles"
	"github.com/deucaliondb/deucalion/cluster/transport"
)

const clusterKeyFile = nodefiles.ClusterKeyFile

func (p *plan) planClusterKey() error {
	name := path.Join(operatorDir, clusterKeyFile)
	text, err := p.original(name, transport.NewKey()+"\n", secretMode,
		"copy it back from the directory of a node, because the running nodes would reject a new key")
	if err != nil {
		return err
	}
	p.secrets = append(p.secrets, name)
	if exists(p.path(name)) {
		if _, err := transport.KeyFileCredentials(p.path(name), operatorDir); err != nil {
			return err
		}
	}
	for _, node := range p.before.Nodes {
		old, _, err := p.read(path.Join(node, clusterKeyFile))
		if err != nil {
			return err
		}
		if slices.Contains(p.cluster.Nodes, node) && !acceptEachOther(contentLines(old), contentLines(text)) {
			return fmt.Errorf("nodes with %s and nodes with %s would reject each other; rotate the key in three steps, "+
				"and run deucalion apply after each: add the new key as the second line, move it to the first line, and remove the old key",
				p.path(name), p.path(path.Join(node, clusterKeyFile)))
		}
	}
	p.putOnNodes(clusterKeyFile, text, secretMode)
	return nil
}

// acceptEachOther reports whether nodes can talk while they change from the old keys to the new
// ones. A node uses its first key, and accepts all.
func acceptEachOther(old, next []string) bool {
	if len(old) == 0 {
		return true
	}
	return slices.Contains(next, old[0]) && slices.Contains(old, next[0])
}

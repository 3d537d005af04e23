// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"errors"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/cluster/config"
	"github.com/deucaliondb/deucalion/cluster/transport"
)

// clusterAccess holds the flags that select how the nodes of a cluster authenticate each other.
type clusterAccess struct {
	keyFile   string
	keySecret string // name of a Kubernetes Secret; see server.ClusterConfig.KeySecret
	tlsConfig string
	insecure  bool
}

func (a *clusterAccess) flags(app *kingpin.Application) {
	app.Flag("cluster.key-file", "File with the key that all nodes of the cluster share. Create it with \"deucalion keygen\". A node without a key admits no other node. To rotate keys, list several, one per line: the first is used and all are accepted.").
		PlaceHolder("<file>").StringVar(&a.keyFile)
	app.Flag("cluster.key-secret", "Name of a Kubernetes Secret in this pod's namespace that holds the cluster key in its entry cluster.key. If the entry is missing, a node that has the key writes it back, or else one node generates it. The service account needs permission to get and patch the Secret.").
		PlaceHolder("<name>").StringVar(&a.keySecret)
	app.Flag("cluster.tls-config", "File that configures TLS certificates for the connections between nodes, as an alternative to a key. It has the same format as for Alertmanager's flag of this name.").
		PlaceHolder("<file>").StringVar(&a.tlsConfig)
	app.Flag("cluster.insecure", "Disable authentication between nodes. Anyone who can reach --cluster.listen-address can read and change all data.").
		BoolVar(&a.insecure)
}

// errNoKey includes the commands that fix the problem.
var errNoKey = errors.New(`a node with peers needs a cluster key, also on loopback. Generate a key and give it to all nodes:
  deucalion keygen cluster.key
  deucalion --cluster.key-file=cluster.key ...
(--cluster.insecure disables authentication, so anyone who can reach the cluster port can read and change all data)`)

// checkAccess requires a node with peers to say how they authenticate. Loopback is no exception,
// because other users of the machine can reach it. A single node without credentials admits nobody,
// so it does not need to listen on the network.
func (o *options) checkAccess() error {
	a := o.access
	given := 0
	for _, one := range []bool{a.keyFile != "", a.keySecret != "", a.tlsConfig != "", a.insecure} {
		if one {
			given++
		}
	}
	node := &o.server.Cluster.Node
	switch {
	case given > 1:
		return errors.New("only one of --cluster.key-file, --cluster.key-secret, --cluster.tls-config and --cluster.insecure can be given")
	case given == 1:
		return nil
	case node.ExpectsPeers() || o.server.Cluster.Kubernetes:
		return errNoKey
	case !o.clusterListenSet:
		node.ListenAddress = config.SingleNodeAddress
	}
	return nil
}

// credentials returns the TLS credentials of the node with the given ID.
func (a clusterAccess) credentials(id string) (*transport.Credentials, error) {
	switch {
	case a.keyFile != "":
		return transport.KeyFileCredentials(a.keyFile, id)
	case a.tlsConfig != "":
		return transport.TLSFileCredentials(a.tlsConfig)
	case a.insecure:
		return transport.InsecureCredentials(id)
	}
	return transport.RandomCredentials(id)
}

// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"errors"
	"net"
	"slices"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/cluster/wire"
)

// clusterAccess says who may speak to this node as another node of the cluster.
type clusterAccess struct {
	keyFile   string
	keySecret string // name of a Secret; keyFile becomes a copy of what is in it
	tlsConfig string
	insecure  bool
}

func (a *clusterAccess) flags(app *kingpin.Application) {
	app.Flag("cluster.key-file", "File with the secret that all nodes of the cluster have, see \"deucalion keygen\". With several, one a line, the first is used and all are accepted.").
		PlaceHolder("<file>").StringVar(&a.keyFile)
	app.Flag("cluster.key-secret", "Secret of Kubernetes in this pod's namespace that has the key in its entry cluster.key. The first node makes the key if there is none. The service account must be allowed to get and patch it.").
		PlaceHolder("<name>").StringVar(&a.keySecret)
	app.Flag("cluster.tls-config", "File with certificates for the connections between nodes, in the place of a key. Its format is that of Alertmanager's flag of this name.").
		PlaceHolder("<file>").StringVar(&a.tlsConfig)
	app.Flag("cluster.insecure", "Let everybody who reaches --cluster.listen-address read and change all data.").
		BoolVar(&a.insecure)
}

// errNoKey has the two lines that help.
var errNoKey = errors.New(`this node would speak to other machines without a key. Make one, and give it to all nodes:
  deucalion keygen >cluster.key
  deucalion --cluster.key-file=cluster.key ...
(--cluster.insecure is for networks on which everybody may read and change all data)`)

// checkAccess refuses a node that anybody on the network could join. One that is alone needs nobody's visit.
func (o *options) checkAccess() error {
	a := o.access
	given := 0
	for _, one := range []bool{a.keyFile != "", a.keySecret != "", a.tlsConfig != "", a.insecure} {
		if one {
			given++
		}
	}
	switch {
	case given > 1:
		return errors.New("only one of --cluster.key-file, --cluster.key-secret, --cluster.tls-config and --cluster.insecure can be given")
	case given == 1 || onLoopback(o.server.Cluster.Node.ListenAddress):
		return nil
	case o.clusterListenSet || len(o.server.Cluster.Node.Peers) > 0 || o.server.Cluster.Kubernetes || o.server.Cluster.Node.BootstrapExpect > 1:
		return errNoKey
	}
	o.server.Cluster.Node.ListenAddress = "127.0.0.1:9190"
	return nil
}

func onLoopback(address string) bool {
	host, _, err := net.SplitHostPort(address)
	if err != nil || host == "" {
		return false
	}
	ips, err := net.LookupIP(host)
	return err == nil && !slices.ContainsFunc(ips, func(ip net.IP) bool { return !ip.IsLoopback() })
}

// credentials of node id.
func (a clusterAccess) credentials(id string) (*wire.Credentials, error) {
	switch {
	case a.keyFile != "":
		return wire.Keys(a.keyFile, id)
	case a.tlsConfig != "":
		return wire.Files(a.tlsConfig)
	}
	return wire.Public(id)
}

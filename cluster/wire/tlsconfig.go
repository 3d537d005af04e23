// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package wire

import (
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/prometheus/common/config"
	"github.com/prometheus/exporter-toolkit/web"
	"go.yaml.in/yaml/v2"
)

// tlsFiles is the format of Alertmanager's --cluster.tls-config.
type tlsFiles struct {
	Server web.TLSConfig    `yaml:"tls_server_config"`
	Client config.TLSConfig `yaml:"tls_client_config"`
}

// TLSFileCredentials returns credentials that use the operator's own certificates, configured by a
// file in the format of Alertmanager's --cluster.tls-config. An authenticated peer has full access,
// so the file must require client certificates. Use client_allowed_sans to restrict which are
// accepted.
func TLSFileCredentials(file string) (*Credentials, error) {
	var f *tlsFiles // The latest read. Each tlsConfigs keeps the copy it was built from.
	return newCredentials(func() ([]byte, error) {
		all, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		f = &tlsFiles{}
		if err := yaml.UnmarshalStrict(all, f); err != nil {
			return nil, fmt.Errorf("%s: %w", file, err)
		}
		f.Server.SetDirectory(filepath.Dir(file))
		f.Client.SetDirectory(filepath.Dir(file))
		for _, name := range []string{
			f.Server.TLSCertPath, f.Server.TLSKeyPath, f.Server.ClientCAs, f.Client.CertFile, f.Client.KeyFile, f.Client.CAFile,
		} {
			if name == "" {
				continue
			}
			b, err := os.ReadFile(name)
			if err != nil {
				return nil, err
			}
			all = append(append(all, 0), b...)
		}
		return all, nil
	}, func([]byte) (tlsConfigs, error) {
		id, err := f.configs()
		if err != nil {
			err = fmt.Errorf("%s: %w", file, err)
		}
		return id, err
	})
}

func (f *tlsFiles) configs() (tlsConfigs, error) {
	server, err := web.ConfigToTLSConfig(&f.Server)
	if err != nil {
		return tlsConfigs{}, fmt.Errorf("tls_server_config: %w", err)
	}
	if server.ClientAuth != tls.RequireAndVerifyClientCert || server.ClientCAs == nil {
		return tlsConfigs{}, errors.New("tls_server_config does not authenticate clients: set client_ca_file and client_auth_type: RequireAndVerifyClientCert")
	}
	client, err := config.NewTLSConfig(&f.Client)
	if err != nil {
		return tlsConfigs{}, fmt.Errorf("tls_client_config: %w", err)
	}
	if client.InsecureSkipVerify {
		return tlsConfigs{}, errors.New("tls_client_config must not set insecure_skip_verify: this node would send its data to unauthenticated servers")
	}
	return tlsConfigs{server: server, client: func(host string) *tls.Config {
		c := client.Clone()
		if c.ServerName == "" {
			c.ServerName = host
		}
		return c
	}}, nil
}

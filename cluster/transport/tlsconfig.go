// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package transport

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/prometheus/common/config"
	"github.com/prometheus/exporter-toolkit/web"
	"go.yaml.in/yaml/v2"

	"github.com/deucaliondb/deucalion/internal/textfile"
)

// tlsFiles is the format of Alertmanager's --cluster.tls-config.
type tlsFiles struct {
	Server web.TLSConfig    `yaml:"tls_server_config"`
	Client config.TLSConfig `yaml:"tls_client_config"`
}

// TLSFileCredentials returns credentials that use the operator's own certificates, configured by a
// file in the format of Alertmanager's --cluster.tls-config. An authenticated peer has full access,
// so the file must require client certificates. Use client_allowed_sans to restrict which
// certificates are accepted, from clients and from servers.
func TLSFileCredentials(file string) (*Credentials, error) {
	var f *tlsFiles // The latest read. Each tlsConfigs keeps the copy it was built from.
	return newCredentials(func() ([]byte, error) {
		all, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		f = &tlsFiles{}
		if err := yaml.UnmarshalStrict(all, f); err != nil {
			return nil, fmt.Errorf("%s: %w", file, textfile.ExplainYAML(all, err))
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
	v := nodeVerifier{
		serverCAs: client.RootCAs, clientCAs: server.ClientCAs, serverName: client.ServerName, allowed: f.Server.ClientAllowedSans,
	}
	asServer, asClient, err := pinCertificates(server, client)
	if err != nil {
		return tlsConfigs{}, err
	}
	if len(asClient.Certificate) > 0 && !bytes.Equal(asServer.Certificate[0], asClient.Certificate[0]) {
		leaf, err := x509.ParseCertificate(asServer.Certificate[0])
		if err != nil {
			return tlsConfigs{}, fmt.Errorf("tls_server_config: %w", err)
		}
		v.serversUnlisted = v.checkAllowed(leaf) != nil
	}
	server.VerifyPeerCertificate, server.VerifyConnection = nil, v.verifyClient
	return tlsConfigs{server: server, periods: f.periods(), client: func(host string) *tls.Config {
		c := client.Clone()
		if c.ServerName == "" {
			c.ServerName = host
		}
		c.InsecureSkipVerify = true // verifyServer replaces the verification of crypto/tls.
		c.VerifyConnection = func(s tls.ConnectionState) error { return v.verifyServer(s, host) }
		return c
	}}, nil
}

func (f *tlsFiles) periods() CertPeriods {
	server := CertSource{File: f.Server.TLSCertPath, Text: f.Server.TLSCert}.Read()
	client := CertSource{File: f.Client.CertFile, Text: f.Client.Cert}.Read()
	periods := CertPeriods{}
	periods.AddChain("server", server)
	periods.AddChain("client", client)
	periods.AddCA("server_ca", CertSource{File: f.Client.CAFile, Text: f.Client.CA}.Read(), server)
	periods.AddCA("client_ca", CertSource{File: f.Server.ClientCAs, Text: f.Server.ClientCAsText}.Read(), client)
	return periods
}

// pinCertificates loads the certificates of both configs once. Otherwise the configs would read the
// files in every handshake, and fail while a renewal has replaced the certificate but not the key.
func pinCertificates(server, client *tls.Config) (asServer, asClient *tls.Certificate, err error) {
	if asServer, err = server.GetCertificate(&tls.ClientHelloInfo{}); err != nil {
		return nil, nil, fmt.Errorf("tls_server_config: %w", err)
	}
	asClient = &tls.Certificate{}
	if client.GetClientCertificate != nil {
		if asClient, err = client.GetClientCertificate(nil); err != nil {
			return nil, nil, fmt.Errorf("tls_client_config: %w", err)
		}
	}
	server.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return asServer, nil }
	client.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return asClient, nil }
	return asServer, asClient, nil
}

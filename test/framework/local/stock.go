// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package local

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/deucaliondb/deucalion/test/testkit/freeport"
)

// StockOptions configures a stock (unmodified) Prometheus server.
type StockOptions struct {
	Bin    string   // Path of the binary. Defaults to "prometheus" in PATH.
	Dir    string   // Directory for the configuration file and the log.
	Data   string   // Data directory. Defaults to a subdirectory of Dir.
	Config string   // Content of the configuration file.
	Flags  []string // Extra flags, appended to the generated ones.
}

// Stock is a stock Prometheus server. It keeps its port across restarts, until Close.
type Stock struct {
	*Server

	config string
	ports  freeport.Ports
}

// NewStock configures a stock Prometheus, but does not start it.
func NewStock(o StockOptions) (*Stock, error) {
	s := &Stock{config: filepath.Join(o.Dir, "prometheus.yml")}
	port, err := s.ports.Take()
	if err != nil {
		return nil, err
	}
	if o.Bin == "" {
		o.Bin = "prometheus"
	}
	if o.Data == "" {
		o.Data = filepath.Join(o.Dir, "data")
	}
	if err := os.MkdirAll(o.Dir, 0o755); err != nil {
		return nil, err
	}
	if err := s.Configure(o.Config); err != nil {
		return nil, err
	}
	s.Server = &Server{
		Name: "stock",
		Addr: address(port),
		Dir:  o.Data,
		Log:  filepath.Join(o.Dir, "stock.log"),
		bin:  o.Bin,
		args: append([]string{
			"--config.file=" + s.config,
			"--storage.tsdb.path=" + o.Data,
			"--web.listen-address=" + address(port),
			"--storage.tsdb.retention.time=10y",
		}, o.Flags...),
	}
	return s, nil
}

// Configure writes the configuration file. Call Reload to apply it to a running server.
func (s *Stock) Configure(yaml string) error {
	if err := os.WriteFile(s.config, []byte(yaml), 0o644); err != nil {
		return fmt.Errorf("write configuration: %w", err)
	}
	return nil
}

// Close kills the server and releases its port.
func (s *Stock) Close() error {
	err := s.Kill()
	s.ports.Release()
	return err
}

// NewProgram returns an unstarted Server for any other program with an HTTP port. The args function
// returns the program's arguments, given the address that it must listen on.
func NewProgram(bin, dir string, ports *freeport.Ports, args func(addr string) []string) (*Server, error) {
	port, err := ports.Take()
	if err != nil {
		return nil, err
	}
	name := filepath.Base(bin)
	return &Server{
		Name: name,
		Addr: address(port),
		Dir:  dir,
		Log:  filepath.Join(dir, name+".log"),
		bin:  bin,
		args: args(address(port)),
	}, nil
}

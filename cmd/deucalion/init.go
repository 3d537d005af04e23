// Copyright The Deucalion Authors
// SPDX-License-Identifier: Apache-2.0

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"time"

	"github.com/alecthomas/kingpin/v2"

	"github.com/deucaliondb/deucalion/cmd/deucalion/cli"
	"github.com/deucaliondb/deucalion/cmd/deucalion/provision"
)

func initCommand(stdout, _ io.Writer) cli.Job {
	app := kingpin.New("deucalion init", "Write the keys, certificates, passwords and flags of a cluster, into one directory for each machine and one for you. "+
		"It contacts no machine: \"deucalion apply\" copies the files. Run again, it takes up your changes to operator/roles.yml and operator/extra.args, "+
		"and renews the certificates that expire within 180 days. It never replaces a secret.")
	var o provision.Options
	var balancerSet, programSet, backupSet bool
	app.Arg("dir", "Directory of the cluster's files. It is created if it does not exist.").Required().StringVar(&o.Dir)
	app.Arg("node", "Host names or IP addresses of the nodes to add. Later runs remember them.").StringsVar(&o.Add)
	balancer := app.Flag("balancer", "Host name or IP address of the load balancer, for which HAProxy and nginx files are written. "+
		"It listens on port 9090, or on 9443 if it is also a node. Later runs remember it, and an empty value drops it.").
		PlaceHolder("<host>").IsSetByUser(&balancerSet).String()
	program := app.Flag("balancer-program", "Program that \"deucalion apply\" installs on the load balancer: haproxy, nginx, or none if you set it up yourself. "+
		"Later runs remember it. Default: haproxy, unless the machine has the files of nginx.").
		PlaceHolder("<program>").IsSetByUser(&programSet).Enum(provision.HAProxy, provision.Nginx, provision.NoProgram)
	app.Flag("dns-name", "Additional name or IP address for the certificates of all machines, such as an alias or a name for round-robin DNS. Can be repeated, and replaces the earlier list. "+
		"Later runs remember the list, and an empty value drops it.").PlaceHolder("<name>").StringsVar(&o.DNSNames)
	backup := app.Flag("backup", "Destination of daily backups, of which 30 are kept: the absolute path of a directory that all nodes share, "+
		"or an object storage configuration file on this machine, which every run reads again. Later runs remember it, and an empty value ends the backups.").
		PlaceHolder("<destination>").IsSetByUser(&backupSet).String()
	app.Flag("remove", "Node or load balancer to drop from the files. Can be repeated. Its directory is left for you to delete. A node stays a member until \"deucalion remove-peer\" removes it.").
		PlaceHolder("<host>").StringsVar(&o.Remove)
	app.Flag("renew", "Renew the certificates of all machines, even if they are not due. Certificates that you supplied are never replaced.").
		BoolVar(&o.Renew)
	return cli.Job{App: app, Action: "writing the cluster's files", Work: func(ctx context.Context) error {
		if balancerSet {
			o.Balancer = balancer
		}
		if backupSet {
			o.Backup = backup
		}
		if programSet {
			o.BalancerProgram = program
		}
		result, err := updateDirectory(ctx, o)
		if err != nil {
			return err
		}
		printInitResult(stdout, o.Dir, result)
		return nil
	}}
}

func updateDirectory(ctx context.Context, o provision.Options) (*provision.Result, error) {
	o.Now, o.ReadFlags, o.CheckFlags = time.Now(), readServerFlags, checkServerFlags
	o.FullNames = func(names []string) map[string]string { return provision.FullNames(ctx, names) }
	return provision.Update(o)
}

func checkServerFlags(args []string) error {
	_, exit, err := parseFlags(args, io.Discard, io.Discard)
	if exit != nil {
		return errors.New("with --help or --version, a node would exit instead of starting")
	}
	if err != nil {
		return commands().UsageError(err, args)
	}
	return nil
}

// readServerFlags returns the flags in an argument file that is to be copied to other machines.
func readServerFlags(file string) ([]string, error) {
	app := kingpin.New("deucalion", "")
	(&options{}).flags(app)
	args, err := cli.ExpandArgFiles([]string{"@" + file}, app)
	if err != nil {
		return nil, err
	}
	for _, arg := range args {
		if arg.File != file {
			return nil, fmt.Errorf("%s includes %s, which the nodes lack; move its flags into the first file", file, arg.File)
		}
		if !strings.HasPrefix(arg.Text, "--") {
			return nil, fmt.Errorf("%s: this is not a flag; write flags as --name=value, and start comments with #", arg.Place())
		}
	}
	return cli.Texts(args), nil
}

func printInitResult(w io.Writer, dir string, r *provision.Result) {
	if r.Created {
		fmt.Fprintf(w, "Created the files of a new cluster in %s. Back the directory up, because it holds all secrets.\n", dir)
	}
	fmt.Fprintf(w, "Nodes: %s\n", strings.Join(r.Nodes, " "))
	fmt.Fprintf(w, "URL for clients: %s\n", r.URL)
	if len(r.Changed) == 0 {
		fmt.Fprintln(w, "Changed directories: none")
	} else {
		fmt.Fprintf(w, "Changed directories: %s\n", strings.Join(r.Changed, " "))
	}
	printNotes(w, r)

	var steps []string
	if r.EnvChanged {
		steps = append(steps, "source "+filepath.Join(dir, "operator/env"))
	}
	// Only the machines know whether an earlier change has reached them.
	if r.Created {
		steps = append(steps, "deucalion apply "+dir+" --package FILE.deb")
	} else {
		steps = append(steps, "deucalion apply "+dir)
	}
	if r.Push {
		steps = append(steps, "deucalion config push "+filepath.Join(dir, "operator/config"))
	}
	fmt.Fprintf(w, "\nThe files have generation %s. To bring them to the machines, run:\n  %s\n", r.Generation, strings.Join(steps, "\n  "))
}

func printNotes(w io.Writer, r *provision.Result) {
	for _, note := range r.Notes {
		fmt.Fprintf(w, "Note: %s\n", note)
	}
}

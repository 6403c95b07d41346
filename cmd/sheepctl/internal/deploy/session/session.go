// Package session is the frame of every command: it finds the machines, holds the cluster's lease, asks for consent,
// and updates the description. frame.go has that path. Each part of a Session has a file of its own.
package session

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"

	"github.com/shepherd-project/shepherd/cluster/health/history"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/clusterfile"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
)

// Options are what all operations share.
type Options struct {
	clusterfile.Spec
	// Note describes the command for the history, given its result. It may be nil.
	Note func(error) history.Note
	// User returns the name for that note, or "" for the shared administrator's. It may be nil.
	User func(context.Context) string

	Operation         string // the name of the subcommand
	DryRun            bool
	Interactive       bool // ssh may ask on the terminal
	AcceptNewHostKeys bool
	Timeout           time.Duration // for one machine to become healthy
	Out               io.Writer
	In                io.Reader // for the question before a loss
	Yes               bool      // losses are accepted without that question
	AddRemoved        bool      // removed machines that the cluster file lists join again
	// StateDir is where this computer keeps evidence for later commands. It may be empty.
	StateDir string
	// Ask finds the kubeconfig's cluster, if the user has listed no servers.
	Ask func(context.Context) (Known, error)
	// Simulation is nil outside tests.
	Simulation machine.Simulation
}

// Session is one operation. A command runs it with Execute, and keeps only the parts that it uses.
type Session struct {
	*Connection
	Finder      *Finder
	Removals    *Removals
	Description *Description
	Lock        *Lock
}

func (r *Session) validate() (err error) {
	for name, path := range map[string]*string{"ssh-key": &r.SSHKey, "ssh-config": &r.SSHConfig, "from": &r.From} {
		if *path, err = clusterfile.Resolve(".", *path); err == nil && *path != "" {
			_, err = os.Stat(*path)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
	}
	if r.Timeout <= 0 {
		return errors.New("--timeout must be positive, such as 5m")
	}
	if _, err := exec.LookPath("ssh"); err != nil && r.Simulation == nil {
		return fmt.Errorf("%w; install the OpenSSH client", err)
	}
	return nil
}

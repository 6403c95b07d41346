package daemons

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/shepherd-project/shepherd/api/wire"
)

// patience bounds what a server takes to begin, to join, or to be well again.
const patience = 2 * time.Minute

// Server is a daemon in server mode.
type Server struct {
	Daemon
	Name, Dir, Address string
}

// NewServer describes a server of the program: its data is below dir, its output
// beside that.
func NewServer(program, dir, name, address string, args ...string) *Server {
	s := &Server{Name: name, Dir: filepath.Join(dir, name), Address: address}
	s.Path, s.Log = program, filepath.Join(dir, name+".log")
	s.Args = append([]string{"--mode", "server", "--name", name, "--addr", address, "--data-dir", s.Dir}, args...)
	return s
}

// Token is the file with which others join as a server or an agent.
func (s *Server) Token(role string) string { return filepath.Join(s.Dir, "token", role) }

// Join starts the server for the first time: as one more of the cluster that via
// is in, once that has a token, or as the first one if via is nil.
func (s *Server) Join(ctx context.Context, via *Server) error {
	if via == nil {
		return s.Start("--bootstrap")
	}
	token := via.Token("server")
	if err := Poll(ctx, func() error { _, err := os.Stat(token); return err }); err != nil {
		return err
	}
	return s.Start("--join", via.Address, "--token-file", token)
}

// Config is what the administrator's client of this one server needs. The server
// must have begun.
func (s *Server) Config() (*rest.Config, error) {
	config, err := clientcmd.BuildConfigFromFlags("", filepath.Join(s.Dir, "admin.kubeconfig"))
	if err != nil {
		return nil, err
	}
	config.Host, config.QPS = "https://"+s.Address, -1
	return config, nil
}

// Status asks a server for that of its cluster.
func Status(ctx context.Context, client kubernetes.Interface) (*wire.ClusterStatus, error) {
	data, err := client.CoreV1().RESTClient().Get().AbsPath(wire.PathStatus).DoRaw(ctx)
	if err != nil {
		return nil, err
	}
	var st wire.ClusterStatus
	return &st, json.Unmarshal(data, &st)
}

// Whole fails unless there is a leader and exactly that many voters are well.
func Whole(st *wire.ClusterStatus, voters int) error {
	well := 0
	for _, m := range st.Members {
		if m.Healthy && m.Role != wire.RoleNonvoter {
			well++
		}
	}
	if well != voters || st.Leader == "" {
		return fmt.Errorf("%d of %d voters are healthy, %q leads: %s", well, voters, st.Leader, st.Message)
	}
	return nil
}

// Poll tries until it works, for a while.
func Poll(ctx context.Context, try func() error) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	for {
		err := try()
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return errors.Join(ctx.Err(), err)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

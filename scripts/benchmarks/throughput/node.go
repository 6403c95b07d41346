package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/cluster/server"
	"github.com/shepherd-project/shepherd/fsm"
	"github.com/shepherd-project/shepherd/scripts/daemons"
)

// node is one server in a process of its own, whose leader is written to without
// its API. It obeys the lines on its standard input, each with one line of JSON.
type node struct{ *server.Server }

// runNode is the program in that process. It joins the server at an address, or
// begins the cluster if there is none.
func runNode(name, address, dir, join, token string) error {
	cfg := server.DefaultConfig()
	cfg.Name, cfg.Advertise, cfg.DataDir = name, address, dir
	cfg.Bootstrap = join == ""
	if join != "" {
		cfg.Join, cfg.TokenFile = []string{join}, token
	}
	cfg.Listen = func(ctx context.Context) (net.Listener, error) {
		return (&net.ListenConfig{}).Listen(ctx, "tcp", address)
	}
	cfg.Exit = func(reason error) {
		fmt.Fprintln(os.Stderr, reason)
		os.Exit(1)
	}
	cfg.Logger = hclog.New(&hclog.LoggerOptions{Level: hclog.Info, Output: os.Stderr})
	srv, err := server.Start(context.Background(), cfg)
	if err != nil {
		return err
	}
	n, out := &node{srv}, json.NewEncoder(os.Stdout)
	lines := bufio.NewScanner(os.Stdin)
	for lines.Scan() {
		answer, err := n.obey(lines.Text())
		if err != nil {
			return err
		}
		if err := out.Encode(answer); err != nil {
			return err
		}
	}
	return errors.Join(lines.Err(), srv.Stop())
}

func (n *node) obey(line string) (any, error) {
	verb, rest, _ := strings.Cut(line, " ")
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	switch verb {
	case "members": // how many are voters
		want := 0
		if _, err := fmt.Sscan(rest, &want); err != nil {
			return nil, err
		}
		return "whole", daemons.Poll(ctx, func() error {
			st := n.Node().Status(ctx)
			return daemons.Whole(&st, want)
		})
	case "load":
		var l load
		if err := json.Unmarshal([]byte(rest), &l); err != nil {
			return nil, err
		}
		return l.run(func(int) (write, error) { return n.create, nil }), nil
	}
	return nil, fmt.Errorf("unknown order %q", line)
}

// create is one write: a new object, with a request ID as the API gives it.
func (n *node) create(ctx context.Context, name string, value []byte) error {
	term, leading := n.Node().Leadership()
	if !leading {
		return errors.New("this node does not lead")
	}
	object := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, Data: map[string]string{"v": string(value)}}
	resource.SetCreated(object, types.UID(name), n.Node().Now())
	op, err := resource.CreateOp(object)
	if err != nil {
		return err
	}
	res, err := n.Node().Propose(ctx, fsm.Command{ID: fsm.NewRequestID(n.Store().View().Revision()), Term: term, Ops: []fsm.Op{op}})
	if err != nil {
		return err
	}
	if res.Code != fsm.OK {
		return fmt.Errorf("%s: %s", res.Code, res.Detail)
	}
	return nil
}

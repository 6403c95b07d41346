package main

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/scripts/daemons"
)

// core is three servers without a client's protocol: the writers propose in the
// leader's own process.
type core struct {
	processes
	held    []*os.File // through which orders go, each to one server: it ends when its own is closed
	orders  io.Writer  // to the leader
	answers *bufio.Reader
}

func (c *core) begin(ctx context.Context, dir string) error {
	self, err := os.Executable()
	if err != nil {
		return err
	}
	first, token := "", join.TokenPath(filepath.Join(dir, "a"), pki.RoleServer)
	for i, name := range []string{"a", "b", "c"} {
		address, err := daemons.FreeAddress()
		if err != nil {
			return err
		}
		log := filepath.Join(dir, name+".log")
		args := []string{"-node", name, "-address", address, "-dir", filepath.Join(dir, name), "-join", first, "-token", token}
		in, orders, err := os.Pipe()
		if err != nil {
			return err
		}
		out, w, err := os.Pipe()
		if err != nil {
			return err
		}
		err = c.start(log, func(cmd *exec.Cmd) { cmd.Stdin, cmd.Stdout = in, w }, self, args...)
		if err = errors.Join(err, in.Close(), w.Close()); err != nil {
			return err
		}
		c.held = append(c.held, orders)
		if i == 0 {
			first, c.orders, c.answers = address, orders, bufio.NewReader(out)
			if err := daemons.Poll(ctx, func() error { _, err := os.Stat(token); return err }); err != nil {
				return fmt.Errorf("node %s did not start, see %s: %w", name, log, err)
			}
		}
		var whole string
		if err := c.order(fmt.Sprint("members ", i+1), &whole); err != nil {
			return fmt.Errorf("node %s did not join, see %s: %w", name, log, err)
		}
	}
	return nil
}

func (c *core) order(line string, answer any) error {
	if _, err := io.WriteString(c.orders, line+"\n"); err != nil {
		return err
	}
	out, err := c.answers.ReadBytes('\n')
	if err != nil {
		return fmt.Errorf("the node ended at %q: %w", line, err)
	}
	return json.Unmarshal(out, answer)
}

func (c *core) load(_ context.Context, l load) (r result) {
	order, err := json.Marshal(l)
	if err == nil {
		err = c.order("load "+string(order), &r)
	}
	if err != nil {
		return result{Errors: 1, First: err.Error()}
	}
	return r
}

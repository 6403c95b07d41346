package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"
)

// server runs a server on loopback. It adds each verb of each resource that it serves, and the exit
// codes that depend on a server.
func (p programs) server() error {
	free, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	if err := free.Close(); err != nil {
		return err
	}
	server := p.command("shepherd --mode server --bootstrap --name one --node-name one --log-level error --data-dir ~/data --run-dir ~/run",
		"--addr", free.Addr().String())
	server.Stderr = os.Stderr
	if err := server.Start(); err != nil {
		return err
	}
	alive, ended := context.WithCancelCause(context.Background())
	go func() { ended(server.Wait()) }()
	defer func() {
		_ = server.Process.Kill() // it may have ended by itself
		<-alive.Done()
	}()
	for !p.ready() {
		select {
		case <-alive.Done():
			return fmt.Errorf("the server ended before it was ready: %w", context.Cause(alive))
		case <-time.After(100 * time.Millisecond):
		}
	}
	err = errors.Join(p.resources("/api/v1"), p.resources("/apis"), p.exitCodes("with a server:", withServer), server.Process.Signal(syscall.SIGTERM))
	if err != nil {
		return err
	}
	<-alive.Done()
	p.found.add("exit shepherd after SIGTERM is", strconv.Itoa(server.ProcessState.ExitCode()))
	return p.exitCodes("with a stopped server:", withStoppedServer)
}

func (p programs) ready() bool {
	_, err := os.Stat(filepath.Join(p.dir, "data", "admin.kubeconfig"))
	return err == nil && p.command("sheepctl get --raw /readyz").Run() == nil
}

// resources adds the routes below a path of API discovery.
func (p programs) resources(path string) error {
	text, err := p.run("sheepctl get --raw", path)
	if err != nil {
		return err
	}
	var document struct {
		Groups []struct {
			Versions []struct{ GroupVersion string }
		}
		Resources []struct {
			Name  string
			Verbs []string
		}
	}
	if err := json.Unmarshal([]byte(text), &document); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	p.found.add("route server", path)
	for _, r := range document.Resources {
		for _, verb := range r.Verbs {
			p.found.add("route server", path+"/"+r.Name, verb)
		}
	}
	for _, g := range document.Groups {
		for _, v := range g.Versions {
			err = errors.Join(err, p.resources(path+"/"+v.GroupVersion))
		}
	}
	return err
}

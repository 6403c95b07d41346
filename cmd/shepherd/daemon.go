package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/vishvananda/netlink"

	"github.com/shepherd-project/shepherd/agent/network/listing"
	"github.com/shepherd-project/shepherd/api/base/residency"
	"github.com/shepherd-project/shepherd/cluster/server"
	"github.com/shepherd-project/shepherd/cluster/storage"
	"github.com/shepherd-project/shepherd/cmd/shepherd/internal/logspace"
	"github.com/shepherd-project/shepherd/cmd/shepherd/internal/memhold"
)

// runDaemon runs what the mode says until ctx ends or a part of it fails, then
// stops everything.
func runDaemon(ctx context.Context, s *settings, logger hclog.Logger) error {
	if err := s.checkRoot(); err != nil {
		return err
	}
	if err := outlive(); err != nil {
		return err
	}
	restrictDataDir(s.DataDir, logger)
	residency.ReleaseProgram()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	// The server outlives the agent, which reports the end of its pods when the host shuts down.
	serving, stopServing := ctx, cancel
	if s.isAgent() {
		serving, stopServing = context.WithCancel(context.WithoutCancel(ctx))
	}
	defer stopServing()
	var running sync.WaitGroup
	var serverErr, agentErr error
	if s.isServer() {
		defer holdMemory(logger)()
		running.Go(func() { server.PaceGC(s.memory.gcHeadroom(), ctx.Done()) })
		running.Go(func() { s.memory.follow(ctx, logger) })
		cfg, err := s.serverConfig(logger)
		if err != nil {
			return err
		}
		if err := lendReserve(s.DataDir); err != nil {
			logger.Debug("no space was taken from the Raft log's reserve", "error", err) // the start says what stops it
		}
		srv, err := server.Start(ctx, cfg)
		if err != nil {
			return unlessStopped(ctx, err)
		}
		running.Go(func() { logspace.Keep(ctx, filepath.Join(s.DataDir, storage.LogFile), logger) })
		running.Go(func() {
			defer cancel()                                                // neither part goes on without the other
			defer context.AfterFunc(serving, func() { _ = srv.Stop() })() // Wait has the error, too
			serverErr = srv.Wait()
		})
	}
	if s.isAgent() {
		running.Go(func() {
			defer cancel()
			defer stopServing()
			agentErr = unlessStopped(ctx, runAgent(ctx, s, logger))
		})
	}
	running.Wait()
	return errors.Join(serverErr, agentErr)
}

// holdMemory starts the process that lets peers see this one's death at once. A server can run without it.
func holdMemory(logger hclog.Logger) (release func()) {
	stop, err := memhold.Start()
	if err != nil {
		logger.Warn("cannot start the memory holder: if this server is killed, failover waits until its memory is freed", "error", err)
		return func() {}
	}
	return func() {
		if err := stop(); err != nil {
			logger.Warn("cannot stop the memory holder: it exits after this process", "error", err)
		}
	}
}

// unlessStopped turns an error that comes from being told to stop into none.
func unlessStopped(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return nil
	}
	return err
}

// wallClock is the server's wall clock. Tests replace it, because they must not set the machine's.
var wallClock func() time.Time

// serverConfig is what the settings say about this machine's server.
func (s *settings) serverConfig(logger hclog.Logger) (server.Config, error) {
	cfg := server.Config{
		DataDir: s.DataDir, Name: s.Name, AnyName: !s.isSet("name"), Advertise: s.Advertise, Hosts: s.TLSSAN,
		Bootstrap: s.Bootstrap || s.Mode == modeStandalone, Join: s.Join, TokenFile: s.TokenFile,
		Listen: s.listen, Wall: wallClock, Exit: exit, Process: s.ownProcess(), NoFaults: !s.AllowFaults,
		CertificateTTL: s.CertificateTTL, TokenTTL: s.TokenTTL, StopTimeout: s.StopTimeout,
		Port: s.port, Store: s.store, Cluster: s.cluster, Backups: s.backups, API: s.api, Controllers: s.controllers, Audit: s.audit,
		Settings: s.sharedValues(), IsGiven: s.isSet, MakeSpace: s.makeSpace, Logger: logger,
	}
	cfg.Controllers.LogReconciles = s.Mode == modeStandalone
	cfg.Controllers.DefaultCIDRs = !s.isSet("cluster-cidr") && !s.isSet("service-cidr")
	cfg.DefaultStorageQuota = s.memory.givenQuota == 0
	cfg.DefaultBackups = !s.isSet("backup-interval") || s.backups.Interval > 0
	if !s.isSet("max-clients") {
		cfg.Port.MaxClients = min(cfg.Port.MaxClients, s.memory.connections())
	}
	if !s.isSet("max-connecting") {
		cfg.Port.MaxAnonymous = min(cfg.Port.MaxAnonymous, s.memory.connections())
	}
	routes, err := listing.Whole(func() ([]netlink.Route, error) { return netlink.RouteList(nil, netlink.FAMILY_ALL) })
	if err != nil {
		return cfg, fmt.Errorf("list routes: %w", err)
	}
	cfg.Controllers.Reserved = s.reserved(routes)
	return cfg, s.holdAPIAddress(&cfg)
}

// listen opens the server's port. Clients and agents whose machine is gone are
// found by the kernel.
func (s *settings) listen(ctx context.Context) (net.Listener, error) {
	config := net.ListenConfig{KeepAliveConfig: net.KeepAliveConfig{Enable: true, Idle: 15 * time.Second, Interval: 5 * time.Second, Count: 3}}
	config.Control = limitUnsent
	listener, err := config.Listen(ctx, "tcp", s.Addr)
	if errors.Is(err, syscall.EADDRINUSE) {
		return nil, fmt.Errorf("cannot listen on %s: another program uses this port, and `ss -ltnp` shows which; stop it, or choose another port with --addr (%w)", s.Addr, err)
	}
	if err != nil {
		return nil, fmt.Errorf("cannot listen on %s: %w", s.Addr, err)
	}
	return listener, nil
}

// checkRoot says at once what would otherwise fail late: only root can run pods, and
// end them.
func (s *settings) checkRoot() error {
	if s.isAgent() && os.Geteuid() != 0 {
		return errors.New("only root can run and stop pods: use sudo")
	}
	return nil
}

// exit ends the process without asking any part of it.
func exit(reason error) {
	var stderr io.Writer = os.Stderr
	if isJournal(stderr, os.Environ()) {
		stderr = journalWriter{stderr}
	}
	fmt.Fprintf(stderr, "shepherd: fatal server error: %v\n", reason)
	os.Exit(1)
}

package main

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"path/filepath"
	"sync/atomic"

	"github.com/shepherd-project/shepherd/agent/network/address"
	"github.com/shepherd-project/shepherd/cluster/server"
)

// apiHolder is a server.AddressHolder.
type apiHolder struct {
	cfg    address.Config
	addr   netip.Addr
	keeper atomic.Pointer[address.Keeper] // nil unless Run is working
}

// holdAPIAddress gives the server what holds the address of all servers. A process
// answers there, so the address does not outlive it for long.
func (s *settings) holdAPIAddress(cfg *server.Config) error {
	if s.APIAddress == "" {
		return nil
	}
	addr, err := netip.ParseAddr(s.APIAddress)
	if err != nil {
		return err
	}
	_, port, err := net.SplitHostPort(s.Addr)
	if err != nil {
		return err
	}
	cfg.APIAddress, cfg.Holder = net.JoinHostPort(s.APIAddress, port), &apiHolder{addr: addr, cfg: address.Config{
		Dir: filepath.Join(s.RunDir, "api-address"), Lifetime: address.MinLifetime, Logger: cfg.Logger.Named("api-address"),
	}}
	return nil
}

// Set is lost while Run fails. The server repeats it all the time.
func (h *apiHolder) Set(mine bool, others []netip.Addr) {
	if k := h.keeper.Load(); k != nil {
		k.Set(map[netip.Addr]address.Claim{h.addr: {Mine: mine, From: others}})
	}
}

func (h *apiHolder) Held() bool {
	k := h.keeper.Load()
	return k != nil && len(k.Held()) > 0
}

func (h *apiHolder) Run(ctx context.Context) error {
	k, err := address.New(h.cfg)
	if err != nil {
		return err
	}
	if err := k.Cleanup(); err != nil { // an earlier process's: who has it now, the log says
		return err
	}
	k.Set(nil)
	h.keeper.Store(k)
	defer h.keeper.Store(nil)
	return errors.Join(k.Run(ctx), k.Cleanup())
}

package world

import (
	"fmt"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/plan"
)

// flap moves the leadership to the server, or away from it if it leads.
func (s *serverDaemon) flap() {
	body := "{}"
	if s.w.leader() != s {
		body = fmt.Sprintf(`{"name":%q}`, s.Name)
	}
	s.w.trace.Logf("sim", "transfer %s: %v", body, s.w.sendTo(s, http.MethodPost, wire.PathTransfer, body))
}

// remove is an operator who repeats the removal of a member until it succeeds. A leader is asked to step down first.
func (s *serverDaemon) remove() {
	s.w.await(s.Name+" is removed", func() error {
		if s.w.leader() == s {
			s.flap()
		}
		return s.w.send(http.MethodPost, wire.PathRemove, fmt.Sprintf(`{"name":%q}`, s.Name))
	})
}

// wipe turns the machine off, and gives it an empty disk.
func (s *serverDaemon) wipe() (powerOn func()) {
	powerOn = s.cutPower()
	must(s.Disk.Wipe())
	s.rotten = nil
	return powerOn
}

// replace loses the server's disk. An operator then removes the member, and starts a new server of the same name.
func (s *serverDaemon) replace() (end func()) {
	powerOn := s.wipe()
	return func() {
		s.remove()
		powerOn()
	}
}

// leave removes a server that runs. At the end it joins again, with an empty disk.
func (s *serverDaemon) leave() (end func()) {
	s.remove()
	return func() { s.wipe()() }
}

// grow adds one more server. At the end it is removed while it runs.
func (w *world) grow() (end func()) {
	s := w.newServer(plan.Spare, netip.AddrFrom4([4]byte{10, 0, 0, 100}))
	w.servers = append(w.servers, s)
	s.start()
	return func() {
		w.await(s.Name+" is ready", func() error { return w.sendTo(s, http.MethodGet, "/readyz", "") })
		s.remove()
		s.hold()
		w.servers = slices.DeleteFunc(slices.Clone(w.servers), func(other *serverDaemon) bool { return other == s })
	}
}

// repeat calls f, with pauses, until the function that it returns is called.
func repeat(pause time.Duration, f func()) (stop func()) {
	stopped, done := false, make(chan struct{})
	go func() {
		defer close(done)
		for ; !stopped; time.Sleep(pause) {
			f()
		}
	}()
	return func() {
		stopped = true
		<-done
	}
}

package network

import (
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/api/atomicfile"
)

// resting are the addresses that were released last, the newest at the end. Others may
// still talk to their former owners, so they are given again only when no other is free.
// They are written down: a new agent must not begin with just these.
type resting []netip.Addr

const (
	// restingFile has one address a line. Agents of earlier versions remove it.
	restingFile = "released"
	restingMost = 128
)

func readResting(path string) (r resting, err error) {
	data, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("read IP cooldown records: %w", err)
	}
	for line := range strings.Lines(string(data)) {
		if ip, err := netip.ParseAddr(strings.TrimSpace(line)); err == nil { // without one, it is used sooner
			r = append(r, ip)
		}
	}
	return r, nil
}

// with returns the list with one more at its end.
func (r resting) with(ip netip.Addr) resting {
	out := slices.DeleteFunc(slices.Clone(r), func(o netip.Addr) bool { return o == ip })
	return append(out[max(0, len(out)+1-restingMost):], ip)
}

// rest has addresses given last that others may know by somebody who has them no more.
func (p *ipam) rest(known []netip.Addr) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	resting := p.resting
	for _, ip := range known {
		if p.byAddr[ip] == nil && !slices.Contains(resting, ip) {
			resting = resting.with(ip)
		}
	}
	if slices.Equal(resting, p.resting) {
		return nil
	}
	if err := resting.write(p.dir); err != nil {
		return err
	}
	p.resting = resting
	return nil
}

func (r resting) write(dir string) error {
	var text strings.Builder
	for _, ip := range r {
		fmt.Fprintln(&text, ip)
	}
	if err := atomicfile.Write(filepath.Join(dir, restingFile), []byte(text.String()), 0o600); err != nil {
		return fmt.Errorf("write IP cooldown record: %w", err)
	}
	return nil
}

// forget is for when the node's network is removed.
func (p *ipam) forget() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.resting = nil
	if err := os.Remove(filepath.Join(p.dir, restingFile)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove IP cooldown records: %w", err)
	}
	return nil
}

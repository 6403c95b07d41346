package pulse

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"
)

// ICMP's messages for "are you there?" and "yes".
const echo, echoReply = 8, 0

// Run asks until ctx ends.
func (w *Watch) Run(ctx context.Context) error {
	c, err := net.ListenIP("ip4:icmp", nil)
	if err != nil {
		return fmt.Errorf("send liveness pings to other nodes: %w", err)
	}
	defer c.Close()
	stop := context.AfterFunc(ctx, func() { c.Close() })
	defer stop()
	if err := onlyReplies(c); err != nil {
		return fmt.Errorf("send liveness pings to other nodes: %w", err)
	}
	id := uint16(rand.Uint32())
	heard := make(chan error, 1)
	go func() { heard <- w.hear(c, id) }()
	// A node that is gone is told by questions without an answer, not by the clock:
	// a process that was stopped for a while has not asked.
	tick := time.NewTicker(Interval)
	defer tick.Stop()
	for sequence := uint16(0); ; sequence++ {
		for _, ip := range w.nodes.ask() {
			// That it cannot be sent is as good as no answer.
			_, _ = c.WriteToIP(question(id, sequence), &net.IPAddr{IP: ip.AsSlice()})
		}
		w.report()
		select {
		case <-tick.C:
		case err := <-heard:
			if ctx.Err() != nil {
				return nil
			}
			return err
		}
	}
}

func (w *Watch) hear(c *net.IPConn, id uint16) error {
	buffer := make([]byte, 64)
	for {
		n, from, err := c.ReadFromIP(buffer)
		if err != nil {
			return fmt.Errorf("receive liveness pings from other nodes: %w", err)
		}
		if n < 8 || buffer[0] != echoReply || binary.BigEndian.Uint16(buffer[4:]) != id {
			continue
		}
		if ip, ok := netip.AddrFromSlice(from.IP.To4()); ok && w.nodes.answer(ip) {
			w.report()
		}
	}
}

// onlyReplies has the kernel keep all other ICMP messages to itself.
func onlyReplies(c *net.IPConn) error {
	const filter = 1 // ICMP_FILTER
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = raw.Control(func(fd uintptr) {
		failed = unix.SetsockoptInt(int(fd), unix.SOL_RAW, filter, ^(1 << echoReply))
	})
	return errors.Join(err, failed)
}

func question(id, sequence uint16) []byte {
	m := []byte{echo, 0, 0, 0}
	m = binary.BigEndian.AppendUint16(m, id)
	m = binary.BigEndian.AppendUint16(m, sequence)
	sum := uint32(echo)<<8 + uint32(id) + uint32(sequence)
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	binary.BigEndian.PutUint16(m[2:], ^uint16(sum))
	return m
}

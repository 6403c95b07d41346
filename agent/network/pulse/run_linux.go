package pulse

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"time"

	"golang.org/x/sys/unix"
)

// The ICMP message types.
const echo, echoReply = 8, 0

// maxReplies limits what one step reads.
const maxReplies = 1024

// Run probes until ctx ends. It reads the replies only when it sends, so they cause no wakeups, and
// none that has arrived counts as a miss.
func (w *Watch) Run(ctx context.Context) error {
	id := uint16(rand.Uint32())
	fd, err := openSocket(id)
	if err != nil {
		return fmt.Errorf("open the ICMP socket for probes of other nodes: %w", err)
	}
	defer unix.Close(fd)
	timer := time.NewTimer(0)
	defer timer.Stop()
	for sequence := uint16(0); ; sequence++ {
		select {
		case <-timer.C:
		case <-ctx.Done():
			return nil
		}
		replies, err := receive(fd)
		if err != nil {
			return fmt.Errorf("receive replies to probes of other nodes: %w", err)
		}
		probes, wait := w.step(time.Now(), replies)
		for _, ip := range probes {
			if ip.Is4() {
				_ = unix.Sendto(fd, request(id, sequence), 0, &unix.SockaddrInet4{Addr: ip.As4()}) // an error counts as a miss
			}
		}
		timer.Reset(wait)
	}
}

// openSocket returns a raw socket that receives only the echo replies with this ID. The pings of
// other programs would fill its buffer.
func openSocket(id uint16) (int, error) {
	fd, err := unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_NONBLOCK|unix.SOCK_CLOEXEC, unix.IPPROTO_ICMP)
	if err != nil {
		return -1, err
	}
	filter := []unix.SockFilter{
		{Code: unix.BPF_LDX | unix.BPF_B | unix.BPF_MSH}, // the length of the IP header
		{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_IND},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: echoReply, Jf: 3},
		{Code: unix.BPF_LD | unix.BPF_H | unix.BPF_IND, K: 4},
		{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: uint32(id), Jf: 1},
		{Code: unix.BPF_RET | unix.BPF_K, K: 128},
		{Code: unix.BPF_RET | unix.BPF_K},
	}
	if err := unix.SetsockoptSockFprog(fd, unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}); err != nil {
		return -1, errors.Join(err, unix.Close(fd))
	}
	return fd, nil
}

// receive returns the senders of the replies that wait in the socket.
func receive(fd int) (senders []netip.Addr, err error) {
	var buffer [128]byte
	for range maxReplies {
		_, from, err := unix.Recvfrom(fd, buffer[:], 0)
		if errors.Is(err, unix.EAGAIN) {
			break
		}
		if err != nil {
			return nil, err
		}
		if address, ok := from.(*unix.SockaddrInet4); ok {
			senders = append(senders, netip.AddrFrom4(address.Addr))
		}
	}
	return senders, nil
}

func request(id, sequence uint16) []byte {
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

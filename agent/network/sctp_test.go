package network

import (
	"encoding/binary"
	"hash/crc32"
	"net/netip"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/service"
)

// sctpInit is the first packet of an SCTP association.
func sctpInit(from, to uint16) []byte {
	b := make([]byte, 12+20)
	binary.BigEndian.PutUint16(b, from)
	binary.BigEndian.PutUint16(b[2:], to)
	b[12], b[15] = 1, 20 // INIT, and its length
	for i := 16; i < len(b); i++ {
		b[i] = 1 // tag, window, streams, number: any
	}
	binary.LittleEndian.PutUint32(b[8:], sctpChecksum(b))
	return b
}

func sctpChecksum(b []byte) uint32 {
	b = append([]byte(nil), b...)
	clear(b[8:12])
	return crc32.Checksum(b, crc32.MakeTable(crc32.Castagnoli))
}

// TestSCTPService: an association that begins at a Service's address gets to the port of its
// endpoint, also on a node that has no SCTP itself.
func TestSCTPService(t *testing.T) {
	p := newPair(t)
	p.set(service.Service{Name: service.Name{Namespace: "default", Name: "sig"}, ClusterIP: ipOf("10.43.0.7"),
		Ports: []service.Port{{Name: "sig", Protocol: unix.IPPROTO_SCTP, Port: 80}}}, map[string]string{netip.AddrPortFrom(p.ipB, 3868).String(): "b"})
	p.sync(t)
	var fd int
	if err := inNetNS(p.podB, func() (err error) {
		fd, err = unix.Socket(unix.AF_INET, unix.SOCK_RAW, unix.IPPROTO_SCTP)
		return err
	}); err != nil {
		t.Fatal(err)
	}
	defer unix.Close(fd)
	to := netip.MustParseAddr("10.43.0.7")
	got := arrives(t, fd, func() error {
		return inNetNS(p.podA, func() error { return rawSend(ipPacket(p.ipA, to, unix.IPPROTO_SCTP, 64, sctpInit(999, 80)), to) })
	})[20:]
	if port := binary.BigEndian.Uint16(got[2:]); port != 3868 || binary.LittleEndian.Uint32(got[8:]) != sctpChecksum(got) {
		t.Errorf("port %d, checksum %x, want 3868 and %x", port, got[8:12], sctpChecksum(got))
	}
}

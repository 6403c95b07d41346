package firewall

import (
	"encoding/binary"
	"net/netip"
	"testing"
)

// FuzzPort feeds any bytes to what interprets rules and files. Package network compares it with the kernel.
func FuzzPort(f *testing.F) {
	entry := make([]byte, legacy4.entrySize+extensionSize+8)
	binary.NativeEndian.PutUint16(entry[legacy4.offsetsAt:], uint16(legacy4.entrySize))
	binary.NativeEndian.PutUint16(entry[legacy4.offsetsAt+2:], uint16(len(entry)))
	f.Add(entry)
	f.Add([]byte("table inet filter { chain input { } }"))
	f.Fuzz(func(t *testing.T, data []byte) {
		declares(string(data), "inet filter", "input")
		p := &syn{to: netip.MustParseAddrPort("192.0.2.1:9876")}
		matches := []match{p.matchExtension("multiport", data), p.matchExtension("conntrack", data)}
		if r, _, _, err := legacy4.parseEntry(data); err == nil {
			matches = append(matches, legacy4.effect(p, r).match)
		}
		for _, m := range matches {
			if m < never || m > always {
				t.Errorf("the match is %d", m)
			}
		}
	})
}

package firewall

import (
	"encoding/binary"
	"slices"
	"testing"
)

// FuzzParse: a table that changes between two system calls can be anything. Package network tests
// this one against the kernel and the real programs.
func FuzzParse(f *testing.F) {
	const entrySize = 112
	entry := func(verdict int32) []byte {
		e := make([]byte, entrySize+extensionSize+8)
		binary.NativeEndian.PutUint16(e[88:], entrySize)
		binary.NativeEndian.PutUint16(e[90:], uint16(len(e)))
		binary.NativeEndian.PutUint32(e[entrySize+extensionSize:], uint32(verdict))
		return e
	}
	f.Add(slices.Concat(entry(0), entry(-1), entry(-2)), uint32(len(entry(0))))
	f.Fuzz(func(t *testing.T, data []byte, policy uint32) {
		parseRule(data)
		table, err := []*legacy{legacy4, legacy6}[policy%2].parse(&legacyInfo{First: [5]uint32{0, 1, 0, 1}, Policy: [5]uint32{2: policy}}, data)
		if err != nil {
			return
		}
		for _, b := range table.bases {
			if at, _ := table.plan(b, true); at > len(table.chains[b.name]) || (at != nowhere) && !table.describe(b).DefaultDeny {
				t.Errorf("position %d in %+v", at, table)
			}
		}
	})
}

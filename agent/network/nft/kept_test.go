package nft

import (
	"encoding/binary"
	"errors"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// TestPruneWhileElementsExpire prunes a large map in which an element expires every millisecond.
func TestPruneWhileElementsExpire(t *testing.T) {
	const size, expiring = 1 << 16, 15000
	w := newTestWriter(t)
	table := &Table{Sets: []Set{{Name: "map", Key: []Type{Address, Protocol, Port, Address}, Data: []Type{Address, Port}, Timeout: time.Hour, Size: size, Kept: true}}}
	if _, err := w.Sync(table); err != nil {
		t.Fatal(err)
	}
	list := make([]keptElement, size)
	for i := range list {
		binary.BigEndian.PutUint32(list[i].Key[:], uint32(i))
		if list[i].milliseconds = uint64(10 + i); i >= expiring {
			list[i].milliseconds, list[i].Data[0] = 3600_000, byte(1+i%2)
		}
	}
	b := newBatch(IPv4, w.name)
	b.addKept(&table.Sets[0], list)
	if err := w.commit(b, table); err != nil {
		t.Fatal(err)
	}
	for round, seen := 0, [3]int{}; seen[1] != (size-expiring)/2 || seen[2] != 0; round++ {
		if round == 100 { // a dump may miss elements
			t.Fatalf("expiring, kept and stale elements: %v", seen)
		}
		seen = [3]int{}
		began, reading := time.Now(), time.Duration(0)
		err := w.Prune("map", func(e Element) bool {
			if reading == 0 {
				reading = time.Since(began)
			}
			seen[e.Data[0]]++
			return e.Data[0] == 1
		})
		t.Log(seen, time.Since(began), err)
		// A pause of the process can outlast Prune's margin. Then the agent syncs, and prunes again.
		if errors.Is(err, unix.ENOENT) && time.Since(began) > reading+pruneMargin {
			_, err = w.Sync(table)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

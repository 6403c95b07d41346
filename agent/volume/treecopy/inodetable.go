package treecopy

import (
	"encoding/binary"
	"hash/maphash"
)

const (
	// A slot has an inode's device and number, and its value. The value 0 marks a free slot.
	slotSize = 24
	minSlots = 1 << 10
	// neighbors is how many consecutive inode numbers get adjacent slots. The files of a directory mostly have
	// such numbers, so their lookups share a page.
	neighbors = 32
)

// inodeTable numbers inodes from 1. It is a hash table with open addressing, in a scratch file.
type inodeTable struct {
	file *scratch
	seed maphash.Seed
	// slots is a power of two, and at least twice count.
	slots, count int64
}

func (s *scratchSpace) newInodeTable() *inodeTable {
	return &inodeTable{file: s.newScratch(), seed: maphash.MakeSeed(), slots: minSlots}
}

func (t *inodeTable) close() { t.file.close() }

// find returns an inode's slot and its value, or else the free slot for it and 0.
func (t *inodeTable) find(id inodeID) (slot, value int64, err error) {
	position := maphash.Comparable(t.seed, inodeID{id.device, id.number / neighbors}) + id.number%neighbors
	for ; ; position += neighbors + 1 { // an odd step reaches every slot
		slot = int64(position & uint64(t.slots-1))
		occupant, value, err := readSlot(t.file, slot)
		if err != nil || value == 0 || occupant == id {
			return slot, value, err
		}
	}
}

// add returns the value of an inode that the table lacks.
func (t *inodeTable) add(id inodeID) (int64, error) {
	t.count++
	if 2*t.count > t.slots {
		if err := t.grow(); err != nil {
			return 0, err
		}
	}
	return t.count, t.put(id, t.count)
}

func (t *inodeTable) put(id inodeID, value int64) error {
	slot, _, err := t.find(id)
	if err != nil {
		return err
	}
	var data [slotSize]byte
	return t.file.writeAt(fields(data[:0]).hash(id.device).hash(id.number).hash(uint64(value)), slot*slotSize)
}

func (t *inodeTable) grow() error {
	old, oldSlots := t.file, t.slots
	defer old.close()
	t.file = old.space.newScratch()
	t.slots *= 2
	for slot := range oldSlots {
		id, value, err := readSlot(old, slot)
		if err == nil && value != 0 {
			err = t.put(id, value)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func readSlot(file *scratch, slot int64) (id inodeID, value int64, err error) {
	var data [slotSize]byte
	err = file.readAt(data[:], slot*slotSize)
	word := func(i int) uint64 { return binary.LittleEndian.Uint64(data[8*i:]) }
	return inodeID{word(0), word(1)}, int64(word(2)), err
}

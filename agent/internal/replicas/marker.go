package replicas

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"os"
	"path/filepath"
)

const (
	markerFile    = "marker"
	markerVersion = 1
	// The file has two slots, each a CRC-32 of the JSON that follows it, padded with zeros. A write replaces
	// the older one in place, so it needs no free space, and a torn one leaves the other.
	slotSize = 4096
)

// marker is the newest record that a copy's files have seen. It shows when either is older than it
// seems: the files, after a rollback of the machine's disk, or the record, after one of the servers.
type marker struct {
	Version int    `json:"version"`
	Epoch   uint64 `json:"epoch"`
	Peer    string `json:"peer"`

	slot int64
}

// loadMarker returns fs.ErrNotExist for a copy without files.
func loadMarker(dir string) (marker, error) {
	data, err := os.ReadFile(filepath.Join(dir, markerFile))
	if err != nil {
		return marker{}, err
	}
	return parseMarker(data)
}

// parseMarker takes a damaged marker for the oldest possible one.
func parseMarker(data []byte) (newest marker, err error) {
	for slot := int64(0); slot < 2 && len(data) >= slotSize; slot, data = slot+1, data[slotSize:] {
		m, text := marker{slot: slot}, bytes.TrimRight(data[4:slotSize], "\x00")
		if crc32.ChecksumIEEE(text) != binary.BigEndian.Uint32(data) || json.Unmarshal(text, &m) != nil {
			continue
		}
		if m.Version != markerVersion {
			return marker{}, fmt.Errorf("its files have version %d: upgrade the agent", m.Version)
		}
		if m.Epoch >= newest.Epoch {
			newest = m
		}
	}
	return newest, nil
}

// save writes the marker's successor, and returns it.
func (m marker) save(dir string, epoch uint64, peer string) (marker, error) {
	next := marker{Version: markerVersion, Epoch: epoch, Peer: peer, slot: 1 - m.slot}
	text, err := json.Marshal(next)
	if err != nil {
		return m, err
	}
	data := make([]byte, slotSize)
	binary.BigEndian.PutUint32(data, crc32.ChecksumIEEE(text))
	copy(data[4:], text)
	f, err := os.OpenFile(filepath.Join(dir, markerFile), os.O_WRONLY, 0)
	if err != nil {
		return m, err
	}
	_, err = f.WriteAt(data, next.slot*slotSize)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return m, err
	}
	return next, nil
}

func createMarker(dir string, epoch uint64, peer string) error {
	if err := os.WriteFile(filepath.Join(dir, markerFile), make([]byte, 2*slotSize), 0o600); err != nil {
		return err
	}
	_, err := marker{}.save(dir, epoch, peer)
	return err
}

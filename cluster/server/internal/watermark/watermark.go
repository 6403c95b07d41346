// Package watermark records outside a data directory how far its server's log was committed.
//
// An older copy of a directory is consistent, so nothing in it shows that entries are missing. A
// server that voted with it could elect a leader without acknowledged writes. The watermark is an
// extended attribute of the parent directory, so it stays when the data directory is replaced.
//
// It is written after the entries are durable, and is never synced. So it can only be too low, which
// hides a loss but invents none.
package watermark

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"golang.org/x/sys/unix"
)

// attributePrefix is followed by the data directory's name. The value is "SERVER-ID INDEX PEER-ID...".
const attributePrefix = "user.shepherd.committed."

// Mark is the watermark of one path. It is safe for concurrent use.
type Mark struct {
	parent, attribute string

	mu    sync.Mutex
	id    string
	index uint64
	peers []string
}

// Read returns the watermark of a data directory. A missing or unreadable one is 0.
func Read(dataDir string) *Mark {
	dataDir = filepath.Clean(dataDir)
	m := &Mark{parent: filepath.Dir(dataDir), attribute: attributePrefix + filepath.Base(dataDir)}
	value := make([]byte, 4096)
	size, err := unix.Getxattr(m.parent, m.attribute, value)
	if err == nil {
		_, _ = fmt.Sscan(string(value[:size]), &m.id, &m.index) // an error leaves the index at 0
		words := strings.Fields(string(value[:size]))
		m.peers = words[min(2, len(words)):]
	}
	return m
}

// Index returns a committed entry that the server with this ID has stored, or 0.
func (m *Mark) Index(id string) uint64 {
	m.mu.Lock()
	defer m.mu.Unlock()
	if id != m.id {
		return 0
	}
	return m.index
}

// Peers returns the IDs of the other members at the last Set. They are read only.
func (m *Mark) Peers() []string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.peers
}

// RemovalCommand is how an operator discards the watermark.
func (m *Mark) RemovalCommand() string {
	return fmt.Sprintf("setfattr -x %q %q", m.attribute, m.parent)
}

// Set moves the watermark. After an error it has moved only for this process.
func (m *Mark) Set(id string, index uint64, peers ...string) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.id, m.index, m.peers = id, index, peers
	if err := unix.Setxattr(m.parent, m.attribute, fmt.Appendf(nil, "%s %d %s", id, index, strings.Join(peers, " ")), 0); err != nil {
		return &os.PathError{Op: "setxattr", Path: m.parent, Err: err}
	}
	return nil
}

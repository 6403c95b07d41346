package datareport

import (
	"context"
	"encoding/binary"
	"fmt"
	"os"
	"strconv"
	"sync"

	"golang.org/x/sys/unix"
)

// Notifier tells of the next change in a directory. All pods share its one inotify instance, because containers that
// run as root draw on the same limit of instances. It is safe for concurrent use.
type Notifier struct {
	events *os.File

	mu      sync.Mutex
	waiting map[int32]func() // by watch descriptor
}

// NewNotifier returns a Notifier. It is closed when the context of Run ends.
func NewNotifier() (*Notifier, error) {
	fd, err := unix.InotifyInit1(unix.IN_CLOEXEC | unix.IN_NONBLOCK)
	if err != nil {
		return nil, fmt.Errorf("create an inotify instance: %w", err)
	}
	return &Notifier{events: os.NewFile(uintptr(fd), "inotify"), waiting: map[int32]func(){}}, nil
}

// once calls changed at the directory's next change. The kernel then ends the watch, so a busy writer costs one event.
// It also ends the watch when the directory is removed.
func (n *Notifier) once(dir *os.File, changed func()) error {
	const mask = unix.IN_CREATE | unix.IN_MODIFY | unix.IN_MOVED_TO | unix.IN_ONESHOT
	conn, err := n.events.SyscallConn()
	if err != nil {
		return err
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	var watch int
	var watchErr error
	err = conn.Control(func(fd uintptr) { // by the descriptor, because the pod can replace any part of the path with a link
		watch, watchErr = unix.InotifyAddWatch(int(fd), "/proc/self/fd/"+strconv.Itoa(int(dir.Fd())), mask)
	})
	if err != nil {
		return err
	}
	if watchErr != nil {
		return fmt.Errorf("add an inotify watch: %w", watchErr)
	}
	n.waiting[int32(watch)] = changed
	return nil
}

// Run delivers changes until ctx ends.
func (n *Notifier) Run(ctx context.Context) error {
	context.AfterFunc(ctx, func() { _ = n.events.Close() }) // this ends the read
	buffer := make([]byte, 16<<10)
	for {
		size, err := n.events.Read(buffer)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return fmt.Errorf("read inotify events: %w", err)
		}
		for events := buffer[:size]; len(events) > 0; {
			var event unix.InotifyEvent
			header, err := binary.Decode(events, binary.NativeEndian, &event)
			if err != nil {
				return fmt.Errorf("read inotify events: %w", err)
			}
			n.deliver(event.Wd)
			events = events[header+int(event.Len):]
		}
	}
}

func (n *Notifier) deliver(watch int32) {
	n.mu.Lock()
	changed := n.waiting[watch]
	delete(n.waiting, watch)
	n.mu.Unlock()
	if changed != nil {
		changed()
	}
}

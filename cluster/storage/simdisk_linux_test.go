package storage

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"unsafe"

	"golang.org/x/sys/unix"
)

// thread runs jobs, and stops at each of their writes and syncs, by seccomp_unotify(2). So the test sees
// the system calls of the real code and of bbolt, and decides their order and their results.
type thread struct {
	t        *testing.T
	listener int
	jobs     chan func()
	ended    chan struct{} // orders a job before what follows it; the race detector does not see seccomp
	call     *systemCall   // at which the job has stopped; nil if there is no job
}

// systemCall is the kernel's struct seccomp_notif.
type systemCall struct {
	id     uint64
	_      [8]byte
	number int32
	_      [12]byte
	args   [6]uint64
}

func (c *systemCall) isSync() bool {
	return c.number == unix.SYS_FSYNC || c.number == unix.SYS_FDATASYNC
}

func newThread(t *testing.T) *thread {
	return newThreadFor(t, unix.SYS_PWRITE64, unix.SYS_FTRUNCATE, unix.SYS_FSYNC, unix.SYS_FDATASYNC, unix.SYS_FADVISE64)
}

// newThreadFor returns a thread that stops at these calls, of which fsync must be one.
func newThreadFor(t *testing.T, calls ...uint32) *thread {
	th := &thread{t: t, jobs: make(chan func()), ended: make(chan struct{})}
	filtered := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread ends with this goroutine, and its filter with it
		filtered <- th.filter(calls)
		for job := range th.jobs {
			job()
			_ = unix.Fsync(-1) // tells that the job has ended
			th.ended <- struct{}{}
		}
	}()
	t.Cleanup(func() { close(th.jobs) })
	if err := <-filtered; errors.Is(err, unix.EINVAL) {
		t.Skip("the test needs Linux 5.19")
	} else {
		must(t, err)
	}
	t.Cleanup(func() { must(t, unix.Close(th.listener)) })
	return th
}

func (th *thread) filter(calls []uint32) error {
	program := []unix.SockFilter{{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}}
	for i, number := range calls {
		program = append(program, unix.SockFilter{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: number, Jt: uint8(len(calls) - i)})
	}
	program = append(program, unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
		unix.SockFilter{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF})
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return err
	}
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	fd, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags,
		uintptr(unsafe.Pointer(&unix.SockFprog{Len: uint16(len(program)), Filter: &program[0]})))
	if errno != 0 {
		return errno
	}
	th.listener = int(fd)
	return nil
}

// start runs a job until its first call.
func (th *thread) start(job func()) {
	th.jobs <- job
	th.await()
}

// resume ends the current call with a result, and runs the job until its next one.
func (th *thread) resume(result int, errno unix.Errno) {
	th.respond(result, errno)
	th.await()
}

func (th *thread) await() {
	th.call = new(systemCall)
	th.ioctl(unix.SECCOMP_IOCTL_NOTIF_RECV, unsafe.Pointer(th.call))
	if int32(th.call.args[0]) == -1 {
		th.respond(0, 0)
		<-th.ended
		th.call = nil
	}
}

func (th *thread) respond(result int, errno unix.Errno) {
	response := struct {
		id           uint64
		result       int64
		errno, flags int32
	}{id: th.call.id, result: int64(result), errno: -int32(errno)}
	th.ioctl(unix.SECCOMP_IOCTL_NOTIF_SEND, unsafe.Pointer(&response))
}

func (th *thread) ioctl(request uintptr, argument unsafe.Pointer) {
	for {
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, uintptr(th.listener), request, uintptr(argument))
		restarted := errno == unix.ENOENT && request == unix.SECCOMP_IOCTL_NOTIF_RECV // a signal came before it was received
		if errno == 0 {
			return
		}
		if errno != unix.EINTR && !restarted {
			th.t.Fatalf("seccomp: %v", errno)
		}
	}
}

const sector = 512

// simDisk knows what of a directory's files has reached the disk. The real files play the page cache.
type simDisk struct {
	t     *testing.T
	rand  *rand.Rand
	dir   string
	files map[uint64]*simFile // by inode
	names map[string]*simFile // the durable ones

	failSyncs float64 // the share of syncs that fail
	space     space
	// garbles lets a power cut leave noise in the journal's sectors that are written now.
	garbles bool
}

type space int

const (
	ample      space = iota
	noNewPages       // a full disk
	noWrites         // a full disk that copies on write
)

type simFile struct {
	pin     *os.File // keeps the inode's number from being used again
	durable []byte
	size    int // in the page cache
	pending []simWrite
	written map[int]bool // the pages that have space on the disk
}

type simWrite struct {
	at      int
	data    []byte
	garbles bool
}

var logNames = []string{LogFile, JournalFile}

// mount replaces the files by an image.
func (d *simDisk) mount(image map[string][]byte) {
	d.unmount()
	d.files, d.names = map[uint64]*simFile{}, map[string]*simFile{}
	for _, name := range logNames {
		path := filepath.Join(d.dir, name)
		must(d.t, os.RemoveAll(path))
		if content, exists := image[name]; exists {
			must(d.t, os.WriteFile(path, content, 0o600))
			f := d.fileAt(path)
			f.durable, f.size, d.names[name] = content, len(content), f
			for page := range len(content) / blockSize {
				f.written[page] = true
			}
		}
	}
}

func (d *simDisk) unmount() {
	for _, f := range d.files {
		must(d.t, f.pin.Close())
	}
	d.files = nil
}

// fileAt returns nil for a directory, and for a path that does not exist.
func (d *simDisk) fileAt(path string) *simFile {
	var stat unix.Stat_t
	err := unix.Stat(path, &stat)
	if errors.Is(err, fs.ErrNotExist) || stat.Mode&unix.S_IFMT == unix.S_IFDIR {
		return nil
	}
	must(d.t, err)
	if d.files[stat.Ino] == nil {
		pin, err := os.Open(path)
		must(d.t, err)
		d.files[stat.Ino] = &simFile{pin: pin, written: map[int]bool{}}
	}
	return d.files[stat.Ino]
}

func (d *simDisk) fileOf(c *systemCall) *simFile {
	return d.fileAt(fmt.Sprint("/proc/self/fd/", int32(c.args[0])))
}

// execute makes a call, or fails it.
func (d *simDisk) execute(c *systemCall) (int, unix.Errno) {
	f := d.fileOf(c)
	switch {
	case c.isSync():
		return 0, d.sync(f)
	case c.number == unix.SYS_FADVISE64:
		if c.args[3] == unix.FADV_DONTNEED && f == d.journal() {
			d.evict(f)
		}
		return 0, 0
	case c.number == unix.SYS_FTRUNCATE:
		f.size = int(c.args[1])
		must(d.t, unix.Ftruncate(int(c.args[0]), int64(f.size)))
		return 0, 0
	}
	at, size := int(c.args[3]), 0
	for size < int(c.args[2]) && d.hasSpace(f, (at+size)/blockSize) {
		f.written[(at+size)/blockSize] = true
		size = min(size+blockSize, int(c.args[2]))
	}
	if size == 0 {
		return 0, unix.ENOSPC
	}
	data := d.write(f, c, size)
	f.pending = append(f.pending, simWrite{at, data, d.garbles && f == d.journal()})
	f.size = max(f.size, at+size)
	return size, 0
}

func (d *simDisk) journal() *simFile { return d.fileAt(filepath.Join(d.dir, JournalFile)) }

// evict drops the journal's clean pages from the page cache, and with them what a failed sync has left there.
func (d *simDisk) evict(f *simFile) {
	file, err := os.OpenFile(filepath.Join(d.dir, JournalFile), os.O_WRONLY, 0)
	must(d.t, err)
	_, err = file.WriteAt(f.content(f.size, func() bool { return true }, nil), 0)
	must(d.t, err, file.Close())
}

// write makes a call of pwrite with the first bytes of its buffer, and returns those.
// Only the kernel reads the buffer, which belongs to the goroutine that has stopped.
func (d *simDisk) write(f *simFile, c *systemCall, size int) []byte {
	fd, buffer, at := uintptr(c.args[0]), uintptr(c.args[1]), uintptr(c.args[3])
	written, _, errno := unix.Syscall6(unix.SYS_PWRITE64, fd, buffer, uintptr(size), at, 0, 0)
	if int(written) != size {
		d.t.Fatalf("wrote %d of %d bytes: %v", int(written), size, errno)
	}
	data := make([]byte, size)
	_, err := f.pin.ReadAt(data, int64(at))
	must(d.t, err)
	return data
}

func (d *simDisk) hasSpace(f *simFile, page int) bool {
	switch d.space {
	case noNewPages:
		return f.written[page]
	case noWrites:
		return d.rand.IntN(4) == 0 // so some writes are short
	}
	return true
}

// sync is that of Linux: after a failure, the page cache keeps sectors that no later sync writes.
func (d *simDisk) sync(f *simFile) unix.Errno {
	fails := d.rand.Float64() < d.failSyncs
	switch {
	case f == nil && !fails:
		for _, name := range logNames {
			d.names[name] = d.fileAt(filepath.Join(d.dir, name))
		}
	case f != nil && !fails:
		f.durable, f.pending = f.content(f.size, func() bool { return true }, nil), nil
	case f != nil:
		f.durable, f.pending = f.content(max(f.size, len(f.durable)), d.someSectors(f), nil), nil
	}
	if fails {
		return unix.EIO
	}
	return 0
}

// someSectors returns a choice among the pending sectors: none, all, all but one, or any.
func (d *simDisk) someSectors(f *simFile) func() bool {
	count := 0
	for _, w := range f.pending {
		count += (len(w.data) + sector - 1) / sector
	}
	untilLost := d.rand.IntN(count + 1)
	return []func() bool{
		func() bool { return false },
		func() bool { return true },
		func() bool { untilLost--; return untilLost != -1 },
		func() bool { return d.rand.IntN(2) == 0 },
	}[d.rand.IntN(4)]
}

// content returns the file with some of its pending sectors. With noise, it may garble the others.
func (f *simFile) content(size int, reaches func() bool, noise *rand.Rand) []byte {
	if len(f.pending) == 0 && size == len(f.durable) {
		return f.durable
	}
	content := make([]byte, size)
	copy(content, f.durable)
	for _, w := range f.pending {
		for offset := 0; offset < len(w.data) && w.at+offset < size; offset += sector {
			if reaches() {
				copy(content[w.at+offset:], w.data[offset:min(offset+sector, len(w.data))])
			} else if noise != nil && w.garbles && noise.IntN(4) == 0 {
				content[w.at+offset+noise.IntN(32)] ^= 0xA5
			}
		}
	}
	return content
}

// powerCut returns what a power cut may leave now. It changes nothing.
func (d *simDisk) powerCut() map[string][]byte {
	image := map[string][]byte{}
	for _, name := range logNames {
		f := d.names[name]
		if d.rand.IntN(2) == 0 {
			f = d.fileAt(filepath.Join(d.dir, name))
		}
		if f != nil {
			size := []int{len(f.durable), f.size}[d.rand.IntN(2)]
			image[name] = f.content(size, d.someSectors(f), d.rand)
		}
	}
	return image
}

// flashPage is the unit that a power cut can destroy on flash. Its other block is not being written.
const flashPage = 2 * blockSize

// tearFlashPage returns a journal in which the flash page of a sector in flight is destroyed, and that page's first block.
// It returns nil if no sector is in flight.
func (d *simDisk) tearFlashPage(journal []byte) (torn []byte, block uint64) {
	f := d.journal()
	if f == nil || len(f.pending) == 0 {
		return nil, 0
	}
	w := f.pending[d.rand.IntN(len(f.pending))]
	at := (w.at + d.rand.IntN(len(w.data))) / flashPage * flashPage
	if at+flashPage > len(journal) {
		return nil, 0
	}
	torn = bytes.Clone(journal)
	page := torn[at:][:flashPage]
	switch d.rand.IntN(3) {
	case 0:
		clear(page)
	case 1:
		copy(page, bytes.Repeat([]byte{0xFF}, flashPage))
	default:
		for i := 0; i < flashPage; i += 8 {
			order.PutUint64(page[i:], d.rand.Uint64())
		}
	}
	return torn, uint64(at / blockSize)
}

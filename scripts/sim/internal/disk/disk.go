// Package disk is the file system of a simulated machine, at the level of system calls. A real
// directory plays the page cache, so bbolt can map its file. A model beside it knows what has
// reached the disk, and replaces the directory after a power cut.
//
// The model is that of ext4 and XFS. Names change in order, and any fsync commits the changes before
// it. A file's data is durable only after its own fsync. /run is in memory.
package disk

import (
	"errors"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// commitInterval is the age at which a change of names is durable without an fsync.
const commitInterval = 5 * time.Second

// Disk is for the inside of rt.Run. Its methods, except Handle and Resolve, must be called outside any process.
type Disk struct {
	// Full makes writes fail with ENOSPC. Delay is added to each fsync.
	Full  bool
	Delay time.Duration

	root, hosts   string
	live, durable tree
	journal       []change // what live has and durable lacks
	committed     int      // how many changes have left the journal
	files         map[uintptr]*openFile
	syncing       chan struct{}
	binds         []bind
	attributes    map[attribute]string
}

type change struct {
	apply func(tree)
	at    time.Time
}

type openFile struct {
	path   string
	inode  *inode // nil if it was opened through a symbolic link
	locked bool
}

// New returns a disk that has only /etc/hosts. Its page cache is the directory root.
func New(root, hosts string) (*Disk, error) {
	d := &Disk{root: root, hosts: hosts, syncing: make(chan struct{})}
	return d, d.Wipe()
}

// Path returns the real path of a file, for reading.
func (d *Disk) Path(path string) string { return filepath.Join(d.root, path) }

// linkTarget returns what a symbolic link holds in the real directory, so that it stays below the root.
func (d *Disk) linkTarget(target string) string {
	if filepath.IsAbs(target) {
		return d.Path(filepath.Clean(target))
	}
	return target
}

// Resolve replaces /proc/self/fd/N at the start of a path by the path of that open file.
func (d *Disk) Resolve(path string) string {
	rest, ok := strings.CutPrefix(path, "/proc/self/fd/")
	number, below, _ := strings.Cut(rest, "/")
	if fd, err := strconv.Atoi(number); ok && err == nil && d.files[uintptr(fd)] != nil {
		return filepath.Join(d.files[uintptr(fd)].path, below)
	}
	return path
}

// Syncing returns a channel that is closed when the next fsync begins.
func (d *Disk) Syncing() <-chan struct{} { return d.syncing }

func (d *Disk) change(apply func(tree)) {
	apply(d.live)
	d.journal = append(d.journal, change{apply, time.Now()})
}

// commit makes the first count changes of the journal durable.
func (d *Disk) commit(count int) {
	for _, c := range d.journal[:count] {
		c.apply(d.durable)
	}
	d.journal, d.committed = d.journal[count:], d.committed+count
}

// Release frees the locks of a process that was killed.
func (d *Disk) Release() (err error) {
	for fd, f := range d.files {
		if f.locked {
			err = errors.Join(err, syscall.Flock(int(fd), syscall.LOCK_UN))
		}
	}
	clear(d.files)
	return err
}

// Loss is what a power cut has destroyed.
type Loss struct {
	// Lost files have none of their unsynced writes, and Torn ones a part.
	Lost, Torn []string
	// Changes is the number of creations, renames and removals that were undone.
	Changes int
}

// PowerCut loses or tears what was not synced. No process may use the disk.
func (d *Disk) PowerCut() (loss Loss, err error) {
	for len(d.journal) > 0 && time.Since(d.journal[0].at) >= commitInterval {
		d.commit(1)
	}
	d.commit(rand.N(len(d.journal) + 1))
	loss.Changes = len(d.journal)
	maps.DeleteFunc(d.durable, func(path string, _ *inode) bool { return strings.HasPrefix(path, "/run/") })
	for _, path := range d.durable.paths() {
		if lost, kept := d.durable[path].crash(); lost && kept {
			loss.Torn = append(loss.Torn, path)
		} else if lost {
			loss.Lost = append(loss.Lost, path)
		}
	}
	return loss, d.mount()
}

// Wipe replaces the disk with a new one. No process may use it.
func (d *Disk) Wipe() error {
	d.attributes = map[attribute]string{}
	dir := func() *inode { return &inode{mode: fs.ModeDir | 0o755} }
	d.durable = tree{"/": dir(), "/proc": dir(), "/proc/thread-self": dir(), mountTable: {mode: 0o644, data: []byte(rootMount)},
		"/proc/self": dir(), "/proc/self/mountinfo": {mode: 0o644, data: []byte(rootMount)},
		"/etc": dir(), "/etc/hosts": {mode: 0o644, data: []byte(d.hosts)}}
	return d.mount()
}

// mount fills the page cache from the durable state.
func (d *Disk) mount() error {
	d.live, d.journal, d.binds, d.files = maps.Clone(d.durable), nil, nil, map[uintptr]*openFile{}
	if err := os.RemoveAll(d.root); err != nil {
		return err
	}
	for _, path := range d.live.paths() {
		var err error
		switch n := d.live[path]; n.mode.Type() {
		case fs.ModeDir:
			err = os.Mkdir(d.Path(path), n.mode.Perm())
		case fs.ModeSymlink:
			err = os.Symlink(d.linkTarget(string(n.data)), d.Path(path))
		case fs.ModeSocket:
			err = syscall.Mknod(d.Path(path), syscall.S_IFSOCK|uint32(n.mode.Perm()), 0)
		default:
			err = os.WriteFile(d.Path(path), n.data, n.mode.Perm())
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// Rot flips one bit in a file that may accepts, on the disk and in the page cache. Half of the time it
// takes the preferred file. It returns where, or "" if there is no data.
func (d *Disk) Rot(may func(path string) bool, preferred string) (path string, at int, err error) {
	paths := slices.DeleteFunc(d.live.paths(), func(path string) bool {
		n := d.live[path]
		return !may(path) || !n.mode.IsRegular() || !slices.ContainsFunc(n.data, func(b byte) bool { return b != 0 })
	})
	if len(paths) == 0 {
		return "", 0, nil
	}
	path = paths[rand.N(len(paths))]
	if slices.Contains(paths, preferred) && rand.N(2) == 0 {
		path = preferred
	}
	n := d.live[path]
	n.sync(len(n.pending))
	var used []int // most zeros are unused space
	for i, b := range n.data {
		if b != 0 {
			used = append(used, i)
		}
	}
	if len(used) == 0 {
		return "", 0, nil
	}
	at = used[rand.N(len(used))]
	n.data[at] ^= 1 << rand.N(8)
	f, err := os.OpenFile(d.Path(path), os.O_WRONLY, 0)
	if err != nil {
		return "", 0, err
	}
	_, err = f.WriteAt(n.data[at:at+1], int64(at))
	return path, at, errors.Join(err, f.Close())
}

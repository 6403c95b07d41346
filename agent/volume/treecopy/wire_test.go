package treecopy

import (
	"bytes"
	"errors"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/disktest"
	"github.com/shepherd-project/shepherd/agent/volume/volumedir"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// recorded is a peer that has sent its bytes already, and ignores what it gets.
type recorded struct {
	net.Conn
	in io.Reader
}

func replay(data []byte) recorded { return recorded{in: bytes.NewReader(data)} }

func (r recorded) Read(data []byte) (int, error) { return r.in.Read(data) }
func (recorded) Write(data []byte) (int, error)  { return len(data), nil }
func (recorded) Close() error                    { return nil }
func (recorded) SetDeadline(time.Time) error     { return nil }
func (recorded) SetReadDeadline(time.Time) error { return nil }

func encode(k kind, f fields) []byte {
	var out bytes.Buffer
	if err := newStream(&out).send(k, f); err != nil {
		panic(err)
	}
	return out.Bytes()
}

func pathField(path string) fields { return fields{}.text(path) }

func makeFrame(path string, mode uint32, device uint64, target string) []byte {
	return encode(kindMake, pathField(path).number(uint64(mode)).number(device).text(target))
}

func attributesFrame(path string, n inode) []byte {
	return encode(kindAttributes, pathField(path).attributes(&n).time(n.atime))
}

var greeting = slices.Concat(
	encode(kindHello, fields{}.number(protocolVersion).hash(1).size(minBlockSize).size(1).text("data")),
	encode(kindSelect, fields{}.size(0)))

// badChanges follow the greeting. The target has the symlinks "up" and "link", which lead to the directory
// "outside" and to the file in it.
var badChanges = map[string][]byte{
	"a parent":                encode(kindCreate, pathField("../outside/new").size(0)),
	"the root's parent":       attributesFrame("..", inode{mode: unix.S_IFDIR}),
	"an absolute path":        encode(kindRemove, pathField("/link")),
	"removing the root":       encode(kindRemove, pathField(".")),
	"creating through a link": encode(kindCreate, pathField("up/new").size(0)),
	"removing through a link": encode(kindRemove, pathField("up/file")),
	"creating at a link":      encode(kindCreate, pathField("link").size(0)),
	"opening a link":          encode(kindOpen, pathField("link").size(0)),
	"the mode of a link":      attributesFrame("link", inode{mode: unix.S_IFREG | 0o777}),
	"linking to a parent":     encode(kindLink, pathField("new").text("../outside/file")),
	"linking through a link":  encode(kindLink, pathField("new").text("up/file")),
	"opening a FIFO": slices.Concat(
		makeFrame("f", unix.S_IFIFO, 0, ""), encode(kindOpen, pathField("f").size(0))),
	"a stamp": attributesFrame(
		".", inode{mode: unix.S_IFDIR, xattrs: []xattr{{volumedir.Attribute, "{}"}}}),
	"a write without a file": encode(kindWrite, fields{}.size(0).text("data")),
	"a write beyond the end": slices.Concat(
		encode(kindCreate, pathField("f").size(2)), encode(kindWrite, fields{}.size(0).text("data"))),
	"a check beyond the end": slices.Concat(
		encode(kindCreate, pathField("f").size(2)), encode(kindCheck, fields{}.size(1).hash(0))),
	"another volume":             encode(kindSelect, fields{}.size(1)),
	"a commit without a listing": encode(kindCommit, nil),
	"a huge frame":               {byte(kindWrite), 0xff, 0xff, 0xff, 0xff},
}

// confined runs work on a thread for which all other file systems are read-only. So a faulty receiver fails the
// test, and does not harm the machine.
func confined(t *testing.T, disk string, work func()) {
	result := make(chan error)
	go func() {
		runtime.LockOSThread() // the thread ends with the goroutine
		err := unix.Unshare(unix.CLONE_NEWNS)
		if err == nil {
			readOnly := &unix.MountAttr{Attr_set: unix.MOUNT_ATTR_RDONLY}
			err = errors.Join(
				unix.MountSetattr(unix.AT_FDCWD, "/", unix.AT_RECURSIVE, readOnly),
				unix.MountSetattr(unix.AT_FDCWD, disk, 0, &unix.MountAttr{Attr_clr: unix.MOUNT_ATTR_RDONLY}))
		}
		if err == nil {
			work()
		}
		result <- err
	}()
	must(t, <-result)
}

// receiveBytes fails the test if a stream changes anything beside the target.
func receiveBytes(t *testing.T, disk string, stream []byte) error {
	dir := tempDir(t, disk)
	target, outside := filepath.Join(dir, "target"), filepath.Join(dir, "outside")
	must(t, os.Mkdir(target, 0o700), os.Mkdir(outside, 0o700), os.WriteFile(outside+"/file", []byte("private"), 0o600),
		os.Symlink("../outside", target+"/up"), os.Symlink("../outside/file", target+"/link"))
	ctimes := func() (list []unix.Timespec) {
		for _, path := range []string{dir, outside, outside + "/file"} {
			var st unix.Stat_t
			must(t, unix.Lstat(path, &st))
			list = append(list, st.Ctim)
		}
		return list
	}
	before, described := ctimes(), disktest.Describe(t, outside)
	request := ReceiveRequest{Volumes: []Volume{{"data", target}}, Spare: unlimited}
	var err error
	confined(t, disk, func() { err = Receive(t.Context(), replay(stream), request) })
	disktest.Compare(t, disktest.Describe(t, outside), described)
	if !slices.Equal(ctimes(), before) {
		t.Error("a file outside of the target has changed")
	}
	return err
}

func TestReceiverRefusesBadChanges(t *testing.T) {
	disk := disktest.Mount(t, "tmpfs", 8<<20)
	for name, change := range badChanges {
		t.Run(name, func(t *testing.T) {
			err := receiveBytes(t, disk, slices.Concat(greeting, change))
			if err == nil || errors.Is(err, ErrConnection) { // it has taken the change, and read on
				t.Errorf("error = %v", err)
			}
		})
	}
}

func TestReceiverNamesAnotherVersion(t *testing.T) {
	hello := encode(kindHello, fields{}.number(protocolVersion+1))
	err := Receive(t.Context(), replay(hello), ReceiveRequest{})
	if err == nil || !strings.Contains(err.Error(), "upgrade both") {
		t.Errorf("error = %v", err)
	}
}

// FuzzReceive runs in a small file system, in which devices cannot be opened.
func FuzzReceive(f *testing.F) {
	testenv.Root(f)
	disk := disktest.Mount(f, "tmpfs", 8<<20)
	must(f, unix.Mount("", disk, "", unix.MS_REMOUNT|unix.MS_NODEV|unix.MS_NOSUID, ""))
	for _, change := range badChanges {
		f.Add(slices.Concat(greeting, change))
	}
	f.Add(slices.Concat(greeting, makeFrame("d", unix.S_IFDIR, 0, ""), encode(kindCreate, pathField("d/f").size(9)),
		encode(kindWrite, fields{}.size(0).text("data")), encode(kindZero, fields{}.size(1).size(2)),
		encode(kindLink, pathField("g").text("d/f")), encode(kindRemove, pathField("d")), encode(kindSync, nil),
		attributesFrame("g", inode{mode: unix.S_IFREG, xattrs: []xattr{{"trusted.a", "b"}}}),
		encode(kindList, nil), encode(kindCommit, nil)))
	f.Fuzz(func(t *testing.T, stream []byte) { _ = receiveBytes(t, disk, stream) })
}

// FuzzInventory gives the sender any listing, and lets it send the differences.
func FuzzInventory(f *testing.F) {
	source := f.TempDir()
	must(f, os.Mkdir(source+"/d", 0o700), os.WriteFile(source+"/d/f", disktest.Random(40_000), 0o600),
		os.Link(source+"/d/f", source+"/g"))
	l := &lister{}
	l.useHashes(1, minBlockSize)
	entry := func(depth int64, name string, mode uint32, size, link int64) []byte {
		return encode(kindEntry, fields{}.record(record{depth, name, l.shapeOf(&inode{mode: mode}), 1, size, link}))
	}
	f.Add(slices.Concat(entry(0, ".", unix.S_IFDIR, 0, 0), entry(1, "d", unix.S_IFDIR, 0, 0),
		entry(2, "f", unix.S_IFREG, 1<<20, 1), encode(kindHashes, fields{}.size(0).hash(1).hash(2)),
		encode(kindHashes, fields{}.size(1).hash(3)), entry(1, "g", unix.S_IFREG, 1<<20, 1), encode(kindDone, nil)))
	f.Add(encode(kindFailure, fields{}.size(1).text("full\x1b[2J")))
	f.Fuzz(func(t *testing.T, stream []byte) {
		s, err := NewSender(replay(stream), SendRequest{Volumes: []Volume{{"data", source}}, Dir: t.TempDir(), Spare: unlimited})
		must(t, err)
		defer s.Close()
		s.useHashes(1, minBlockSize)
		s.ledgers = []*ledger{s.newLedger()}
		if err := (&inventory{lister: s.lister, ledger: s.ledgers[0]}).read(s.stream); err != nil {
			if strings.ContainsAny(err.Error(), "\x1b\n") {
				t.Errorf("the error %q has control characters", err)
			}
			return
		}
		must(t, s.transfer(t.Context(), &pass{settled: time.Unix(0, 0)}))
		_ = s.verify() // it reads the rest
	})
}

func TestEndlessListingIsRefused(t *testing.T) {
	l := &lister{space: smallSpace(t, nothingSpare, 1<<20)}
	l.useHashes(1, minBlockSize)
	dir := record{name: ".", shape: l.shapeOf(&inode{mode: unix.S_IFDIR})}
	listing := slices.Concat(encode(kindEntry, fields{}.record(dir)),
		encode(kindEntry, fields{}.record(record{depth: 1, name: "f", size: 1 << 60})))
	out := bytes.NewBuffer(listing)
	s := newStream(out)
	for index := range int64(1 << 16) {
		must(t, s.send(kindHashes, fields{}.size(index).hash(1)))
	}
	if err := (&inventory{lister: l, ledger: l.newLedger()}).read(s); !errors.Is(err, ErrTooLarge) {
		t.Errorf("error = %v, want %v", err, ErrTooLarge)
	}
}

package treecopy

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/disktest"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/volume/volumedir"
)

// capability is CAP_NET_BIND_SERVICE, as setcap stores it.
var capability = []byte("\x01\x00\x00\x02\x00\x04\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00")

func TestMoveKeepsEverything(t *testing.T) {
	for _, kinds := range [][2]string{{"tmpfs", "tmpfs"}, {"ext4", "ext4"}, {"ext4", "xfs"}, {"xfs", "ext4"}} {
		t.Run(kinds[0]+" to "+kinds[1], func(t *testing.T) {
			m := newMove(t, disktest.Mount(t, kinds[0], 300<<20), disktest.Mount(t, kinds[1], 300<<20), "log")
			disktest.Populate(t, m.source)
			disktest.Populate(t, m.Volumes[1].Path)
			must(t, unix.Mknod(m.at("socket"), unix.S_IFSOCK|0o600, 0), os.Link(m.at("fifo"), m.at("sub/fifo")),
				unix.Setxattr(m.at("setuid"), "security.capability", capability, 0),
				os.Chtimes(m.at("empty"), time.Unix(5, 6), time.Unix(-7, 8)))
			for page := range int64(64) {
				must(t, disktest.WriteAt(m.at("sieve"), []byte("x"), page*3*pageSize))
			}
			s := m.connect(t)
			s.ahead(t)
			// The first would inherit the directory's ACL, and the second would lose its capability.
			must(t, os.Rename(m.at("empty"), m.at("sub/moved")), disktest.WriteAt(m.at("setuid"), []byte("?"), 3),
				unix.Setxattr(m.at("setuid"), "security.capability", capability, 0))
			m.finish(t, s)
			for name, limit := range map[string]int64{"sparse": 2 * pageSize, "sieve": 80 * pageSize} {
				if got := disktest.Allocated(t, m.target+"/"+name); got > limit {
					t.Errorf("%s takes %d bytes, want at most %d", name, got, limit)
				}
			}
		})
	}
}

func TestMoveLeavesTheStampsAlone(t *testing.T) {
	m := newMoveInMemory(t)
	must(t, unix.Setxattr(m.source, volumedir.Attribute, []byte("{}"), 0))
	s := m.connect(t)
	_, err := s.Finish(t.Context())
	must(t, err, s.end())
	if _, err := unix.Getxattr(m.target, volumedir.Attribute, nil); !errors.Is(err, unix.ENODATA) {
		t.Errorf("reading the copy's stamp gives %v, want %v", err, unix.ENODATA)
	}
}

func mapFile(t testing.TB, path string, size int) []byte {
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	must(t, err, file.Truncate(int64(size)))
	data, err := unix.Mmap(int(file.Fd()), 0, size, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	must(t, err, file.Close())
	t.Cleanup(func() { must(t, unix.Munmap(data)) })
	return data
}

func TestLastPassSendsOnlyTheChangedBlock(t *testing.T) {
	const size = 3 << 20
	changes := map[string]func(m *move, db []byte) error{
		"a store to a page that was dirty": func(_ *move, db []byte) error { db[size/2]++; return nil },
		"a write that keeps the mtime": func(m *move, _ []byte) error {
			info, err := os.Stat(m.at("db"))
			if err != nil {
				return err
			}
			err = disktest.WriteAt(m.at("db"), disktest.Random(9), size/3)
			return errors.Join(err, os.Chtimes(m.at("db"), time.Time{}, info.ModTime()))
		},
	}
	eachFileSystem(t, func(t *testing.T, _, disk string) {
		for name, change := range changes {
			for _, settled := range []bool{false, true} {
				t.Run(fmt.Sprint(name, ", settled=", settled), func(t *testing.T) {
					m := newMove(t, disk, disk)
					db := mapFile(t, m.at("db"), size)
					copy(db, disktest.Random(size))
					s := m.connect(t)
					if settled {
						settle(t)
					} else {
						s.settleTime = time.Hour
					}
					before := s.ahead(t)
					must(t, change(m, db))
					if sent := m.finish(t, s).Sent - before.Sent; sent != minBlockSize {
						t.Errorf("the last pass has sent %d bytes, want %d", sent, minBlockSize)
					}
				})
			}
		}
	})
}

// A pass looks for removals only if its walk has missed a name, so each change is alone here.
func TestPassRemovesASingleName(t *testing.T) {
	replace := func(path string, create func(string) error) error { return errors.Join(os.Remove(path), create(path)) }
	mkdir := func(path string) error { return os.Mkdir(path, 0o700) }
	for name, c := range map[string]struct {
		change func(m *move) error
		lost   int64
	}{
		"a write":                        {func(m *move) error { return os.WriteFile(m.at("file"), []byte("new"), 0o600) }, 0},
		"a rename":                       {func(m *move) error { return os.Rename(m.at("file"), m.at("other")) }, 1},
		"a directory in place of a file": {func(m *move) error { return replace(m.at("file"), mkdir) }, 1},
		"a second name in place of a directory": {func(m *move) error {
			return replace(m.at("sub"), func(path string) error { return os.Link(m.at("file"), path) })
		}, 1},
		"another target": {func(m *move) error {
			return replace(m.at("sub"), func(path string) error { return os.Symlink("there", path) })
		}, 1},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMoveInMemory(t)
			must(t, os.WriteFile(m.at("file"), nil, 0o600), mkdir(m.at("sub")))
			if name == "another target" {
				must(t, os.Remove(m.at("sub")), os.Symlink("here", m.at("sub")))
			}
			s := m.connect(t)
			s.ahead(t)
			must(t, c.change(m))
			s.verifiedPass(t, func() {})
			if lost := s.listings[0].lostNames; lost != c.lost {
				t.Errorf("the walk has missed %d names, want %d", lost, c.lost)
			}
			m.finish(t, s)
		})
	}
}

func TestOnlyABarrierSparesTheLastPassARead(t *testing.T) {
	disk := disktest.Mount(t, "ext4", 32<<20)
	for name, c := range map[string]struct {
		barrier func(context.Context) error
		reads   bool
	}{
		"it works": {func(context.Context) error { return nil }, false},
		"it fails": {func(context.Context) error { return errors.New("no freezer") }, true},
		"none":     {nil, true},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMove(t, disk, disk)
			must(t, os.WriteFile(m.at("file"), []byte("content"), 0o600))
			var done, total int64
			m.Barrier, m.Progress = c.barrier, func(d, t int64) { done, total = d, t }
			settle(t)
			s := m.connect(t)
			if report := s.ahead(t); done != 7 || total != 7 || report.Bytes != 7 || report.Files != 2 {
				t.Errorf("the progress is %d of %d, and the report is %+v", done, total, report)
			}
			done = 0
			m.finish(t, s)
			if reads := done > 0; reads != c.reads {
				t.Errorf("the last pass has read %d bytes", done)
			}
		})
	}
}

func TestNewSessionGoesOnFromWhatHasArrived(t *testing.T) {
	m := newMoveInMemory(t)
	const size, arrived = 8 << 20, 5 << 20
	must(t, os.WriteFile(m.at("a"), disktest.Random(size/2), 0o600), os.Link(m.at("a"), m.at("a2")),
		os.WriteFile(m.at("b"), disktest.Random(size/2), 0o600))
	m.wrap = cutAfter(arrived + 1000)
	s := m.connect(t)
	_, err := s.Finish(t.Context())
	if received := s.end(); !errors.Is(err, ErrConnection) || !errors.Is(received, ErrConnection) {
		t.Fatalf("the sender returns %v and the receiver %v, want %v", err, received, ErrConnection)
	}
	m.wrap = cutAfter(size)
	if sent := m.finish(t, m.connect(t)).Sent; sent != size-arrived {
		t.Errorf("the second session has sent %d bytes, want %d", sent, size-arrived)
	}
	if sent := m.finish(t, m.connect(t)).Sent; sent != 0 {
		t.Errorf("a session after a finished one has sent %d bytes", sent)
	}
}

// A crash of the target can leave a file with its final size and time, but without its data.
func TestNewSessionTrustsNoContent(t *testing.T) {
	m := newMoveInMemory(t)
	disktest.Populate(t, m.source)
	m.finish(t, m.connect(t))
	info, err := os.Stat(m.target + "/link")
	must(t, err, disktest.WriteAt(m.target+"/link", make([]byte, 100), 1<<20),
		os.Chtimes(m.target+"/link", time.Time{}, info.ModTime()), os.MkdirAll(m.target+"/sub/surplus/dir", 0o700))
	m.finish(t, m.connect(t))
}

func TestReceiverSucceedsOnlyAfterTheLastPass(t *testing.T) {
	s := newMoveInMemory(t).connect(t)
	s.ahead(t)
	if err := s.end(); !errors.Is(err, ErrConnection) {
		t.Errorf("the receiver returns %v, want %v", err, ErrConnection)
	}
}

// A copy of the loop device's file has what a power cut would leave.
func TestFinishedMoveSurvivesAPowerCut(t *testing.T) {
	disk := disktest.Mount(t, "ext4", 64<<20)
	m := newMove(t, disktest.Mount(t, "tmpfs", 64<<20), disk)
	s := m.connect(t)
	s.ahead(t)
	disktest.Populate(t, m.source)
	_, err := s.Finish(t.Context())
	must(t, err)
	after := disktest.AfterPowerCut(t, disk) + strings.TrimPrefix(m.target, disk)
	disktest.Compare(t, disktest.Describe(t, after), disktest.Describe(t, m.source))
}

//gate:slow
func TestVerification(t *testing.T) {
	for name, c := range map[string]struct {
		spoil func(target string) error
		want  string
	}{
		"a lost file":  {func(dir string) error { return os.Remove(dir + "/sub/up") }, `"sub" has another owner`},
		"another mode": {func(dir string) error { return os.Chmod(dir+"/fifo", 0) }, `"fifo" has another owner, mode`},
		"a lost ACL": {
			func(dir string) error { return unix.Removexattr(dir+"/sub", "system.posix_acl_default") }, `"sub"`},
		"a surplus file": {keepingTime("", func(dir string) error { return os.Mkdir(dir+"/z", 0) }), `it also has "z"`},
		"another name": {
			keepingTime("", func(dir string) error { return os.Rename(dir+"/null", dir+"/nil") }),
			`other names at "null"`},
		"another block": {
			keepingTime("link", func(file string) error { return disktest.WriteAt(file, disktest.Random(9), 1<<20) }),
			`"link": the copy differs from the original after byte 1048576`},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMoveInMemory(t)
			disktest.Populate(t, m.source)
			s := m.connect(t)
			s.ahead(t)
			must(t, c.spoil(m.target))
			_, err := s.Finish(t.Context())
			if !errors.Is(err, ErrMismatch) || !strings.Contains(err.Error(), c.want) {
				t.Errorf("error = %v, want %q", err, c.want)
			}
			if s.end() == nil {
				t.Error("the receiver has succeeded")
			}
			m.finish(t, m.connect(t))
		})
	}
}

func keepingTime(name string, change func(path string) error) func(dir string) error {
	return func(dir string) error {
		info, err := os.Stat(dir + "/" + name)
		if err != nil {
			return err
		}
		return errors.Join(change(dir+"/"+name), os.Chtimes(dir+"/"+name, time.Time{}, info.ModTime()))
	}
}

func TestDataThatChangesOnTheWayIsNoticed(t *testing.T) {
	m := newMoveInMemory(t)
	must(t, os.WriteFile(m.at("file"), []byte("original"), 0o600))
	m.wrap = func(c net.Conn) net.Conn {
		return tamperedConn{c, func(data []byte) (int, error) {
			return c.Write(bytes.ReplaceAll(data, []byte("original"), []byte("origami!")))
		}}
	}
	if _, err := m.connect(t).Finish(t.Context()); !errors.Is(err, ErrMismatch) {
		t.Errorf("error = %v, want %v", err, ErrMismatch)
	}
}

func TestWriterDuringTheLastPass(t *testing.T) {
	m := newMoveInMemory(t)
	must(t, os.WriteFile(m.at("a"), []byte("old"), 0o600))
	m.Progress = func(int64, int64) { must(t, disktest.WriteAt(m.at("a"), []byte("new"), 0)) } // after the read
	s := m.connect(t)
	if _, err := s.Finish(t.Context()); !errors.Is(err, ErrChanged) {
		t.Errorf("error = %v, want %v", err, ErrChanged)
	}
	if s.end() == nil {
		t.Error("the receiver has succeeded")
	}
}

func TestDirectoryThatIsReplacedDuringASession(t *testing.T) {
	for _, side := range []string{"source", "target"} {
		t.Run(side, func(t *testing.T) {
			m := newMoveInMemory(t)
			s := m.connect(t)
			s.ahead(t)
			dir := map[string]string{"source": m.source, "target": m.target}[side]
			must(t, os.Rename(dir, dir+"-old"), os.Mkdir(dir, 0o700), os.WriteFile(m.at("row"), []byte("late"), 0o600))
			if _, err := s.Finish(t.Context()); err == nil || !strings.Contains(err.Error(), "was replaced") {
				t.Errorf("error = %v", err)
			}
			if s.end() == nil {
				t.Error("the receiver has succeeded")
			}
			m.finish(t, m.connect(t))
		})
	}
}

func TestFullTarget(t *testing.T) {
	for name, spare := range map[string]tree.Usage{
		"no space left on device": {Bytes: 1 << 40, Files: 1 << 40},
		"the disk is nearly full": {Bytes: -1, Files: 1 << 40},
		"nearly no free inodes":   {Bytes: 1 << 40},
	} {
		t.Run(name, func(t *testing.T) {
			disk := disktest.Mount(t, "tmpfs", 12<<20)
			m := newMove(t, disktest.Mount(t, "tmpfs", 16<<20), disk)
			must(t, os.WriteFile(m.at("db"), disktest.Random(8<<20), 0o600))
			must(t, os.WriteFile(disk+"/other", make([]byte, 10<<20), 0))
			m.receive.Spare = func() (tree.Usage, error) { return spare, nil }
			s := m.connect(t)
			_, sent := s.CopyAhead(t.Context())
			for _, err := range []error{sent, s.end()} {
				if !errors.Is(err, ErrNoSpace) || !strings.Contains(err.Error(), name) {
					t.Errorf("error = %v, want %v: %s", err, ErrNoSpace, name)
				}
			}
			must(t, os.Remove(disk+"/other"))
			m.receive.Spare = unlimited
			m.finish(t, m.connect(t))
		})
	}
}

func TestMoveRefusals(t *testing.T) {
	bind := func(t *testing.T, from, to string) {
		must(t, unix.Mount(from, to, "", unix.MS_BIND, ""))
		t.Cleanup(func() { must(t, unix.Unmount(to, 0)) })
	}
	for name, c := range map[string]struct {
		prepare func(t *testing.T, m *move)
		want    string
	}{
		"another volume":   {func(_ *testing.T, m *move) { m.Volumes[0].Name = "other" }, "offers other volumes"},
		"another order":    {func(_ *testing.T, m *move) { slices.Reverse(m.Volumes) }, "offers other volumes"},
		"fewer volumes":    {func(_ *testing.T, m *move) { m.Volumes = m.Volumes[:1] }, "offers other volumes"},
		"a second session": {func(t *testing.T, m *move) { m.connect(t).ahead(t) }, "another session may be writing"},
		"a mounted file": {func(t *testing.T, m *move) {
			must(t, os.WriteFile(m.at("a"), nil, 0), os.WriteFile(m.source+"-outside", nil, 0))
			bind(t, m.source+"-outside", m.at("a"))
		}, `"a" is a mount point`},
		"a mount in the source": {func(t *testing.T, m *move) {
			must(t, os.Mkdir(m.at("dir"), 0o700))
			bind(t, t.TempDir(), m.at("dir"))
		}, `"/dir" is a mount point`},
		"a mount in the target": {func(t *testing.T, m *move) {
			must(t, os.MkdirAll(m.target+"/dir", 0o700))
			bind(t, t.TempDir(), m.target+"/dir")
		}, `on the target node: "/dir" is a mount point`},
	} {
		t.Run(name, func(t *testing.T) {
			m := newMoveInMemory(t, "log")
			c.prepare(t, m)
			s := m.connect(t)
			if _, err := s.Finish(t.Context()); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("error = %v, want %q", err, c.want)
			}
			if s.end() == nil {
				t.Error("the receiver has succeeded")
			}
		})
	}
}

func TestCancelEndsAWaitingSender(t *testing.T) {
	m, conns := newMoveInMemory(t), socketPair(t)
	defer conns[1].Close()
	s, err := NewSender(conns[0], m.SendRequest)
	must(t, err)
	defer s.Close()
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		_, _ = conns[1].Read(make([]byte, 1)) // the hello, which gets no response
		cancel()
	}()
	if _, err := s.CopyAhead(ctx); !errors.Is(err, context.Canceled) {
		t.Errorf("error = %v, want %v", err, context.Canceled)
	}
}

package delay

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/machines"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// These tests check only lower limits of times, which a busy machine cannot break.
const testDelay = 200 * time.Millisecond

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func TestDiskDelaysSyncs(t *testing.T) {
	testenv.Long(t)
	dd := testenv.Program(t, "dd")
	disk, err := NewDisk()
	noError(t, err)
	defer func() { noError(t, disk.Close()) }()
	file := filepath.Join(t.TempDir(), "file")
	write := func(conversion string) time.Duration {
		cmd := exec.Command(dd, "of="+file, "conv="+conversion)
		cmd.Stdin = strings.NewReader(conversion)
		disk.Wrap(cmd)
		began := time.Now()
		out, err := cmd.CombinedOutput()
		if strings.Contains(string(out), "which needs Linux") {
			t.Skipf("%s", out)
		}
		if err != nil {
			t.Fatalf("dd conv=%s: %v: %s", conversion, err, out)
		}
		if text, err := os.ReadFile(file); string(text) != conversion {
			t.Errorf("dd conv=%s has written %q: %v", conversion, text, err)
		}
		return time.Since(began)
	}

	disk.SetDelay(time.Hour)
	write("noerror") // it makes no sync, so it ends

	disk.SetDelay(testDelay)
	for _, call := range []string{"fsync", "fdatasync"} {
		if took := write(call); took < testDelay {
			t.Errorf("%s took %v, want at least %v", call, took, testDelay)
		}
	}
}

func TestNetworkDelaysHandshakesAndRefusals(t *testing.T) {
	testenv.Root(t)
	testenv.Long(t)
	if _, err := os.Stat(tunPath); err != nil {
		t.Skipf("needs TUN devices: %v", err)
	}
	lab, err := machines.New()
	noError(t, err)
	defer func() { noError(t, lab.Close()) }()
	a, err := lab.Add("a", 1)
	noError(t, err)
	b, err := lab.Add("b", 2)
	noError(t, err)
	network, err := NewNetwork(testDelay, a, b)
	noError(t, err)
	defer func() { noError(t, network.Close()) }()
	listener, err := b.Listen("tcp", b.IP+":80")
	noError(t, err)
	defer listener.Close()

	for port, want := range map[string]error{":80": nil, ":81": syscall.ECONNREFUSED} {
		began := time.Now()
		conn, err := a.Dial(t.Context(), "tcp", b.IP+port)
		if took := time.Since(began); !errors.Is(err, want) || took < testDelay {
			t.Errorf("port %s: %v after %v, want %v after at least %v", port, err, took, want, testDelay)
		}
		if err == nil {
			noError(t, conn.Close())
		}
	}
}

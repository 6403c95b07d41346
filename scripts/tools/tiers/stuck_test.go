package main

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
)

// nested says how many processes are to run this test below one another.
const nested = "TIERS_TEST_NESTED"

// TestStuckTestIsShown: of a test that hangs in a process below another one, the report has
// the line where it waits, and nothing of the process above.
func TestStuckTestIsShown(t *testing.T) {
	below := exec.Command("/proc/self/exe", "-test.run=^"+t.Name()+"$")
	below.Stderr = os.Stderr
	switch os.Getenv(nested) {
	case "2":
		below.Env, below.Stdout = append(os.Environ(), nested+"=1"), os.Stdout
		t.Fatal(below.Run())
	case "1":
		fmt.Println("it hangs")
		hang()
	}
	below.Env, below.SysProcAttr = append(os.Environ(), nested+"=2"), &syscall.SysProcAttr{Setsid: true, Pdeathsig: syscall.SIGKILL}
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	below.Stdout, below.Stderr = w, w
	if err := below.Start(); err != nil {
		t.Fatal(err)
	}
	w.Close()
	said := bufio.NewReader(r)
	if line, err := said.ReadString('\n'); err != nil || line != "it hangs\n" {
		t.Fatalf("%q, %v", line, err)
	}
	if n := askTests(below.Process.Pid); n != 1 {
		t.Errorf("%d processes were asked", n)
	}
	rest, err := io.ReadAll(said)
	if err != nil || below.Wait() == nil {
		t.Errorf("it was not ended: %v", err)
	}
	text := readable(string(rest))
	if first, _, _ := strings.Cut(text, "created by"); !strings.Contains(first, "tiers.hang(") || strings.Contains(text, "os/exec.") || strings.Contains(text, "gcBgMarkWorker") {
		t.Errorf("the report is\n%s", text)
	}
}

// hang waits for what never comes.
func hang() {
	r, w, err := os.Pipe()
	if err == nil {
		_, err = r.Read(make([]byte, 1))
	}
	panic(fmt.Sprint(err, w.Close()))
}

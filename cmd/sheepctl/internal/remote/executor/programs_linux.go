package executor

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

// lossy drops what its writer refuses, so that a program goes on if the client has gone.
type lossy struct{ to io.Writer }

func (l lossy) Write(data []byte) (int, error) {
	_, _ = l.to.Write(data)
	return len(data), nil
}

// finish runs a program to its end. If that fails, its standard error is the message.
func finish(cmd *exec.Cmd) error {
	var stderr strings.Builder
	cmd.Stderr = &stderr
	err := cmd.Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok {
		message := cmp.Or(strings.TrimSpace(stderr.String()), fmt.Sprintf("%s: %v", cmd.Args[0], exit))
		return &remote.Failure{Message: message, Code: exit.ExitCode()}
	}
	return err
}

// output returns what a program prints, even if it fails.
func output(args ...string) (string, error) {
	var out strings.Builder
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdout = &out
	err := finish(cmd)
	return strings.TrimSpace(out.String()), err
}

func succeeds(args ...string) bool {
	_, err := output(args...)
	return err == nil
}

func hasProgram(name string) bool {
	_, err := exec.LookPath(name)
	return err == nil
}

func systemctl(args ...string) error {
	_, err := output(append([]string{"systemctl"}, args...)...)
	return err
}

// mainPID is "0" for a unit that does not run.
func mainPID(unit string) (string, error) {
	return output("systemctl", "show", "--value", "-p", "MainPID", unit)
}

func systemState() string {
	state, _ := output("systemctl", "is-system-running") // it fails in all states but one
	return state
}

func runProgram(c *remote.Call, p remote.Program) error {
	cmd := exec.Command(p.Args[0], p.Args[1:]...)
	cmd.Dir, cmd.Stdin, cmd.Stdout = p.Dir, bytes.NewReader(p.Input), lossy{c.Output}
	if p.Stdout == "" {
		return finish(cmd)
	}
	f, err := os.OpenFile(p.Stdout, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	cmd.Stdout = f
	return errors.Join(finish(cmd), f.Close())
}

func runAndMark(c *remote.Call, m remote.Marked) error {
	if err := runProgram(c, m.Program); err != nil {
		return err
	}
	return write(remote.File{Path: m.Path, Mode: 0o600}, strings.NewReader(m.Text))
}

// unattended makes dpkg and ucf keep a configuration file that was edited, because nobody can answer a question.
// DPKG_FORCE replaces dpkg's default, which is its first two words.
var unattended = []string{
	"DEBIAN_FRONTEND=noninteractive", "DPKG_FORCE=security-mac,downgrade,confold", "UCF_FORCE_CONFFOLD=1", "NEEDRESTART_SUSPEND=1",
}

// keepUnattended precedes the user's command, which may use sudo.
const keepUnattended = `sudo() { command sudo --preserve-env=DEBIAN_FRONTEND,DPKG_FORCE,UCF_FORCE_CONFFOLD,NEEDRESTART_SUSPEND "$@"; }; `

func runCommand(c *remote.Call, command string) error {
	lock, err := os.OpenFile("/run/shepherd-reboot.lock", os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	defer lock.Close()
	for {
		err := unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB)
		if err == nil {
			break
		}
		if !errors.Is(err, unix.EWOULDBLOCK) {
			return fmt.Errorf("lock %s: %w", lock.Name(), err)
		}
		say(c, "waiting for the command of an interrupted run")
		if err := pause(c, 3*time.Second); err != nil {
			return err
		}
	}
	cmd := exec.Command("/bin/sh", "-c", keepUnattended+command)
	if unix.Access(loginDir, unix.X_OK) == nil { // a home on NFS may be closed to root
		cmd.Dir = loginDir
	}
	cmd.Env = append(os.Environ(), unattended...)
	cmd.Stdout = lossy{c.Output}
	cmd.Stderr = cmd.Stdout
	err = cmd.Run()
	if exit, ok := errors.AsType[*exec.ExitError](err); ok && exit.Exited() {
		return fmt.Errorf("the command failed with code %d, so the machine was not rebooted", exit.ExitCode())
	} else if err != nil {
		return fmt.Errorf("the command failed (%w), so the machine was not rebooted", err)
	}
	return nil
}

// pause fails if the client goes meanwhile.
func pause(c *remote.Call, d time.Duration) error {
	select {
	case <-c.Done():
	case <-time.After(d):
	}
	return c.Err()
}

func reboot(remote.None) (refusal string, _ error) {
	if err := systemctl("reboot"); err != nil && systemState() != "stopping" {
		return err.Error(), nil
	}
	return "", nil
}

func replacePrograms(c *remote.Call, r remote.Release) error {
	args := replaceCommand(r)
	cmd := exec.Command(args[0], args[1:]...)
	cmd.Stdout = lossy{c.Output}
	cmd.Env = append(os.Environ(), "SHEPHERD_NO_RESTART=1") // for the package's scripts
	return finish(cmd)
}

func replaceCommand(r remote.Release) []string {
	file := r.Stage + "/shepherd." + r.Packager
	switch r.Packager {
	case "deb":
		return []string{"dpkg", "--force-confold", "--install", file}
	case "rpm":
		return []string{"rpm", "--upgrade", "--oldpackage", "--replacepkgs", file}
	}
	return []string{r.Stage + "/shepherd", "install"}
}

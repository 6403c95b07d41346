package deploy

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"runtime"
	"strings"
	"time"
	"unicode"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

var plainWord = regexp.MustCompile(`^[\w@+=:,./-]+$`)

// Quote makes each word literal text for a POSIX shell.
func Quote(words ...string) string {
	quoted := make([]string, len(words))
	for i, word := range words {
		if quoted[i] = word; !plainWord.MatchString(word) {
			quoted[i] = "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
		}
	}
	return strings.Join(quoted, " ")
}

// sshOptions override the user's configuration. Host keys are always checked.
func (h *host) sshOptions() []string {
	r := h.run
	check, batch := "yes", "yes"
	if h.prompts {
		check, batch = "ask", "no"
	}
	if r.AcceptNewHostKeys {
		check = "accept-new"
	}
	options := []string{"-T", "-a", "-x", "-oStrictHostKeyChecking=" + check, "-oBatchMode=" + batch, "-oConnectTimeout=30",
		"-oServerAliveInterval=15", "-oClearAllForwardings=yes", "-oRemoteCommand=none"}
	if runtime.GOOS != "windows" { // one login for each machine
		options = append(options, "-oControlMaster=auto", "-oControlPersist=600", "-oControlPath="+r.sockets+"/%C")
	}
	return options
}

func (h *host) ssh(ctx context.Context, options []string, command ...string) *exec.Cmd {
	args := append(h.sshOptions(), options...)
	for _, option := range [][]string{{"-F", h.run.SSHConfig}, {"-i", h.run.SSHKey}, {"-l", h.user}, {"-p", h.port}} {
		if option[1] != "" {
			args = append(args, option...)
		}
	}
	cmd := exec.CommandContext(ctx, "ssh", append(append(args, "--", h.host), command...)...)
	cmd.WaitDelay = time.Second // a shared connection or a jump host may keep the pipes open
	return cmd
}

// machine describes the login as it is now. The session may start later.
func (h *host) machine() remote.Machine {
	now := &host{target: h.target, run: h.run, prompts: h.prompts}
	return remote.Machine{
		Pool: &h.run.executors, Address: h.user + "@" + h.key(), RunID: h.run.id, Prompts: h.prompts,
		SSH:      func(command string) *exec.Cmd { return now.ssh(context.Background(), nil, command) },
		Executor: h.sendExecutor,
	}
}

// disconnect ends the session and the shared connection.
func (h *host) disconnect() {
	h.run.executors.End(h.machine().Address)
	if h.run.sockets != "" {
		_ = h.ssh(context.Background(), []string{"-O", "exit"}).Run() // fails if there is none
	}
}

// exitError is the failure of a session, or of an operation on the machine.
type exitError struct {
	error
	code    int            // of the session; 255 is that of ssh itself
	away    bool           // ssh has not reached the machine, as opposed to a refused login
	failure remote.Failure // of the operation
}

var noConnection = regexp.MustCompile(`(?i)timed out|no route|unreachable|host is down|broken pipe|connection (refused|reset|closed)|closed by remote`)

// explain reads ssh's message, because ssh has one exit code for all its failures.
func (h *host) explain(code int, stderr string) error {
	away := false
	switch {
	case stderr == "":
		stderr = fmt.Sprintf("the remote command ended with code %d; check that ssh gives you a shell there", code)
	case code != 255: // not from ssh itself
	case strings.Contains(stderr, "HAS CHANGED"):
		stderr += "\nIf the machine was reinstalled, remove its old key with ssh-keygen -R."
	case strings.Contains(stderr, "Host key verification failed"):
		stderr += "\nLog in once with ssh and compare the fingerprint, or give --accept-new-host-keys."
	case strings.Contains(stderr, "Permission denied"):
		stderr += "\nCheck the user (USER@HOST or --ssh-user) and the key (ssh-add or --ssh-key)."
	default:
		stderr += "\nCheck the address, and that ssh can log in from here."
		away = noConnection.MatchString(stderr)
	}
	return exitError{error: h.labelled(stderr), code: code, away: away}
}

func (h *host) labelled(message string) error {
	return fmt.Errorf("%s: %s", h.label, strings.ReplaceAll(printable(message), "\n", "\n  "))
}

func exitOf(err error) exitError {
	exit, _ := errors.AsType[exitError](err)
	return exit
}

// failedThere reports whether SSH works, and the operation has failed.
func failedThere(err error) bool { return exitOf(err).failure.Message != "" }

// printable keeps text from other machines from controlling the terminal.
func printable(text string) string {
	return strings.TrimSpace(strings.Map(func(r rune) rune {
		if unicode.IsControl(r) && r != '\n' {
			return -1
		}
		return r
	}, text))
}

package deploy

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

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

// ssh describes the login as it is now. The session may start later.
func (h *host) ssh() remote.SSH {
	return remote.SSH{
		User: h.user, Host: h.host, Port: h.port, Prompts: h.prompts,
		Config: h.link.options.SSHConfig, Key: h.link.options.SSHKey, AcceptNewHostKeys: h.link.options.AcceptNewHostKeys, Sockets: h.link.sockets,
	}
}

func (h *host) machine() remote.Machine {
	return remote.Machine{
		Pool: &h.link.executors, Address: h.user + "@" + h.key(), RunID: h.link.id, SSH: h.ssh(), Executor: h.sendExecutor,
		Show: func(line string) { h.say("ssh: %s", line) },
	}
}

func (h *host) isLoggingIn() bool { return h.link.executors.IsStarting(h.machine().Address) }

// disconnect ends the session and the shared connection.
func (h *host) disconnect() {
	h.link.executors.End(h.machine().Address)
	h.ssh().Disconnect()
}

// exitError is the failure of a session, or of an operation on the machine.
type exitError struct {
	error
	code    int            // of the session; 255 is that of ssh itself
	away    bool           // ssh has not reached the machine, as opposed to a refused login
	failure remote.Failure // of the operation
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

// briefly limits a call to a machine that may have gone without closing its connections.
func (h *host) briefly(ctx context.Context, limit time.Duration, call func(context.Context) (string, error)) (string, error) {
	limited, cancel := context.WithTimeoutCause(ctx, limit, errors.New("ssh gets no response"))
	defer cancel()
	out, err := call(limited)
	// A login has its own timeouts, and a later call uses it. A machine that boots may need over 30 s for each one.
	if limited.Err() != nil && ctx.Err() == nil && !h.isLoggingIn() {
		h.disconnect()
	}
	return strings.TrimSpace(out), err
}

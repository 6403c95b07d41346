package deploy

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// The reboot of one machine takes this path. Its progress is kept in the cluster (reboot_progress.go).
//
//  1. awaitTurn    the other servers must be healthy, and awaitResync that each replicated volume has another copy
//  2. drain        cordon the node and evict its pods (reboot_node.go)
//  3. runCommand   the user's, such as a package upgrade
//  4. restart      check the servers again, and reboot
//  5. awaitBoot    the boot ID must change, and the services must be healthy
//  6. uncordon     only if the cordon is this command's
//  7. awaitPods    the workloads must be as ready as before

// RebootOptions add to Options.
type RebootOptions struct {
	// Names select among the listed machines. Without any, all are rebooted.
	Names []string
	// Command runs as root on each machine, between its drain and its reboot.
	Command string
	// ServerIDs are as in UpgradeOptions.
	ServerIDs []string
}

type reboot struct {
	*up
	RebootOptions
	targets  []*rebootTarget // in their order
	progress map[string]*rebootProgress
	// dropsScratch says that the user accepts the loss of emptyDir volumes. Their pods move to machines that come later.
	dropsScratch bool
}

// rebootTarget is a machine that is to be rebooted.
type rebootTarget struct {
	*host
	*rebootProgress
	server, agent *service // nil for a role that it does not have
	bootID        string   // at the start of this run
	isLocal       bool     // this command runs on it
	drains        bool
	drainFlags    []string // the losses that the user was told of
}

// Reboot restarts machines one at a time, and continues an interrupted run.
func Reboot(ctx context.Context, o Options, options RebootOptions) error {
	o.discovered, o.noChecksums = len(options.ServerIDs) > 0, true
	b := &reboot{RebootOptions: options}
	return o.withSelected(ctx, func(r *run) error {
		b.up = &up{run: r}
		return b.selectTargets(ctx)
	}, func(*run) error {
		if err := steps(ctx, b.plan, b.confirm); err != nil {
			return unchanged(err)
		}
		if b.DryRun {
			b.say("dry run: all checks passed, nothing was changed")
			return nil
		}
		for i, t := range b.targets {
			if t.Done {
				continue
			}
			t.say("beginning (%d of %d)", i+1, len(b.targets))
			if err := b.rebootOne(ctx, t); err != nil {
				return unfinished(fmt.Errorf("%w\nThe reboot stopped at %s, after %d of %d machines%s", err, t.label, i, len(b.targets), t.cordonNote()))
			}
		}
		if err := b.forgetProgress(ctx); err != nil {
			return unfinished(err)
		}
		b.say("%d machine(s) are rebooted and healthy", len(b.targets))
		return nil
	})
}

func (b *reboot) rebootOne(ctx context.Context, t *rebootTarget) error {
	b.avoid(t.host)
	list := []func(context.Context, *rebootTarget) error{b.awaitTurn, b.awaitResync, b.drain, b.runCommand, b.awaitResync, b.restart, b.awaitBoot, b.uncordon, b.awaitPods}
	if t.rebooted() {
		list = list[6:]
	}
	for _, step := range list {
		if err := step(ctx, t); err != nil {
			return err
		}
	}
	t.Done = true
	return b.saveProgress(ctx, t)
}

// rebooted reports whether an interrupted run has got as far as the reboot.
func (t *rebootTarget) rebooted() bool { return t.BootID != "" && t.BootID != t.bootID }

// avoid lets another healthy server speak for the cluster, if there is one.
func (b *reboot) avoid(h *host) {
	for _, s := range b.runningServers() {
		if m, err := s.in(b.cluster); err == nil && m.Healthy && s.host != h {
			b.putFirst(s.host)
			break
		}
	}
	b.leases.use(b.runningServers())
}

func (b *reboot) awaitTurn(ctx context.Context, t *rebootTarget) error {
	return b.await(ctx, b.Timeout, 1, func() error { return b.checkTurn(ctx, t) })
}

// checkTurn fails if the machine's absence could cost the quorum.
func (b *reboot) checkTurn(ctx context.Context, t *rebootTarget) (err error) {
	if b.cluster, err = b.first().status(ctx); err != nil {
		return fmt.Errorf("machines are rebooted only while the cluster has a leader: %w", err)
	}
	if t.server == nil {
		return nil
	}
	return t.server.mayRestart(b.cluster)
}

// commandScript runs the command on its standard input to its end, even if nobody reads the output any more.
const commandScript = `script=$(cat); exec 4>&1 9>/run/shepherd-reboot.lock
if command -v flock >/dev/null && ! flock -n 9; then echo "the command of an interrupted run has not ended yet" >&2; exit 1; fi
code=$({ { sh -c "$script" </dev/null 2>&1 3>&- 4>&- 9>&- && echo 0 >&3 || echo $? >&3; } | { cat >&4 || cat >/dev/null; }; } 3>&1)
[ "$code" = 0 ] || { echo "the command failed with code $code, so the machine was not rebooted" >&2; exit 1; }`

// runCommand has no timeout, because a package upgrade must not be cut off.
func (b *reboot) runCommand(ctx context.Context, t *rebootTarget) error {
	if b.Command == "" || t.BootID != "" { // an interrupted run has finished it
		return nil
	}
	if err := b.awaitTurn(ctx, t); err != nil { // it may restart services
		return err
	}
	t.say("running the command")
	return t.stream(ctx, strings.NewReader(b.Command), func(r io.Reader) error {
		for lines := bufio.NewReader(r); ; {
			line, err := lines.ReadString('\n')
			if line = printable(line); line != "" {
				t.say("| %s", line)
			}
			if err == io.EOF {
				return nil
			} else if err != nil {
				return err
			}
		}
	}, commandScript)
}

// ask runs a short script on a machine that may have gone without closing its connections.
func (h *host) ask(ctx context.Context, script string) (string, error) {
	limited, cancel := context.WithTimeoutCause(ctx, 30*time.Second, errors.New("ssh gets no response"))
	defer cancel()
	out, err := h.output(limited, script)
	if limited.Err() != nil {
		h.disconnect()
	}
	return strings.TrimSpace(out), err
}

const readBootID = `cat /proc/sys/kernel/random/boot_id`

func (b *reboot) restart(ctx context.Context, t *rebootTarget) (err error) {
	if t.BootID, err = t.ask(ctx, readBootID); err != nil {
		return err
	}
	if err := errors.Join(b.saveProgress(ctx, t), b.awaitTurn(ctx, t)); err != nil {
		return err
	}
	t.say("rebooting")
	// The shutdown may end the connection first, so only a refusal by a machine that keeps running counts.
	refusal, _ := t.ask(ctx, `out=$(systemctl reboot 2>&1) || [ "$(systemctl is-system-running)" = stopping ] || echo "refused: $out"`)
	if refusal != "" {
		return fmt.Errorf("%s: the reboot was %s", t.label, printable(refusal))
	}
	t.disconnect()
	return ctx.Err()
}

func (b *reboot) awaitBoot(ctx context.Context, t *rebootTarget) error {
	var bootID string
	err := b.await(ctx, b.Timeout, 1, func() (err error) {
		if bootID, err = t.ask(ctx, readBootID); errors.As(err, &permanent{}) {
			return err
		} else if err != nil {
			first, _, _ := strings.Cut(err.Error(), "\n") // the advice is for a first login
			return fmt.Errorf("the machine is not back: %s", first)
		}
		if bootID == t.BootID {
			return fmt.Errorf("%s still has its old boot ID, so it has not rebooted", t.label)
		}
		return nil
	})
	if err != nil {
		return err
	}
	t.say("is back with the new boot ID %s", bootID)
	err = b.await(ctx, b.Timeout, stablePolls, func() error { return b.checkBooted(ctx, t, bootID) })
	if err != nil {
		return fmt.Errorf("%s is not healthy after its reboot: %w; see `journalctl -b -u 'shepherd-*'` there", t.label, err)
	}
	t.say("is healthy")
	return nil
}

// checkBooted accepts only what the services have said since the boot.
func (b *reboot) checkBooted(ctx context.Context, t *rebootTarget, bootID string) error {
	for _, s := range []*service{t.server, t.agent} {
		if s == nil {
			continue
		}
		if err := b.checkService(ctx, s); err != nil {
			return err
		}
		if s.role != layout.Agent {
			continue
		}
		node, err := b.node(ctx, t)
		if err != nil {
			return err
		}
		if node.Status.NodeInfo.BootID != bootID || !isReady(*node) {
			return fmt.Errorf("node %s has not reported Ready since the boot", node.Name)
		}
	}
	return nil
}

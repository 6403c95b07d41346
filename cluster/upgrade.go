package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/raft"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// Raising the command level (see fsm.Level), on the leader:
//
//	what can you apply? ── link ──> every member's build says it
//	                                   │ more than the state's level: the least of them
//	promise it          ── link ──> every member writes down that no older build
//	                                   │ may run on its data any more
//	                                   v
//	a command raises the level; whoever proposes after it may use that
//
// No member is added meanwhile. The promise comes after the question, so that an upgraded
// server can go back to the old build as long as any other server still runs it. It comes
// before the command, so that no server can go back after it. A server that was not asked,
// because it is not a member, is refused when it wants to become one.

// keyPromised is where a server keeps the level that it promised.
var keyPromised = []byte("ShepherdCommandLevel")

// commandLevels raises the command level and keeps this server's promise.
type commandLevels struct {
	node     *Node
	promised sync.Mutex // held while what keyPromised holds is changed
}

// keep raises the command level, if it can, while this server leads.
func (l *commandLevels) keep() {
	l.node.whileLeading(l.ensure, func(err error) {
		l.node.logger.Warn("the command level is not raised yet; retrying", "reason", err)
	})
}

// ensure returns nil once the level is what this build can apply.
func (l *commandLevels) ensure() error {
	n := l.node
	ctx, cancel := context.WithTimeout(n.ctx, n.timing.Propose)
	defer cancel()
	if err := n.members.lock(ctx); err != nil {
		return err
	}
	defer n.members.unlock()
	term, leading := n.Leadership()
	if !leading {
		return ErrNotLeader
	}
	view, want := n.store.View(), n.store.MaxLevel()
	if view.Level() >= want {
		return nil
	}
	members := n.servers()
	least, behind, err := l.least(ctx, members)
	if err != nil {
		return err
	}
	if least > view.Level() {
		if err := l.raise(ctx, term, view, members, least); err != nil {
			return err
		}
	}
	if least < want {
		return fmt.Errorf("this server's build can apply level %d, but not every other server can: %s; upgrade them, or start them", want, strings.Join(behind, "; "))
	}
	return nil
}

// least returns the highest level that all members can apply, and names those that hold
// the others back. It is 0 if a member does not answer.
func (l *commandLevels) least(ctx context.Context, members []raft.Server) (least uint8, behind []string, err error) {
	n := l.node
	want := uint64(n.store.MaxLevel())
	var mu sync.Mutex
	levels := make(map[raft.ServerID]uint64) // 0: no answer
	behind, err = n.everyOther(ctx, members, func(ctx context.Context, s raft.Server) error {
		level, err := l.ask(ctx, s)
		mu.Lock()
		levels[s.ID] = level
		mu.Unlock()
		if err == nil && level < want {
			err = fmt.Errorf("its build can apply level %d", level)
		}
		return err
	})
	mu.Lock()
	defer mu.Unlock()
	lowest := want
	for _, s := range n.others(members) {
		lowest = min(lowest, levels[s.ID])
	}
	return uint8(lowest), behind, err
}

// ask returns the highest level that a server's build can apply.
func (l *commandLevels) ask(ctx context.Context, s raft.Server) (uint64, error) {
	st, err := l.node.askStatus(ctx, s)
	if err != nil {
		return 0, err
	}
	return max(st.MaxLevel, 1), nil
}

// raise makes all members promise the level, and then raises it.
func (l *commandLevels) raise(ctx context.Context, term uint64, view *fsm.View, members []raft.Server, level uint8) error {
	n := l.node
	if err := l.promise(uint64(level)); err != nil {
		return err
	}
	msg := wire.EncodeLevelPromise(&wire.LevelPromise{Level: uint64(level)})
	missing, err := n.everyOther(ctx, members, func(ctx context.Context, s raft.Server) error {
		_, err := callMember(ctx, n, s, wire.LinkLevel, msg, wire.DecodeServerStatus)
		return err
	})
	switch {
	case err != nil:
		return err
	case len(missing) > 0:
		return fmt.Errorf("not every server has promised to apply level %d: %s", level, strings.Join(missing, "; "))
	case !slices.Equal(members, n.servers()):
		return errors.New("membership changed meanwhile")
	}
	cmd := fsm.Command{Term: term}
	op := fsm.Op{Verb: fsm.Create, Key: fsm.LevelKey, UID: string(uuid.NewUUID()), Data: fsm.LevelData(level)}
	if o := view.Get(fsm.LevelKey); o != nil {
		op.Verb, op.UID = fsm.Update, o.UID
		cmd.Pre = []fsm.Precondition{{Key: fsm.LevelKey, UID: o.UID, Revision: o.Modified}}
	}
	cmd.Ops = []fsm.Op{op}
	res, err := n.Propose(ctx, cmd)
	switch {
	case err != nil:
		return err
	case res.Code == fsm.StaleTerm:
		return ErrNotLeader
	case res.Code != fsm.OK:
		return fmt.Errorf("the command was refused: %s %s", res.FailedKey, res.Detail)
	}
	n.logger.Info("the command level was raised: servers can no longer be downgraded", "level", level, "before", view.Level())
	return nil
}

// promise writes down that builds which cannot apply the level must not run on this
// server's data any more.
func (l *commandLevels) promise(level uint64) error {
	if most := l.node.store.MaxLevel(); level > uint64(most) {
		return fmt.Errorf("this build can apply level %d at most, not %d", most, level)
	}
	l.promised.Lock()
	defer l.promised.Unlock()
	have, err := l.promisedLevel()
	if err != nil || have >= level {
		return err
	}
	if err := l.node.files.Stable.SetUint64(keyPromised, level); err != nil {
		return fmt.Errorf("persist the promised command level: %w", err)
	}
	return nil
}

// promisedLevel is 0 if nothing was promised.
func (l *commandLevels) promisedLevel() (uint64, error) {
	level, err := l.node.files.Stable.GetUint64(keyPromised)
	if err != nil && err.Error() != "not found" {
		return 0, fmt.Errorf("read the promised command level: %w", err)
	}
	return level, nil
}

// link takes the promise that another server asks for.
func (l *commandLevels) link(w http.ResponseWriter, r *http.Request) {
	msg, ok := readLink(w, r, wire.MaxSmall, wire.DecodeLevelPromise)
	if !ok {
		return
	}
	if err := l.promise(msg.Level); err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	l.node.linkServer.write(w, wire.EncodeServerStatus(l.node.serverStatus()))
}

// checkBuild refuses to start on data that this build must not run on.
func (l *commandLevels) checkBuild() error {
	level, err := l.promisedLevel()
	if err == nil && level > uint64(l.node.store.MaxLevel()) {
		err = fsm.TooOld("this server's data is", level, l.node.store.MaxLevel())
	}
	return err
}

// checkJoiner refuses a server that cannot apply what the members can. Called
// with the members locked: the level does not rise before it is one of them.
func (l *commandLevels) checkJoiner(ctx context.Context, s raft.Server) error {
	n := l.node
	need := uint64(n.store.View().Level())
	if need == 1 {
		return nil // every build can apply level 1
	}
	id := string(s.ID)
	n.members.admitting.Store(&id)
	defer n.members.admitting.Store(nil)
	ctx, cancel := context.WithTimeout(ctx, n.timing.Transport)
	defer cancel()
	level, err := l.ask(ctx, s)
	switch {
	case err != nil:
		return fmt.Errorf("query its command level: %w", err)
	case level < need:
		return fmt.Errorf("%w: it can apply command level %d at most, and the cluster is at level %d; run a build that can apply level %d there", ErrOldBuild, level, need, need)
	}
	return nil
}

// checkCommand refuses a command that some server may not be able to apply.
func (l *commandLevels) checkCommand(cmd *fsm.Command) error {
	if cmd.Level > 1 {
		if level := l.node.store.View().Level(); cmd.Level > level {
			return fmt.Errorf("%w: it requires level %d, and the cluster is at level %d", ErrLevel, cmd.Level, level)
		}
	}
	return nil
}

// levelNote says which servers keep the level from rising, "" if none does.
func levelNote(level uint64, members []wire.Member) string {
	most := level
	for _, m := range members {
		most = max(most, m.MaxLevel)
	}
	if most == level {
		return ""
	}
	var behind []string
	for _, m := range members {
		switch {
		case m.MaxLevel == 0:
			behind = append(behind, m.Name+" does not respond")
		case m.MaxLevel < most:
			behind = append(behind, fmt.Sprintf("the build of %s can apply level %d", m.Name, m.MaxLevel))
		}
	}
	if len(behind) == 0 {
		return fmt.Sprintf("all servers can apply level %d; the leader raises it within seconds", most)
	}
	return fmt.Sprintf("level %d needs every server: %s", most, strings.Join(behind, ", "))
}

package backup

import (
	"fmt"
	"slices"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/fsm"
)

// releaseNodes ends the reservation of node names for the keys that held them at the time of the
// backup. The Nodes and their pods stay, for the machines that take these names. It returns the
// index of the state.
func (b *Backup) releaseNodes(names []string, index, term uint64) (uint64, error) {
	view := b.Store.View()
	cmd := fsm.Command{Term: term}
	if !view.Time().IsZero() {
		cmd.Time = view.Time().UnixNano()
	}
	for o := range view.List(fsm.ReservationResource, "") {
		if node, ok := join.ReservedNode(o.Key); ok && slices.Contains(names, node) {
			cmd.Ops = append(cmd.Ops, fsm.Op{Verb: fsm.Delete, Key: o.Key, UID: o.UID})
		}
	}
	if len(cmd.Ops) == 0 {
		return index, nil
	}
	index++
	applied := b.Store.Apply(&raft.Log{Index: index, Term: term, Type: raft.LogCommand, Data: fsm.EncodeEntry([]fsm.Command{cmd})})
	if results, ok := applied.([]fsm.Result); !ok || len(results) != 1 || results[0].Code != fsm.OK {
		return 0, fmt.Errorf("release the names of nodes: %+v", applied)
	}
	return index, nil
}

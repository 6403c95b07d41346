package survey

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/api/wire"
)

// A recovery discards every log but one. So the advice counts the voters of the newest configuration that any
// server has, and names no server while a log that may be newer is known and could not be read.

// compareLogs is positive if a's log is newer than b's. A server that has not reported a term ranks by its last index.
func compareLogs(a, b wire.Member) int {
	if a.LastTerm == 0 || b.LastTerm == 0 {
		return cmp.Compare(a.LastIndex, b.LastIndex)
	}
	return cmp.Or(cmp.Compare(a.Epoch, b.Epoch), cmp.Compare(a.LastTerm, b.LastTerm), cmp.Compare(a.LastIndex, b.LastIndex))
}

// advice says what to do when no server knows a leader. r must be the view with the newest log.
func (r *Result) advice(views []*view) string {
	var heard, silent, cut, corrupt []string
	whyAbsent := "Their machines are up, and refuse connections"
	for i, m := range r.Members {
		if m.Role == wire.RoleNonvoter {
			continue
		}
		name := fmt.Sprintf("%s (%s)", m.Name, m.Address)
		if r.Servers[i].repairing || m.Cause == wire.CauseRepairing {
			corrupt = append(corrupt, name)
			continue
		}
		if !r.Servers[i].alive {
			silent = append(silent, name)
			if m.Cause != wire.CauseRefused {
				whyAbsent = "Check those machines: they may be running behind a network fault"
			}
			continue
		}
		heard = append(heard, name)
		for _, peer := range r.Servers[:i] {
			if _, broken := r.Link(peer.Name, m.Name); broken && peer.alive {
				cut = append(cut, peer.Name+" and "+m.Name)
			}
		}
	}
	const moved = "if their addresses have changed, run: sheepctl cluster meet ADDRESS..."
	all := len(heard) + len(silent) + len(corrupt)
	count, missing := fmt.Sprintf("no leader; %d of %d voters respond", len(heard), all), all/2+1-len(heard)
	rolledBack := slices.IndexFunc(r.Members, func(m wire.Member) bool { return m.Cause == wire.CauseOlderCopy })
	switch {
	case missing <= 0 && rolledBack >= 0:
		return "no leader; " + r.Members[rolledBack].Detail
	case missing > 0 && len(corrupt) > 0:
		return fmt.Sprintf("no leader; %s cannot vote until corrupt data is repaired from a sound copy. Start the servers that are down. If none "+
			"has a sound copy, see \"A server that waits\" in repair.md", strings.Join(corrupt, ", "))
	case missing <= 0 && len(cut) == 0:
		return count + ", enough to elect one: wait for the election"
	case missing <= 0:
		return fmt.Sprintf("%s, enough to elect one. Repair the network between %s; %s", count, strings.Join(cut, ", "), moved)
	case len(heard) == 0:
		return fmt.Sprintf("%s. Start %d of: %s", count, missing, strings.Join(silent, ", "))
	}
	return fmt.Sprintf("%s: %s; %d more needed to elect one of: %s. %s. Start them; %s %s",
		count, strings.Join(heard, ", "), missing, strings.Join(silent, ", "), whyAbsent, moved, r.lastResort(views))
}

// lastResort says where to recover, or which servers must be asked before that can be said.
func (r *Result) lastResort(views []*view) string {
	own := self(&r.ClusterStatus)
	var unread []string
	for i, m := range r.Members {
		if r.Servers[i].alive && (!reached(m) || r.Servers[i].Error != "" && compareLogs(m, own) > 0) {
			unread = append(unread, fmt.Sprintf("%s (%s)", m.Name, m.Address))
		}
	}
	for _, c := range r.Candidates {
		if !slices.ContainsFunc(views, func(v *view) bool { return v.status != nil && self(v.status).ID == c.ID }) {
			unread = append(unread, fmt.Sprintf("%s (%s)", c.Name, c.Address))
		}
	}
	if len(unread) > 0 {
		return fmt.Sprintf("A newer log, with other members, may be on %s: run sheepctl cluster status there", strings.Join(unread, ", "))
	}
	return fmt.Sprintf("Their logs could not be read, and may hold acknowledged writes that %[1]s lacks; so may a server that joined while %[1]s was down. "+
		"Only if all of those are permanently lost: stop Shepherd on %[1]s, and run there: shepherd recover --data-dir %[2]s", r.Server, cmp.Or(r.DataDir, "DATA"))
}

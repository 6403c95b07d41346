package election

import (
	"fmt"
	"slices"
	"strings"
)

// OlderCopy is part of every Obstacle and all Advice.
const OlderCopy = "is an older copy"

// Obstacle says what an old log makes an election wait for, or is "".
func (l Logs) Obstacle() string {
	obstacle, _ := l.explain()
	return obstacle
}

// Advice is Obstacle, followed by the last resort.
func (l Logs) Advice() string {
	obstacle, lastResort := l.explain()
	if obstacle == "" {
		return ""
	}
	return obstacle + " " + lastResort
}

func (l Logs) explain() (obstacle, lastResort string) {
	cause, keep := l.cause()
	if cause == "" {
		return "", ""
	}
	recovery := "stop all servers, run `shepherd recover` on " + keep + ", and start that server first"
	if awaited := l.awaited(); len(awaited) > 0 {
		return cause + " Start " + strings.Join(awaited, ", ") + ".", "Only if that is permanently impossible, " + recovery
	}
	return cause + " All voters respond: wait for the election.", "Only if none comes and no server reports a fault, " + recovery
}

// cause says which logs hold up an election, and which server a recovery should keep. Both are "" if none does.
func (l Logs) cause() (cause, keep string) {
	newest := l.Newest()
	behind := l.behindAhead()
	current := l.names(func(r LogReport) bool { return !r.Old && !r.Forked })
	if l.isQuorum(current) && !newest.Old && behind == nil {
		return "", "" // the current servers elect a leader without the others
	}
	if forked := l.names(func(r LogReport) bool { return r.Forked }); len(forked) > 0 {
		cause = fmt.Sprintf("the data of %s or of %s %s that has taken other writes since.", l.Reports[0].Name, strings.Join(forked, ", "), OlderCopy)
		return cause, "the server whose writes you keep"
	}
	// All servers must name the same one, because two that recover are two clusters.
	equals := l.names(func(r LogReport) bool { return r.Last == newest.Last && !r.Forked && slices.Contains(l.Voters, r.Name) })
	keep = append(equals, newest.Name)[0] + ", which has the newest log that responds"
	if old := l.names(func(r LogReport) bool { return r.Old }); len(old) > 0 {
		return fmt.Sprintf("the data of %s %s, which counts only when all voters respond.", strings.Join(old, ", "), OlderCopy), keep
	}
	if behind != nil {
		return fmt.Sprintf("the data of %s %s: %s has reported later writes.", strings.Join(behind, " or "), OlderCopy, l.Ahead.Name), keep
	}
	return "", ""
}

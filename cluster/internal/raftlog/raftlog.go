// Package raftlog keeps the Raft library from logging each attempt to reach a server that is down,
// and each election that finds no quorum.
package raftlog

import (
	"fmt"
	"regexp"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

const (
	// reminderPeriod is the time between two lines about one outage.
	reminderPeriod = time.Hour
	// An outage has ended after recoveryTime without a failure. Raft waits about 10 s at most between two attempts.
	recoveryTime = time.Minute
	// maxCauses limits the lines of one outage, if its errors never repeat.
	maxCauses = 16
)

// topics has the messages that Raft repeats while a server is down. Those of one topic and one server are one outage.
var topics = map[string]string{
	"failed to heartbeat to":                        "requests",
	"failed to appendEntries to":                    "requests",
	"failed to pipeline appendEntries":              "requests",
	"failed to start pipeline replication to":       "requests",
	"failed to make requestVote RPC":                "requests",
	"failed to install snapshot":                    "snapshots",
	"failed to send snapshot to":                    "snapshots sent",
	"Election timeout reached, restarting election": elections,

	"rejecting pre-vote request since node is not in configuration": "not a member",
	"rejecting pre-vote request since node is not a voter":          "not a voter",
	"rejecting pre-vote request since we have a leader":             "has a leader",
	"rejecting pre-vote request since our last term is greater":     "older log",
	"rejecting pre-vote request since our last index is greater":    "older log",
}

const elections = "elections"

type key struct{ topic, server string }

type outage struct {
	began, last, logged time.Time
	failures            int
	causes              []string
}

type logger struct {
	hclog.Logger

	mu      sync.Mutex
	outages map[key]*outage
}

// New returns a logger that passes an outage's first line for each cause, and a reminder each hour.
// The others are for debugging.
func New(to hclog.Logger) hclog.Logger { return &logger{Logger: to, outages: map[key]*outage{}} }

func (l *logger) Error(message string, args ...any) { l.log(hclog.Error, message, args) }

func (l *logger) Warn(message string, args ...any) { l.log(hclog.Warn, message, args) }

// Info passes the steps of an election, unless it only repeats one that has timed out.
func (l *logger) Info(message string, args ...any) {
	level := hclog.Info
	l.mu.Lock()
	switch message {
	case "entering candidate state", "pre-vote campaign failed, waiting for election timeout":
		if l.outages[key{topic: elections}] != nil {
			level = hclog.Debug
		}
	case "entering follower state", "entering leader state":
		delete(l.outages, key{topic: elections})
	}
	l.mu.Unlock()
	l.Log(level, message, args...)
}

func (l *logger) log(level hclog.Level, message string, args []any) {
	topic, repeats := topics[message]
	if !repeats {
		l.Log(level, message, args...)
		return
	}
	switch o, due := l.count(key{topic, serverIn(args)}, causeIn(args)); {
	case !due:
		l.Log(hclog.Debug, message, args...)
	case o.failures == 1:
		l.Log(level, message, args...)
	default:
		l.Log(level, message, append(slices.Clip(args), "failures", o.failures, "for", o.last.Sub(o.began).Round(time.Second))...)
	}
}

// count adds a failure to its outage, and reports whether a line is due.
func (l *logger) count(k key, cause string) (_ outage, due bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	now := time.Now()
	o := l.outages[k]
	if o == nil || now.Sub(o.last) >= recoveryTime {
		o = &outage{began: now}
		l.outages[k] = o
	}
	o.failures++
	o.last = now
	isNewCause := len(o.causes) < maxCauses && !slices.Contains(o.causes, cause)
	if isNewCause {
		o.causes = append(o.causes, cause)
	}
	due = isNewCause || now.Sub(o.logged) >= reminderPeriod
	if due {
		o.logged = now
	}
	return *o, due
}

var digits = regexp.MustCompile(`\d+`)

// causeIn returns the error of a line, or "". It leaves out numbers, because ports and durations differ in each attempt.
func causeIn(args []any) string {
	for _, arg := range args {
		if err, ok := arg.(error); ok {
			return digits.ReplaceAllString(err.Error(), "")
		}
	}
	return ""
}

// serverIn returns the address or the ID of the server that a line is about, or "". Raft names that server first.
func serverIn(args []any) string {
	if len(args) < 2 {
		return ""
	}
	if server, isWhole := args[1].(raft.Server); isWhole {
		return string(server.Address)
	}
	return fmt.Sprint(args[1])
}

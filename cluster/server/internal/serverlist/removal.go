package serverlist

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/base/words"
	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// removalWait is how long one request for a removal waits. It is shorter than the timeouts of clients.
	removalWait = 10 * time.Second
	// reachTimeout is how long an agent may take to respond.
	reachTimeout = 3 * time.Second
	// maxReaches is how many agents are asked at once.
	maxReaches = 128
	// maxNamed is how many nodes a message names.
	maxNamed = 20
)

// progress is how far a node is from knowing a server that stays.
type progress int

const (
	follows progress = iota // it has stored one
	lags                    // it has not, and responds
	silent                  // it has not as far as is known, and does not respond
)

// BeforeRemoval waits until each node that responds has stored a server that stays. Its warning names the nodes
// that do not respond and may know none. An error names those that lag; the server must then stay for now.
// leavingNode, which may be "", is not considered.
func (k *Keeper) BeforeRemoval(ctx context.Context, gone wire.Server, leavingNode string) (warning string, _ error) {
	for deadline := time.Now().Add(removalWait); ; {
		nodes := k.survey(ctx, gone, leavingNode)
		switch {
		case ctx.Err() != nil:
			return "", ctx.Err()
		case len(nodes[lags]) == 0:
			return silentWarning(nodes[silent]), nil
		case time.Now().After(deadline):
			return "", fmt.Errorf("these nodes have stored none of the remaining servers yet: %s. "+
				"Try again in a minute. If this lasts, read the agent's log; or stop that agent, and run "+
				"`sheepctl cluster up` after the removal", named(nodes[lags]))
		}
		backoff.Sleep(ctx, recordPause)
	}
}

func silentWarning(nodes []string) string {
	if len(nodes) == 0 {
		return ""
	}
	return "these nodes do not respond, and may know none of the remaining servers: " + named(nodes) +
		". When their machines run again, `sheepctl cluster up` brings them back with their pods"
}

func named(nodes []string) string {
	slices.Sort(nodes)
	return words.Some(nodes, maxNamed)
}

// survey sorts the nodes that have no record of a server that stays. A server that is down is of no use to them.
func (k *Keeper) survey(ctx context.Context, gone wire.Server, leavingNode string) map[progress][]string {
	unheard := k.cfg.Cluster.Unheard()
	staying := slices.DeleteFunc(slices.Clone(k.cfg.Cluster.Servers()), func(s wire.Server) bool {
		return s.ID == gone.ID || slices.Contains(unheard, s)
	})
	if len(staying) == 0 {
		return nil // the leader refuses such a removal
	}
	var mu sync.Mutex
	var requests sync.WaitGroup
	nodes, slots := map[progress][]string{}, make(chan struct{}, maxReaches)
	view := k.cfg.Store.View()
	for o := range view.List("nodes", "") {
		node := o.Key.Name
		stored := Stored(view, node)
		if node == leavingNode || slices.ContainsFunc(staying, func(s wire.Server) bool { return slices.Contains(stored, s.Address) }) {
			continue
		}
		slots <- struct{}{}
		requests.Go(func() {
			defer func() { <-slots }()
			p := k.ask(ctx, node, stored != nil, gone, staying)
			mu.Lock()
			defer mu.Unlock()
			nodes[p] = append(nodes[p], node)
		})
	}
	requests.Wait()
	return nodes
}

// ask finds a node's progress from its connections. A node has no record if no leader has stored its
// report yet. Its connection to a server then shows that it knows that one.
func (k *Keeper) ask(ctx context.Context, node string, hasRecord bool, gone wire.Server, staying []wire.Server) progress {
	ctx, cancel := context.WithTimeout(ctx, reachTimeout)
	defer cancel()
	var atGone bool
	atStaying := make([]bool, len(staying))
	var requests sync.WaitGroup
	requests.Go(func() { atGone = k.cfg.Reaches(ctx, gone, node) })
	for i, s := range staying {
		requests.Go(func() { atStaying[i] = k.cfg.Reaches(ctx, s, node) })
	}
	requests.Wait()
	connected := slices.Contains(atStaying, true)
	switch {
	case connected && !hasRecord:
		return follows
	case connected || atGone:
		return lags
	}
	return silent
}

package session

import (
	"context"
	"errors"

	"github.com/shepherd-project/shepherd/cluster/health/history"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
)

// addToHistory tells the cluster that the command has changed, which need not be the kubeconfig's.
func (r *Session) addToHistory(ctx context.Context, result error) {
	if r.Note == nil || errors.As(result, &untouched{}) {
		return
	}
	ctx = context.WithoutCancel(ctx)
	if r.User != nil {
		ctx = machine.OnBehalfOf(ctx, r.User(ctx))
	}
	ctx, cancel := context.WithTimeout(ctx, leaseRenewal)
	defer cancel()
	note := r.Note(result)
	var err error
	for _, server := range r.Removals.runningServers() {
		if err = server.Post(ctx, history.PathNotes, note); err == nil {
			return
		}
	}
	if err != nil {
		r.Say("warning: `sheepctl history` may lack this command: %v", err)
	}
}

package join

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

// A wait is reported when it has lasted for waitNotice, and then at each change of it or after waitReminder.
const waitNotice, waitReminder = 3 * time.Second, 30 * time.Second

// operatorPace separates two requests of the operator. It grows only during a wait, because most waits are short.
var operatorPace = backoff.Exponential{Base: 50 * time.Millisecond, Limit: 500 * time.Millisecond}

// phaseTitles describe the phases for the operator.
var phaseTitles = map[CAPhase]string{
	CATrust:  "step 1 of 4: all machines learn the new CA",
	CAIssue:  "step 2 of 4: the servers and your kubeconfig get new certificates",
	CARenew:  "step 3 of 4: the nodes get new certificates, and their pods new tokens",
	CARefuse: "step 4 of 4: all machines refuse the old CA",
}

// OperatorFile is the operator's kubeconfig. Each change must be durable, and apply to the following requests.
type OperatorFile interface {
	// SaveCA replaces the CA file. With serverName, the servers must be asked for as pki.ServerName.
	SaveCA(bundle []byte, serverName bool) error
	SaveAdmin(cert, key []byte) error
}

// CAOperator replaces a cluster's CA. It keeps no state that it needs: after an interruption, another one continues.
// It is not safe for concurrent use.
type CAOperator struct {
	// Post sends an administrator's request to any server. Its error wraps ErrRefused if repeating it does not help.
	Post       func(ctx context.Context, path string, in, out any) error
	Kubeconfig OperatorFile
	// Without names the machines that are not waited for.
	Without []string
	// Now is that of CARequest.
	Now bool
	// Flags are those of the command besides --without, each after a space. Advice repeats them.
	Flags string
	// AfterRefusal, if set, replaces the secrets that the old key could read until then. It may be called more than once.
	AfterRefusal func(context.Context) error
	Say          func(format string, args ...any)

	// Removed are the servers of Without that it has taken out of the cluster.
	Removed []string

	first       string // the stage that it has found
	stage       string // the latest one
	saved       string // the CA file
	hasNewAdmin bool

	waitsFor, said  string
	waiting, saidAt time.Time
}

// Run begins a replacement, or continues the one in progress. It returns the last status when the replacement is complete.
// It waits for as long as a member or the cluster is away.
func (o *CAOperator) Run(ctx context.Context) (CAStatus, error) {
	var pause time.Duration
	for {
		var status CAStatus
		err := o.Post(ctx, PathRotateCA, CARequest{Without: o.Without, Now: o.Now}, &status)
		if err != nil && o.first == "" {
			return status, err
		}
		if err == nil {
			if o.isComplete(status) {
				return status, o.saveCA(status)
			}
			err = o.act(ctx, status)
			if err == nil && len(status.Waiting) == 0 { // the operator has taken a step
				pause = 0
			}
		}
		switch {
		case ctx.Err() != nil:
			return status, ctx.Err()
		case errors.Is(err, ErrRefused), errors.As(err, new(finalError)):
			return status, err
		case err != nil:
			o.noteWait("waiting for the cluster: " + err.Error())
		}
		pause = operatorPace.Next(pause)
		backoff.Sleep(ctx, pause)
	}
}

// finalError is a failure on the operator's own side.
type finalError struct{ error }

func (e finalError) Unwrap() error { return e.error }

// isComplete still waits for the join tokens of the servers that respond, because `cluster up` may need them next.
func (o *CAOperator) isComplete(status CAStatus) bool {
	isBusy := slices.ContainsFunc(status.Waiting, func(a Awaited) bool { return !a.Stuck })
	return o.hasBegun(status) && status.Phase == CADone && !isBusy
}

func (o *CAOperator) hasBegun(status CAStatus) bool {
	return status.Phase != CADone || (o.first != "" && status.Stage != o.first)
}

// act does what the stage needs of the operator, and then asks to leave it.
func (o *CAOperator) act(ctx context.Context, status CAStatus) error {
	if err := o.enter(status); err != nil {
		return finalError{err}
	}
	if len(status.Waiting) > 0 {
		return o.await(ctx, status)
	}
	switch {
	case !o.hasBegun(status) && !o.hasNewAdmin: // a thief may have a copy of the operator's key
		o.Say("renewing your kubeconfig; its other copies stop working now, also in programs that have already read it")
		if err := o.renewAdmin(ctx); err != nil {
			return err
		}
		if err := o.Post(ctx, PathRotateAdmin, nil, &struct{}{}); err != nil {
			return err
		}
		o.hasNewAdmin = true
		return nil
	case !status.Renewed:
		return o.renewAdmin(ctx)
	case status.Phase == CARefuse:
		if err := o.replaceSecrets(ctx); err != nil {
			return err
		}
	}
	return o.Post(ctx, PathRotateCA, CARequest{Leave: status.Stage, Without: o.Without, Now: o.Now}, &CAStatus{})
}

// replaceSecrets needs all members to refuse the old key, which could otherwise learn the new secrets.
func (o *CAOperator) replaceSecrets(ctx context.Context) error {
	if err := o.Post(ctx, wire.PathRotateKey, struct{}{}, &wire.RotateKeyResponse{}); err != nil {
		return err
	}
	if err := o.Post(ctx, wire.PathRotateToken, wire.RotateTokenRequest{}, &wire.RotateTokenResponse{}); err != nil {
		return err
	}
	if o.AfterRefusal == nil {
		return nil
	}
	return o.AfterRefusal(ctx)
}

// enter checks and announces a stage, and gives the kubeconfig its CA file.
func (o *CAOperator) enter(status CAStatus) error {
	if err := status.Check(); err != nil {
		return err
	}
	if o.first == "" && status.Phase != CADone {
		o.Say("continuing the replacement of the CA that is in progress")
	}
	if o.first == "" {
		o.first = status.Stage
	}
	if status.Stage != o.stage && status.Phase != CADone {
		o.Say("%s", phaseTitles[status.Phase])
		if status.Phase == CATrust {
			o.Say("these servers get its key: %s", describeServers(status.Servers))
		}
		o.waiting, o.said = time.Time{}, ""
	}
	o.stage = status.Stage
	if !o.hasBegun(status) {
		return nil
	}
	return o.saveCA(status)
}

func describeServers(servers []wire.Server) string {
	var texts []string
	for _, s := range servers {
		texts = append(texts, s.Name+" at "+s.Address)
	}
	return strings.Join(texts, ", ")
}

func (o *CAOperator) saveCA(status CAStatus) error {
	if status.Bundle == o.saved {
		return nil
	}
	if err := o.Kubeconfig.SaveCA([]byte(status.Bundle), status.Bridge); err != nil {
		return fmt.Errorf("save the new CA: %w", err)
	}
	o.saved = status.Bundle
	return nil
}

func (o *CAOperator) renewAdmin(ctx context.Context) error {
	cert, key, err := IssueAdmin(ctx, o.Post)
	if err != nil {
		return err
	}
	if err := o.Kubeconfig.SaveAdmin(cert, key); err != nil {
		return finalError{fmt.Errorf("save the new credentials: %w", err)}
	}
	return nil
}

// await names the members that the stage waits for. A server cannot stay a member without the new CA, so one that
// is stuck is removed if the operator goes on without it.
func (o *CAOperator) await(ctx context.Context, status CAStatus) error {
	var reasons, stuck []string
	byReason := map[string][]string{}
	for _, a := range status.Waiting {
		isLeftOut := a.Stuck && slices.Contains(o.Without, a.Name)
		if isLeftOut && a.Role == pki.RoleServer {
			return o.remove(ctx, a)
		}
		if a.Stuck && !slices.Contains(stuck, a.Name) {
			stuck = append(stuck, a.Name)
		}
		if byReason[a.Reason] == nil {
			reasons = append(reasons, a.Reason)
		}
		noun := map[pki.Role]string{pki.RoleServer: "server ", pki.RoleAgent: "node "}[a.Role]
		byReason[a.Reason] = append(byReason[a.Reason], noun+a.Name)
	}
	var lines []string
	for _, reason := range reasons {
		lines = append(lines, fmt.Sprintf("waiting for %s: %s", some(byReason[reason]), reason))
	}
	if len(stuck) > 0 {
		lines = append(lines, "start what is off, or interrupt this command and run: sheepctl cluster rotate-ca --without "+
			strings.Join(slices.Concat(o.Without, stuck), ",")+o.Flags)
	}
	o.noteWait(strings.Join(lines, "\n"))
	return nil
}

func (o *CAOperator) remove(ctx context.Context, server Awaited) error {
	if err := o.Post(ctx, wire.PathRemove, wire.MemberRequest{Name: server.Name}, &wire.MemberResponse{}); err != nil {
		return fmt.Errorf("remove server %s: %w", server.Name, err)
	}
	o.Say("server %s %s, so it was removed from the cluster", server.Name, server.Reason)
	o.Removed = append(o.Removed, server.Name)
	return nil
}

func (o *CAOperator) noteWait(text string) {
	if text != o.waitsFor || o.waiting.IsZero() {
		o.waitsFor, o.waiting = text, time.Now()
	}
	isNews := text != o.said && time.Since(o.waiting) >= waitNotice
	isReminder := time.Since(o.saidAt) >= waitReminder && o.said != ""
	if isNews || isReminder {
		o.Say("%s", text)
		o.said, o.saidAt = text, time.Now()
	}
}

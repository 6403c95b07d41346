package issuer

import (
	"encoding/json"
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/issuer/internal/task"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// The cluster's CA is replaced because a server's disk is in the wrong hands, and that disk also has the accounts' keys.
// Such a key revokes the sites' certificates, and gets new ones for as long as the ACME CA remembers a validation.
// So each account then gets a new key by a rollover (RFC 8555, 7.3.5). That ends the old key, and keeps what is bound
// to the account's URL, such as CAA records and raised rate limits.

func (p *pass) lastReplacement() string {
	if p.replacedCA == nil {
		return ""
	}
	return p.replacedCA(p.w.View)
}

// planRollovers also covers the accounts that no site uses now.
func (p *pass) planRollovers() {
	if p.lastReplacement() == "" || p.w.View.RestoreUnconfirmed() { // the original may have the same account
		return
	}
	for stored := range p.w.View.List(res.ConfigMaps, system) {
		ca := strings.TrimPrefix(strings.TrimPrefix(stored.Key.Name, wire.ACMEConfigMap), "-")
		if ingress.ACMEConfigMap(ca) != stored.Key.Name {
			continue
		}
		secret := plan.Lookup[*corev1.Secret](p.w, res.Secrets, system, accountName(p.settings(ca), ca))
		if secret == nil {
			continue
		}
		var state accountState
		if json.Unmarshal(secret.Data[progressKey], &state) != nil || state.needsRollover(p.lastReplacement()) {
			p.account(ca)
		}
	}
}

// needsRollover is also true for one that has begun: the ACME CA may already have the next key.
func (s accountState) needsRollover(lastReplacement string) bool {
	return len(s.Next) > 0 || (lastReplacement != "" && s.ClusterCA != lastReplacement)
}

// planRollover stores the next key, and then tells the ACME CA. The account places no order meanwhile.
func (a *account) planRollover(c *plan.Change) {
	if a.Error != "" && len(a.Next) > 0 {
		a.problem = problem{"ACMEAccountFailed", fmt.Sprintf("%s; check that the servers reach %s", a.Error, a.Directory)}
		if a.pass.waits(a.Retry) {
			return
		}
	}
	step := task.Task{Kind: task.ChangeKey, Account: a.Account, Key: a.Next}
	if len(a.Next) == 0 {
		step = task.Task{Kind: task.NewKey}
	}
	result, done := a.pass.run(a.name, fmt.Sprint(a.stored.UID, a.Step, step.Kind), system, func() task.Task { return step })
	if !done {
		return
	}
	switch {
	case result.Err != nil:
		a.Error, a.Retry = result.Err.Error(), a.pass.delay(max(errorBackoff.Delay(a.Failures), result.RetryAfter))
		a.Failures++
	case step.Kind == task.NewKey:
		a.Next, a.ClusterCA = result.Key, a.pass.lastReplacement()
		a.Error, a.Failures = "", 0
	default: // the next pass finds the account by its new key, or registers one
		a.Key = a.Next
		a.accountState = accountState{Step: a.Step, Orders: a.Orders, ClusterCA: a.ClusterCA}
	}
	a.Step++
	a.put(c)
}

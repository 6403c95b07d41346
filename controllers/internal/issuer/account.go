package issuer

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/issuer/internal/task"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

const (
	accountPrefix = "acme-account-"
	accountKeyKey = "key.pem"
)

// account is the cluster's account at the configured CA. Each CA has a Secret of its own.
type account struct {
	pass   *pass
	name   string
	stored *corev1.Secret
	task.Account
	accountState
	problem problem
	ready   bool
	// changed is set once the pass has written the account. A second write would conflict.
	changed bool
}

type accountState struct {
	Step     uint64 `json:"step"`
	Location string `json:"location,omitempty"`
	// Tried is a digest of the settings of the latest registration.
	Tried    string `json:"tried,omitempty"`
	Error    string `json:"error,omitempty"`
	Failures int    `json:"failures,omitempty"`
	Retry    delay  `json:"retry,omitzero"`
	// Orders are those of the last orderWindow, oldest first.
	Orders []placedOrder `json:"orders,omitempty"`
}

type placedOrder struct {
	At        time.Time `json:"at"`
	Namespace string    `json:"namespace"`
}

// planAccount stores a key, and then registers it. The CA knows an account by its key, so a
// repeated registration makes no second one.
func (p *pass) planAccount() *account {
	s := p.settings()
	a := &account{pass: p, name: accountPrefix + digest(s.directory), problem: s.problem}
	if a.problem != (problem{}) {
		return a
	}
	a.Account = task.Account{Directory: s.directory, Trust: s.trust, Email: s.email}
	c := &plan.Change{}
	defer p.Add(c)
	if a.stored = plan.Lookup[*corev1.Secret](p.w, res.Secrets, system, a.name); a.stored == nil {
		if result, done := p.run(a.name, "key", system, func() task.Task { return task.Task{Kind: task.NewKey} }); done && result.Err != nil {
			a.problem = problem{reasonFailed, result.Err.Error()}
		} else if done {
			a.Key = result.Key
			a.put(c)
		}
		return a
	}
	if json.Unmarshal(a.stored.Data[progressKey], &a.accountState) != nil {
		a.accountState = accountState{} // an administrator has put a key there
	}
	a.Key, a.URL = a.stored.Data[accountKeyKey], a.Location
	tried := digest(s.email, string(s.trust), string(a.Key))
	if a.ready = a.Tried == tried && a.Location != ""; !a.ready && (a.Tried != tried || !p.waits(a.Retry)) {
		a.register(c, tried)
	}
	if a.Error != "" && a.Tried == tried {
		a.problem = problem{"ACMEAccountFailed", fmt.Sprintf("%s; check the ConfigMap %s/acme, and that the servers reach %s", a.Error, system, a.Directory)}
	}
	return a
}

func (a *account) register(c *plan.Change, tried string) {
	result, done := a.pass.run(a.name, fmt.Sprint(a.stored.UID, a.Step, tried), system, func() task.Task { return task.Task{Kind: task.Register, Account: a.Account} })
	if !done {
		return
	}
	if a.Tried != tried {
		a.Failures = 0
	}
	failures := a.Failures
	a.accountState = accountState{Step: a.Step + 1, Tried: tried, Orders: a.Orders}
	if result.Err == nil {
		a.Location = result.URL
	} else {
		wait := max(errorBackoff.Delay(failures), result.RetryAfter)
		if errors.Is(result.Err, task.ErrRateLimited) && result.RetryAfter == 0 {
			wait = rateLimitWait
		}
		a.Error, a.Failures, a.Retry = result.Err.Error(), failures+1, a.pass.delay(wait)
	}
	a.put(c)
}

// forget makes the next pass register again.
func (a *account) forget(c *plan.Change) {
	if !a.changed {
		a.Location = ""
		a.put(c)
	}
}

// countOrder adds an order to the account's rate limits, in the command that commits to it.
func (a *account) countOrder(c *plan.Change, namespace string) {
	w := a.pass.w
	a.Orders = slices.DeleteFunc(a.Orders, func(o placedOrder) bool { return w.Elapsed(o.At).Abs() > orderWindow })
	a.Orders = append(a.Orders, placedOrder{w.Now.UTC(), namespace})
	a.put(c)
}

func (a *account) put(c *plan.Change) {
	a.changed = true
	a.pass.putSecret(c, a.stored, a.name, corev1.SecretTypeOpaque, map[string]any{accountKeyKey: a.Key, progressKey: a.accountState})
}

package issuer

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/wire/acmeaccount"
	"github.com/shepherd-project/shepherd/controllers/internal/issuer/internal/task"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

const (
	accountPrefix = acmeaccount.Prefix
	accountKeyKey = acmeaccount.Key
	// maxUnauthorized is how often in a row the CA must refuse a key that it has known, before that is replaced.
	maxUnauthorized = 3
)

// account is the cluster's account at a CA. Each CA has a Secret of its own.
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
	// Known says that the CA has once accepted the key. Replaced is the one before it.
	Known    bool   `json:"known,omitempty"`
	Replaced []byte `json:"replaced,omitempty"`
	// ClusterCA is the last replacement of the cluster's CA before the key was drawn. Next is the key of a rollover.
	ClusterCA string `json:"clusterCA,omitempty"`
	Next      []byte `json:"next,omitempty"`
	// Orders are those of the last orderWindow, oldest first.
	Orders []placedOrder `json:"orders,omitempty"`
}

type placedOrder struct {
	At        time.Time `json:"at"`
	Namespace string    `json:"namespace"`
}

func accountName(s settings, ca string) string {
	if ca == "" {
		return accountPrefix + digest(s.directory)
	}
	return accountPrefix + digest(s.directory, ca) // its contact may differ from that of another entry for the same directory
}

// planAccount stores a key, and then registers it. The CA knows an account by its key, so a
// repeated registration makes no second one.
func (p *pass) planAccount(ca string) *account {
	s := p.settings(ca)
	a := &account{pass: p, name: accountName(s, ca), problem: s.problem}
	if a.problem != (problem{}) {
		return a
	}
	a.Account = task.Account{Directory: s.directory, Trust: s.trust, Email: s.email}
	c := &plan.Change{}
	defer p.Add(c)
	if a.stored = plan.Lookup[*corev1.Secret](p.w, res.Secrets, system, a.name); a.stored != nil {
		if json.Unmarshal(a.stored.Data[progressKey], &a.accountState) != nil {
			a.accountState = accountState{} // an administrator has put a key there
		}
		a.Key, a.URL = a.stored.Data[accountKeyKey], a.Location
	}
	if len(a.Key) == 0 {
		if result, done := p.run(a.name, fmt.Sprint("key", a.Step), system, func() task.Task { return task.Task{Kind: task.NewKey} }); done && result.Err != nil {
			a.problem = problem{reasonFailed, result.Err.Error()}
		} else if done {
			a.Key, a.ClusterCA = result.Key, p.lastReplacement()
			a.put(c)
		}
		return a
	}
	if a.needsRollover(p.lastReplacement()) {
		a.planRollover(c)
		return a
	}
	tried := digest(s.email, string(s.trust), string(a.Key))
	if a.ready = a.Tried == tried && a.Location != ""; !a.ready && (a.Tried != tried || !p.waits(a.Retry)) {
		a.register(c, tried)
	}
	if a.Error != "" && a.Tried == tried {
		a.problem = problem{"ACMEAccountFailed", fmt.Sprintf("%s; check the ConfigMap %s/%s, and that the servers reach %s", a.Error, system, ingress.ACMEConfigMap(ca), a.Directory)}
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
	a.accountState = accountState{Step: a.Step + 1, Tried: tried, Orders: a.Orders, Known: a.Known || a.Location != "", Replaced: a.Replaced, ClusterCA: a.ClusterCA}
	switch {
	case result.Err == nil:
		a.Location = result.URL
	case errors.Is(result.Err, task.ErrUnauthorized) && a.Known && failures+1 >= maxUnauthorized: // it is deactivated
		a.Key, a.Replaced, a.Known = nil, a.Key, false
	default:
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
		a.Location, a.Known = "", true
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
